//! A whole query: `WITH`, its body, `ORDER BY` and `LIMIT`.
//!
//! A view or a query in `WITH` is bound again wherever it is named. All uses see the same snapshot.

use std::sync::Arc;

use datafusion::logical_expr::LogicalPlanBuilder;
use sqlparser::ast::{self, LimitClause, OrderByExpr, OrderByKind, Query, SetExpr, SetOperator};

use super::from::rename_columns;
use super::names::{TableName, fold};
use super::relation::{Column, Relation};
use super::select::sort;
use super::state::{Binder, Common, Definition, read_only};
use crate::engine::ROWS_MAX;
use crate::error::{Result, invalid, unsupported};
use crate::value::datum::Datum;
use crate::value::types::Type;

impl Binder<'_> {
    /// Binds a query whose plan has exactly its columns, each with a known type.
    pub fn subquery(&mut self, query: &Query) -> Result<Relation> {
        let relation = self.query(query)?;
        self.finish(relation)
    }

    /// Returns the rows of a query in `WITH` or of a view, if there is one with this name.
    pub fn named_query(&mut self, table: &TableName) -> Result<Option<Relation>> {
        let at = self.common_position(table);
        let common = match at {
            Some(at) => self.commons[at].clone(),
            None => match self.catalog.views.iter().find(|view| view.name == table.stored()) {
                Some(view) => Common {
                    definition: view.clone(),
                    is_recursive: false,
                    scopes: 0,
                    work_table: None,
                },
                None => return Ok(None),
            },
        };
        if let Some(work) = &common.work_table {
            return self.scan(&work.name, work.source.clone(), &work.columns).map(Some);
        }

        // The query sees only what was visible where it was defined.
        let commons = self.commons.clone();
        self.commons.truncate(at.unwrap_or(0));
        let scopes = self.scopes.split_off(common.scopes);
        let Definition { query, columns, .. } = &*common.definition;
        let relation = match &*query.body {
            SetExpr::SetOperation { left, op: SetOperator::Union, set_quantifier, right }
                if common.is_recursive
                    && query.with.is_none()
                    && query.order_by.is_none()
                    && query.limit_clause.is_none()
                    && query.fetch.is_none() =>
            {
                self.commons.push(common.clone());
                self.recursive_union(left, *set_quantifier, right)?
            }
            _ => self.query(query)?,
        };
        self.scopes.extend(scopes);
        self.commons = commons;

        let mut relation = self.finish(relation)?;
        rename_columns(&mut relation.columns, columns)?;
        Ok(Some(relation))
    }

    /// Finds the innermost query in `WITH` that a name means. A name with a schema means none.
    pub fn common_position(&self, table: &TableName) -> Option<usize> {
        if table.schema.is_some() {
            return None;
        }
        self.commons.iter().rposition(|common| common.definition.name == table.name)
    }

    /// Binds a query without its `WITH` and `LIMIT`.
    pub fn body(&mut self, body: &SetExpr, order: &[OrderByExpr]) -> Result<Relation> {
        let relation = match body {
            SetExpr::Select(select) => return self.select(select, order),
            SetExpr::Query(query) => self.query(query)?,
            SetExpr::Values(values) => self.values(values)?,
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                let left = self.nested(|binder| binder.body(left, &[]))?;
                let right = self.body(right, &[])?;
                self.set_operation(left, *op, *set_quantifier, right)?
            }
            SetExpr::Table(_) => return Err(unsupported("TABLE")),
            _ => return Err(read_only()),
        };
        let keys = self.within(&relation.columns, |it| it.order(order, &relation.columns))?;
        Ok(Relation { plan: sort(relation.plan, keys), columns: relation.columns })
    }

    fn query(&mut self, query: &Query) -> Result<Relation> {
        if !query.locks.is_empty() {
            return Err(read_only());
        }
        let order = match &query.order_by {
            None => &[][..],
            Some(ast::OrderBy { kind: OrderByKind::Expressions(items), interpolate: None }) => {
                items
            }
            Some(other) => return Err(unsupported(other)),
        };
        if query.for_clause.is_some()
            || query.settings.is_some()
            || !query.pipe_operators.is_empty()
        {
            return Err(unsupported("a clause of this query"));
        }

        let outer = self.commons.len();
        if let Some(with) = &query.with {
            self.define(with)?;
        }
        let Relation { mut plan, columns } =
            self.nested(|binder| binder.body(&query.body, order))?;
        let (skip, fetch) = self.limits(query)?;
        if skip > 0 || fetch.is_some() {
            plan = LogicalPlanBuilder::from(plan).limit(skip, fetch)?.build()?;
        }
        self.commons.truncate(outer);
        Ok(Relation { plan, columns })
    }

    fn define(&mut self, with: &ast::With) -> Result<()> {
        for cte in &with.cte_tables {
            if matches!(
                *cte.query.body,
                SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_)
            ) {
                return Err(read_only());
            }
            let definition = Arc::new(Definition {
                name: fold(&cte.alias.name),
                columns: cte.alias.columns.iter().map(|column| fold(&column.name)).collect(),
                query: Query::clone(&cte.query),
            });
            let scopes = self.scopes.len();
            let is_recursive = with.recursive;
            self.commons.push(Common { definition, is_recursive, scopes, work_table: None });
        }
        Ok(())
    }

    /// Returns the number of rows to skip, and the most to return.
    fn limits(&mut self, query: &Query) -> Result<(usize, Option<usize>)> {
        let (mut fetch, skip) = match &query.limit_clause {
            None => (None, None),
            Some(LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => (
                self.row_count(limit.as_ref())?,
                self.row_count(offset.as_ref().map(|it| &it.value))?,
            ),
            Some(other) => return Err(unsupported(other)),
        };
        match &query.fetch {
            None => {}
            Some(ast::Fetch { with_ties: false, percent: false, quantity }) if fetch.is_none() => {
                fetch =
                    if quantity.is_some() { self.row_count(quantity.as_ref())? } else { Some(1) };
            }
            Some(other) => return Err(unsupported(other)),
        }
        Ok((skip.unwrap_or(0), fetch))
    }

    fn row_count(&mut self, expr: Option<&ast::Expr>) -> Result<Option<usize>> {
        let Some(expr) = expr else { return Ok(None) };
        match self.within(&[], |binder| binder.expression(expr))?.cast(&Type::BigInt)?.value() {
            Some(Datum::Integer(count @ 0..)) => Ok(Some(ROWS_MAX.min(count as usize))),
            Some(Datum::Null) => Ok(None),
            _ => Err(invalid("LIMIT and OFFSET must be constants, and not negative")),
        }
    }

    fn finish(&self, Relation { plan, columns }: Relation) -> Result<Relation> {
        let columns = columns.into_iter().map(|it| Column::new(it.name, it.value.resolved()));
        Relation::project(plan, columns.collect(), &self.names)
    }
}
