//! [`Relation`]: a plan with the SQL names and types of its columns, and ways to extend a plan.

use std::cell::Cell;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Spans, UnnestOptions};
use datafusion::functions_aggregate::first_last::first_value;
use datafusion::logical_expr::{
    Aggregate, Expr, Filter, LogicalPlan, LogicalPlanBuilder, Projection, Subquery, ident,
};

use super::names::TableName;
use crate::error::Result;
use crate::functions::typed::Typed;

#[derive(Clone)]
pub struct Relation {
    pub plan: LogicalPlan,
    pub columns: Vec<Column>,
}

#[derive(Clone)]
pub struct Column {
    /// Its item of `FROM`, which has a schema only if it is a table or a view without an alias.
    pub table: Option<TableName>,
    pub name: String,
    /// A column of the plan, or a literal whose type is still unknown.
    pub value: Typed,
    /// True if `USING` has merged it with another, so that it needs its table's name.
    pub is_merged: bool,
    /// The primary key of its table, which determines its value.
    pub key: Option<Arc<[Expr]>>,
}

impl Column {
    pub fn new(name: impl Into<String>, value: Typed) -> Column {
        Column { table: None, name: name.into(), value, is_merged: false, key: None }
    }

    pub fn table_name(&self) -> Option<&str> {
        self.table.as_ref().map(|table| table.name.as_str())
    }

    /// Returns true if a reference with this qualifier, or without one, can mean the column.
    pub fn is_visible(
        &self,
        qualifier: Option<&TableName>,
        matches: fn(&str, &str) -> bool,
    ) -> bool {
        match qualifier {
            Some(qualifier) => {
                self.table.as_ref().is_some_and(|table| table.is_meant_by(qualifier, matches))
            }
            None => !self.is_merged,
        }
    }
}

/// Makes the names of a plan's columns.
#[derive(Default)]
pub struct Names(Cell<usize>);

impl Names {
    /// Returns a new name. The hint only helps the readers of a plan.
    pub fn fresh(&self, hint: &str) -> String {
        self.0.set(self.0.get() + 1);
        format!("{hint}#{}", self.0.get())
    }

    pub fn count(&self) -> usize {
        self.0.get()
    }
}

impl Relation {
    /// Returns one row without columns.
    pub fn unit() -> Result<Relation> {
        Ok(Relation { plan: LogicalPlanBuilder::empty(true).build()?, columns: vec![] })
    }

    /// Computes exactly these columns from a plan, each under a new name.
    pub fn project(plan: LogicalPlan, mut columns: Vec<Column>, names: &Names) -> Result<Relation> {
        let mut exprs = vec![];
        for column in &mut columns {
            let name = names.fresh(&column.name);
            exprs.push(std::mem::replace(&mut column.value.expr, ident(&name)).alias(name));
        }
        Ok(Relation { plan: project(plan, exprs)?, columns })
    }

    /// Removes duplicate rows.
    pub fn distinct(self, names: &Names) -> Result<Relation> {
        let mut grouping = Grouping::new(names);
        let mut columns = self.columns;
        for column in &mut columns {
            column.value = column.value.clone().resolved();
            column.value.expr = grouping.key(column.value.clone())?.0;
        }
        Ok(Relation { plan: grouping.finish(self.plan, None)?, columns })
    }
}

/// Collects expressions that an operator needs as columns of its input.
pub struct Inputs<'a> {
    names: &'a Names,
    added: Vec<(Expr, String)>,
}

impl<'a> Inputs<'a> {
    pub fn new(names: &'a Names) -> Self {
        Inputs { names, added: vec![] }
    }

    /// Returns a column that has the value of an expression.
    pub fn column(&mut self, expr: Expr) -> Expr {
        if matches!(expr, Expr::Column(_)) {
            return expr;
        }
        if let Some((_, name)) = self.added.iter().find(|(other, _)| *other == expr) {
            return ident(name);
        }
        let name = self.names.fresh("value");
        self.added.push((expr, name.clone()));
        ident(name)
    }

    /// Replaces the operands of an aggregate or window function, apart from constants.
    pub fn operands(&mut self, call: Expr) -> Result<Expr> {
        call.map_children(|operand| match operand {
            Expr::Literal(..) => Ok(Transformed::no(operand)),
            _ => Ok(Transformed::yes(self.column(operand))),
        })
        .data()
    }

    /// Adds the columns to a plan.
    pub fn finish(self, plan: LogicalPlan) -> Result<LogicalPlan> {
        extend(plan, self.added)
    }
}

/// Collects the keys and the aggregate functions of groups.
pub struct Grouping<'a> {
    inputs: Inputs<'a>,
    pub keys: Vec<Expr>,
    aggregates: Vec<Expr>,
}

impl<'a> Grouping<'a> {
    pub fn new(names: &'a Names) -> Self {
        Grouping { inputs: Inputs::new(names), keys: vec![], aggregates: vec![] }
    }

    /// Groups by a value. Returns the column that has it afterward, and the key.
    pub fn key(&mut self, value: Typed) -> Result<(Expr, Expr)> {
        let comparable = value.clone().comparable()?;
        let is_own_key = comparable == value;
        let key = self.inputs.column(comparable.expr);
        if !self.keys.contains(&key) {
            self.keys.push(key.clone());
        }
        Ok((if is_own_key { key.clone() } else { self.any_value(value.expr)? }, key))
    }

    /// Returns a column with the value of an expression in some row of each group.
    pub fn any_value(&mut self, expr: Expr) -> Result<Expr> {
        let name = self.inputs.names.fresh("any");
        self.aggregate(first_value(expr, vec![]), &name)?;
        Ok(ident(name))
    }

    pub fn aggregate(&mut self, call: Expr, name: &str) -> Result<()> {
        let call = self.inputs.operands(call)?;
        self.aggregates.push(call.alias(name));
        Ok(())
    }

    /// Groups a plan by all keys, or by each of several sets of them.
    pub fn finish(self, plan: LogicalPlan, sets: Option<Expr>) -> Result<LogicalPlan> {
        let input = Arc::new(self.inputs.finish(plan)?);
        let keys = sets.map_or(self.keys, |sets| vec![sets]);
        Ok(LogicalPlan::Aggregate(Aggregate::try_new(input, keys, self.aggregates)?))
    }
}

pub fn project(plan: LogicalPlan, exprs: Vec<Expr>) -> Result<LogicalPlan> {
    Ok(LogicalPlan::Projection(Projection::try_new(exprs, Arc::new(plan))?))
}

/// Adds columns to those of a plan.
pub fn extend(plan: LogicalPlan, added: Vec<(Expr, String)>) -> Result<LogicalPlan> {
    if added.is_empty() {
        return Ok(plan);
    }
    let mut exprs = Vec::from_iter(plan.schema().columns().into_iter().map(Expr::Column));
    exprs.extend(added.into_iter().map(|(expr, name)| expr.alias(name)));
    project(plan, exprs)
}

pub fn filter(plan: LogicalPlan, condition: Expr) -> Result<LogicalPlan> {
    Ok(LogicalPlan::Filter(Filter::try_new(condition, Arc::new(plan))?))
}

/// Repeats each row for the elements of arrays, which become columns with the given names.
pub fn unnest(plan: LogicalPlan, arrays: Vec<(Expr, String)>) -> Result<LogicalPlan> {
    if arrays.is_empty() {
        return Ok(plan);
    }
    let columns = arrays.iter().map(|(_, name)| datafusion::common::Column::from_name(name));
    let columns = columns.collect();
    let options = UnnestOptions::new().with_preserve_nulls(false);
    LogicalPlanBuilder::from(extend(plan, arrays)?)
        .unnest_columns_with_options(columns, options)?
        .build()
}

pub fn as_subquery(plan: LogicalPlan) -> Subquery {
    let outer_ref_columns = plan.all_out_ref_exprs();
    Subquery { subquery: Arc::new(plan), outer_ref_columns, spans: Spans::new() }
}

/// Returns the columns of its own query that an expression uses, including in its subqueries.
pub fn used_columns(expr: &Expr) -> Result<Vec<Expr>> {
    let mut used = vec![];
    expr.apply(|part| {
        let subquery = match part {
            Expr::Exists(exists) => &exists.subquery,
            Expr::InSubquery(test) => &test.subquery,
            Expr::SetComparison(test) => &test.subquery,
            Expr::ScalarSubquery(subquery) => subquery,
            _ => {
                used.extend(matches!(part, Expr::Column(_)).then(|| part.clone()));
                return Ok(TreeNodeRecursion::Continue);
            }
        };
        for reference in &subquery.outer_ref_columns {
            if let Expr::OuterReferenceColumn(_, column) = reference {
                used.push(Expr::Column(column.clone()));
            }
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(used)
}
