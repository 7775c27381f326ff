//! [`Binder`]: the tables, queries and columns that are visible at one place in a statement.

use std::rc::Rc;
use std::sync::Arc;

use aspen::commands::common::names::suggestion;
use aspen::commands::common::values::now;
use datafusion::error::DataFusionError;
use datafusion::logical_expr::{Expr, TableSource, ident, out_ref_col};
use sqlparser::ast::{NamedWindowDefinition, Query};

use super::names::{TableName, is_similar};
use super::relation::{Column, Names};
use crate::engine::Engine;
use crate::error::{Result, invalid, unsupported};
use crate::functions::typed::Typed;
use crate::scan::table::Table;
use crate::value::types::Type;

/// The deepest nesting of expressions and queries. Each operator of a chain counts.
const DEPTH_MAX: usize = 1_000;

/// The most columns in all parts of a plan. Queries in `WITH` are planned for each use, so a short
/// statement can have an exponentially large plan.
const COLUMNS_MAX: usize = 50_000;

/// What a statement can name, apart from its own queries.
pub struct Catalog {
    pub tables: Vec<(TableName, Arc<Table>)>,
    pub views: Vec<Arc<Definition>>,
    /// The start of the statement, in microseconds since 1970.
    pub now: i64,
    /// Runs subqueries for each row. It is `None` until all tables are known.
    pub engine: Option<Engine>,
    /// False if DataFusion has failed to turn a correlated subquery into a join.
    pub joins_subqueries: bool,
}

impl Catalog {
    pub fn new(views: Vec<Arc<Definition>>) -> Catalog {
        Catalog {
            tables: vec![],
            views,
            now: now().get() as i64 * 1_000,
            engine: None,
            joins_subqueries: true,
        }
    }
}

/// A view, or a query in `WITH`.
pub struct Definition {
    pub name: String,
    /// New names for its first columns.
    pub columns: Vec<String>,
    pub query: Query,
}

/// A query in `WITH`.
#[derive(Clone)]
pub struct Common {
    pub definition: Arc<Definition>,
    pub is_recursive: bool,
    /// The number of scopes around its definition.
    pub scopes: usize,
    /// In its own recursive part, the rows of the previous iteration.
    pub work_table: Option<WorkTable>,
}

#[derive(Clone)]
pub struct WorkTable {
    pub name: String,
    pub source: Arc<dyn TableSource>,
    pub columns: Vec<(String, Type)>,
}

/// The input of one `SELECT`, and the functions over its rows that have been found so far. Each has
/// the name of the column that will hold its result.
#[derive(Default)]
pub struct Scope {
    pub columns: Vec<Column>,
    pub allows: Allows,
    pub named_windows: Vec<NamedWindowDefinition>,
    pub aggregates: Vec<(Expr, String)>,
    /// The arguments of each call of `GROUPING`.
    pub groupings: Vec<(Vec<Expr>, String)>,
    pub windows: Vec<(Expr, String)>,
    /// The rows of each set-returning function, as an array.
    pub sets: Vec<(Expr, String)>,
}

/// The functions that the current clause may have. Each level includes the previous ones.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub enum Allows {
    #[default]
    Scalars,
    Aggregates,
    Everything,
}

pub struct Binder<'a> {
    pub catalog: &'a Catalog,
    /// The table whose absence from the catalog has ended the binding.
    pub missing: Option<TableName>,
    pub names: Rc<Names>,
    /// From the outermost to the innermost.
    pub scopes: Vec<Scope>,
    pub commons: Vec<Common>,
    depth: usize,
}

impl<'a> Binder<'a> {
    pub fn new(catalog: &'a Catalog) -> Self {
        let names = Rc::default();
        Binder { catalog, missing: None, names, scopes: vec![], commons: vec![], depth: 0 }
    }

    pub fn scope(&mut self) -> &mut Scope {
        self.scopes.last_mut().expect("expressions are bound within a scope")
    }

    /// Calls `bind` with these columns as the innermost scope.
    pub fn within<T>(
        &mut self,
        columns: &[Column],
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        self.scopes.push(Scope { columns: columns.to_vec(), ..Scope::default() });
        let bound = bind(self)?;
        self.scopes.pop();
        Ok(bound)
    }

    /// Calls `bind` for a clause that allows other functions than the one around it.
    pub fn allowing<T>(
        &mut self,
        allows: Allows,
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let before = std::mem::replace(&mut self.scope().allows, allows);
        let bound = bind(self)?;
        self.scope().allows = before;
        Ok(bound)
    }

    /// Calls `bind` for a part of a part, within the limits on the size of a statement.
    pub fn nested<T>(&mut self, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == DEPTH_MAX {
            return Err(invalid(format!("the statement has more than {DEPTH_MAX} levels")));
        }
        if self.names.count() > COLUMNS_MAX {
            return Err(invalid(format!("the plan has more than {COLUMNS_MAX} columns")));
        }
        self.depth += 1;
        let bound = bind(self);
        self.depth -= 1;
        bound
    }

    /// Returns the column that a subquery refers to, as the innermost scope sees it.
    pub fn referenced(&self, reference: &Expr) -> Option<Typed> {
        let Expr::OuterReferenceColumn(_, name) = reference else { return None };
        let wanted = Expr::Column(name.clone());
        for (depth, scope) in self.scopes.iter().rev().enumerate() {
            if let Some(column) = scope.columns.iter().find(|it| it.value.expr == wanted) {
                let expr = if depth == 0 { wanted } else { reference.clone() };
                return Some(Typed::new(expr, column.value.ty.clone()));
            }
        }
        None
    }

    /// Finds a column, in the innermost scope that has it.
    pub fn column(&self, table: Option<&TableName>, name: &str) -> Result<Typed> {
        if let Some(found) = self.find_column(table, name, |one, other| one == other)? {
            return Ok(found);
        }
        let mut columns = self.scopes.iter().flat_map(|scope| &scope.columns);
        if table.is_none() && columns.any(|column| column.table_name() == Some(name)) {
            return Err(unsupported(format!("a reference to the whole row of {name}")));
        }
        if let Some(found) = self.find_column(table, name, is_similar)? {
            return Ok(found);
        }

        let mut known = vec![];
        for column in self.scopes.iter().rev().flat_map(|scope| &scope.columns) {
            if column.is_visible(table, is_similar) {
                known.push(&*column.name);
            }
        }
        Err(invalid(match table {
            Some(table) if known.is_empty() => {
                format!("there is no table {} in FROM", table.stored())
            }
            None if known.is_empty() => format!("column {name} does not exist"),
            _ => format!("column {name} does not exist{}", suggestion(name, known.into_iter())),
        }))
    }

    fn find_column(
        &self,
        table: Option<&TableName>,
        name: &str,
        matches: fn(&str, &str) -> bool,
    ) -> Result<Option<Typed>> {
        for (depth, scope) in self.scopes.iter().rev().enumerate() {
            let columns = scope.columns.iter();
            let visible =
                Vec::from_iter(columns.filter(|column| column.is_visible(table, matches)));
            let found = Vec::from_iter(visible.iter().filter(|column| matches(&column.name, name)));
            match found[..] {
                // A table hides those with its name in the outer queries.
                [] if table.is_some() && !visible.is_empty() => break,
                [] => {}
                [Column { value: Typed { expr: Expr::Column(column), ty }, .. }] if depth > 0 => {
                    return Ok(Some(Typed::new(
                        out_ref_col(ty.arrow(), column.clone()),
                        ty.clone(),
                    )));
                }
                [column] => return Ok(Some(column.value.clone())),
                _ => return Err(invalid(format!("column reference {name} is ambiguous"))),
            }
        }
        Ok(None)
    }
}

/// Returns the column for a function's result. An equal call shares it.
pub fn register<T: PartialEq>(calls: &mut Vec<(T, String)>, call: T, name: String) -> Expr {
    let at = calls.iter().position(|(other, _)| *other == call).unwrap_or_else(|| {
        calls.push((call, name));
        calls.len() - 1
    });
    ident(&calls[at].1)
}

pub fn read_only() -> DataFusionError {
    invalid(
        "`aspen sql` runs only queries; to write, call a function (`aspen new`) or use `aspen \
         table import`",
    )
}
