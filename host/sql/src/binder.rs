//! Turns a query into a logical plan of DataFusion, with PostgreSQL's rules for names and types.
//!
//! Every column of the plan has a name of its own, such as `price#7`, and every expression has its
//! final type, so DataFusion resolves and converts nothing. Guarantees that syntax which is not
//! understood is refused, not ignored. Start reading at `select.rs`.

pub mod names;
mod relation;
pub mod state;
mod casts;
mod per_row;
mod subquery;
mod expression;
mod window;
mod function;
mod from;
mod group;
mod select;
mod sets;
mod query;

use datafusion::logical_expr::LogicalPlan;
use sqlparser::ast::Query;

use self::names::TableName;
use self::state::{Binder, Catalog};
use crate::error::Result;
use crate::value::types::Type;

/// A plan, with the name and the type of each of its columns.
pub struct Bound {
    pub plan: LogicalPlan,
    pub columns: Vec<(String, Type)>,
}

pub enum Binding {
    Done(Bound),
    /// The query names a table that is not in the catalog yet.
    Missing(TableName),
}

pub fn bind(query: &Query, catalog: &Catalog) -> Result<Binding> {
    let mut binder = Binder::new(catalog);
    let relation = binder.subquery(query);
    if let Some(name) = binder.missing {
        return Ok(Binding::Missing(name));
    }
    let relation = relation?;
    let columns = relation.columns.into_iter().map(|column| (column.name, column.value.ty));
    Ok(Binding::Done(Bound { plan: relation.plan, columns: columns.collect() }))
}
