//! One `SELECT`, in the order in which SQL evaluates its clauses:
//!
//! ```text
//! FROM, WHERE, GROUP BY, HAVING, windows, set-returning functions, the list, DISTINCT, ORDER BY
//! ```
//!
//! All expressions are bound to the columns of `FROM` first. Aggregate and window functions become
//! columns that the later operators add.

use std::sync::Arc;

use datafusion::functions_window::row_number::row_number_udwf;
use datafusion::logical_expr::{self, Expr, LogicalPlan, Sort, SortExpr, WindowFrame, ident, lit};
use sqlparser::ast::{
    Distinct, GroupByExpr, OrderByExpr, Select, SelectFlavor, SelectItem,
    SelectItemQualifiedWildcardKind,
};

use super::group::{Sets, group, output_column};
use super::names::{TableName, column_name, fold, without_collation};
use super::relation::{Column, Inputs, Relation, filter, unnest};
use super::state::{Allows, Binder, Scope, read_only};
use super::window::{Window, sort_key};
use crate::error::{Result, invalid, unsupported};
use crate::value::types::Type;

/// The clauses that follow `WHERE`.
struct Clauses {
    outputs: Vec<Column>,
    sets: Option<Sets>,
    having: Option<Expr>,
    distinct_on: Vec<Expr>,
    order: Vec<SortExpr>,
}

impl Binder<'_> {
    pub fn select(&mut self, select: &Select, order: &[OrderByExpr]) -> Result<Relation> {
        check_syntax(select)?;
        let Relation { mut plan, columns } = self.from(&select.from)?;
        let (mut clauses, mut scope) = self.within(&columns, |binder| {
            if let Some(condition) = &select.selection {
                plan = filter(std::mem::take(&mut plan), binder.condition(condition)?)?;
            }
            Ok((binder.clauses(select, order)?, std::mem::take(binder.scope())))
        })?;

        if clauses.sets.is_some() || clauses.having.is_some() || !scope.aggregates.is_empty() {
            let mut windows = std::mem::take(&mut scope.windows);
            let mut sets = std::mem::take(&mut scope.sets);
            let mut exprs = Vec::from_iter(clauses.outputs.iter_mut().map(|it| &mut it.value.expr));
            exprs.extend(clauses.having.iter_mut().chain(&mut clauses.distinct_on));
            exprs.extend(clauses.order.iter_mut().map(|key| &mut key.expr));
            exprs.extend(windows.iter_mut().chain(&mut sets).map(|(call, _)| call));
            plan = group(plan, &clauses.sets.unwrap_or(vec![vec![]]), &scope, exprs, &self.names)?;
            scope = Scope { windows, sets, ..scope };
        }
        if let Some(condition) = clauses.having {
            plan = filter(plan, condition)?;
        }
        plan = unnest(self.add_windows(plan, scope.windows)?, scope.sets)?;

        let mut columns = clauses.outputs;
        let mut order = clauses.order;
        if select.distinct == Some(Distinct::Distinct) {
            return self.select_distinct(Relation { plan, columns }, order);
        }
        // The results and the keys become columns, so that each is computed once.
        let mut inputs = Inputs::new(&self.names);
        for column in columns.iter_mut().filter(|column| column.value.ty != Type::Unknown) {
            column.value.expr = inputs.column(column.value.expr.clone());
        }
        for key in &mut order {
            key.expr = inputs.column(key.expr.clone());
        }
        let partition = Vec::from_iter(clauses.distinct_on.into_iter().map(|it| inputs.column(it)));
        plan = inputs.finish(plan)?;
        if !partition.is_empty() {
            plan = self.first_of_each(plan, partition, &order)?;
        }
        Ok(Relation { plan: sort(plan, order), columns })
    }

    fn clauses(&mut self, select: &Select, order: &[OrderByExpr]) -> Result<Clauses> {
        self.scope().named_windows = select.named_window.clone();
        self.scope().allows = Allows::Everything;
        let outputs = self.outputs(&select.projection)?;
        let sets = match &select.group_by {
            GroupByExpr::Expressions(items, modifiers) if modifiers.is_empty() => {
                (!items.is_empty()).then(|| self.grouping_sets(items, &outputs)).transpose()?
            }
            other => return Err(unsupported(other)),
        };
        let having = match &select.having {
            Some(having) => Some(self.allowing(Allows::Aggregates, |it| it.condition(having))?),
            None => None,
        };
        let mut distinct_on = vec![];
        if let Some(Distinct::On(exprs)) = &select.distinct {
            for expr in exprs {
                let value =
                    output_column(expr, &outputs)?.map_or_else(|| self.expression(expr), Ok)?;
                distinct_on.push(value.comparable()?.expr);
            }
        }
        let order = self.order(order, &outputs)?;
        Ok(Clauses { outputs, sets, having, distinct_on, order })
    }

    /// Binds `ORDER BY`. A bare name means an output column if there is one.
    pub fn order(&mut self, items: &[OrderByExpr], outputs: &[Column]) -> Result<Vec<SortExpr>> {
        let mut keys = vec![];
        for item in items {
            let value = match output_column(&item.expr, outputs)? {
                Some(output) => output,
                None => self.expression(without_collation(&item.expr))?,
            };
            if value.value().is_none() {
                keys.push(sort_key(value, item)?);
            }
        }
        Ok(keys)
    }

    fn outputs(&mut self, items: &[SelectItem]) -> Result<Vec<Column>> {
        let mut outputs = vec![];
        for item in items {
            let table = match item {
                SelectItem::UnnamedExpr(expr) => {
                    outputs.push(Column::new(column_name(expr), self.expression(expr)?));
                    continue;
                }
                SelectItem::ExprWithAlias { expr, alias } if alias.quote_style != Some('\'') => {
                    outputs.push(Column::new(fold(alias), self.expression(expr)?));
                    continue;
                }
                SelectItem::Wildcard(options) if options.to_string().is_empty() => None,
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(name),
                    options,
                ) if options.to_string().is_empty() => Some(TableName::new(name)?),
                _ => return Err(unsupported(format!("SELECT {item}"))),
            };
            let count = outputs.len();
            for column in &self.scope().columns {
                if column.is_visible(table.as_ref(), |one, other| one == other) {
                    outputs.push(Column::new(&column.name, column.value.clone()));
                }
            }
            if outputs.len() == count {
                return Err(invalid(format!("{item} names no table in FROM")));
            }
        }
        Ok(outputs)
    }

    /// Adds a column for each call of a window function.
    fn add_windows(&self, plan: LogicalPlan, calls: Vec<(Expr, String)>) -> Result<LogicalPlan> {
        let mut inputs = Inputs::new(&self.names);
        let mut windows = vec![];
        for (call, name) in calls {
            windows.push(inputs.operands(call)?.alias(name));
        }
        let mut plan = inputs.finish(plan)?;
        // DataFusion does not sort again if the rows already have the order of a window.
        for window in windows {
            plan =
                LogicalPlan::Window(logical_expr::Window::try_new(vec![window], Arc::new(plan))?);
        }
        Ok(plan)
    }

    /// Removes duplicate rows, and sorts the others.
    fn select_distinct(&self, all: Relation, mut order: Vec<SortExpr>) -> Result<Relation> {
        let mut keys = vec![];
        for column in &all.columns {
            keys.push(column.value.clone().comparable()?.expr);
        }
        let Relation { plan, columns } = all.distinct(&self.names)?;
        for key in &mut order {
            let Some(at) = keys.iter().position(|other| *other == key.expr) else {
                return Err(invalid("with DISTINCT, ORDER BY must use the select list"));
            };
            key.expr = columns[at].value.clone().comparable()?.expr;
        }
        Ok(Relation { plan: sort(plan, order), columns })
    }

    /// Keeps the first row of each partition, as `DISTINCT ON` does.
    fn first_of_each(
        &self,
        plan: LogicalPlan,
        partition: Vec<Expr>,
        order: &[SortExpr],
    ) -> Result<LogicalPlan> {
        let order = order.iter().filter(|key| !partition.contains(&key.expr)).cloned().collect();
        let window = Window { partition, order, frame: WindowFrame::new(None) };
        let name = self.names.fresh("row_number");
        let call = window.call(row_number_udwf(), vec![], None);
        filter(self.add_windows(plan, vec![(call, name.clone())])?, ident(name).eq(lit(1_u64)))
    }
}

pub fn sort(plan: LogicalPlan, keys: Vec<SortExpr>) -> LogicalPlan {
    if keys.is_empty() {
        return plan;
    }
    LogicalPlan::Sort(Sort { expr: keys, input: Arc::new(plan), fetch: None })
}

/// Refuses the clauses of other dialects, which the parser also accepts.
fn check_syntax(select: &Select) -> Result<()> {
    if select.into.is_some() {
        return Err(read_only());
    }
    let is_plain = select.top.is_none()
        && select.exclude.is_none()
        && select.prewhere.is_none()
        && select.qualify.is_none()
        && select.value_table_mode.is_none()
        && select.flavor == SelectFlavor::Standard
        && select.lateral_views.is_empty()
        && select.connect_by.is_empty()
        && select.cluster_by.is_empty()
        && select.distribute_by.is_empty()
        && select.sort_by.is_empty();
    if is_plain { Ok(()) } else { Err(unsupported("a clause of this SELECT")) }
}
