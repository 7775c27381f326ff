//! Subqueries within expressions. DataFusion turns those that are correlated into joins.

use std::sync::Arc;

use datafusion::functions::core::expr_fn::r#struct;
use datafusion::functions_aggregate::array_agg::array_agg;
use datafusion::functions_aggregate::first_last::first_value;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::{
    Expr, ExprFunctionExt, FetchType, LogicalPlan, LogicalPlanBuilder, Operator, SkipType, Sort,
    SortExpr, ident, lit,
};
use sqlparser::ast::Query;

use super::relation::{Column, Grouping, Relation, as_subquery, project};
use super::state::Binder;
use crate::error::{Result, invalid, unsupported};
use crate::functions::arrays::quantified;
use crate::functions::call;
use crate::functions::compare::{coalesce, operands};
use crate::functions::typed::{Typed, apply};
use crate::value::datum::Datum;
use crate::value::types::Type;

impl Binder<'_> {
    pub fn exists(&mut self, query: &Query, negated: bool) -> Result<Typed> {
        let relation = self.subquery(query)?;
        if self.catalog.engine.is_some() {
            let first =
                LogicalPlanBuilder::from(relation.plan.clone()).limit(0, Some(1))?.build()?;
            let found = vec![Column::new("found", Typed::boolean(lit(true)))];
            if let Some(rows) = self.per_row(&Relation::project(first, found, &self.names)?)? {
                let is_found =
                    call("[]", vec![rows[0].clone(), Typed::constant(1, Type::Integer)?])?;
                return Ok(Typed::boolean(match negated {
                    true => is_found.expr.is_null(),
                    false => is_found.expr.is_not_null(),
                }));
            }
        }
        Ok(Typed::boolean(Expr::Exists(Exists::new(as_subquery(relation.plan), negated))))
    }

    /// Binds a subquery that returns at most one value.
    pub fn scalar_subquery(&mut self, query: &Query) -> Result<Typed> {
        let relation = self.single_column(query)?;
        if let Some(mut rows) = self.per_row(&relation)? {
            return only_element(rows.swap_remove(0));
        }
        let value = relation.columns[0].value.clone();
        let plan = relation.plan;
        if plan.all_out_ref_exprs().is_empty() || is_one_group(&plan) {
            return Ok(Typed::new(Expr::ScalarSubquery(as_subquery(plan)), value.ty));
        }
        // DataFusion can join with a correlated subquery only if that is an aggregate.
        if let Some((input, order)) = without_limit_of_one(&plan)? {
            return self.aggregated(input, first_value(source_of(&plan), order), value.ty);
        }
        only_element(self.aggregated(plan, array_agg(value.expr), value.ty.array())?)
    }

    /// Binds `ARRAY(SELECT ...)`.
    pub fn array_subquery(&mut self, query: &Query) -> Result<Typed> {
        let relation = self.single_column(query)?;
        let value = relation.columns[0].value.clone();
        if matches!(value.ty, Type::Array(_)) {
            return Err(unsupported("an array of several dimensions"));
        }
        if let Some(mut rows) = self.per_row(&relation)? {
            return Ok(rows.swap_remove(0));
        }
        let mut plan = relation.plan;
        let mut call = array_agg(value.expr);
        if let LogicalPlan::Projection(projection) = &plan
            && let LogicalPlan::Sort(Sort { expr, input, .. }) = &*projection.input
        {
            call = array_agg(source_of(&plan)).order_by(expr.clone()).build()?;
            plan = LogicalPlan::clone(input);
        }
        let ty = value.ty.array();
        let empty = Typed::constant(Datum::Array(vec![]), ty.clone())?;
        coalesce(vec![self.aggregated(plan, call, ty)?, empty])
    }

    /// Compares values with any or all rows of a subquery.
    pub fn quantified(
        &mut self,
        values: Vec<Typed>,
        operator: Operator,
        quantifier: SetQuantifier,
        query: &Query,
    ) -> Result<Typed> {
        let Relation { plan, columns } = self.subquery(query)?;
        if columns.len() != values.len() {
            return Err(invalid(format!("the subquery must have {} columns", values.len())));
        }
        let mut left = vec![];
        let mut right = vec![];
        for (value, column) in values.into_iter().zip(columns) {
            let [value, other] = operands(value, column.value)?;
            left.push(value.comparable()?);
            right.push(Column::new(column.name, other.comparable()?));
        }
        let relation = Relation::project(plan, right, &self.names)?;
        if let [value] = &left[..]
            && let Some(mut rows) = self.per_row(&relation)?
        {
            return quantified(value.clone(), operator, quantifier, rows.swap_remove(0));
        }
        let subquery = as_subquery(relation.plan);
        let mut left = Vec::from_iter(left.into_iter().map(|value| value.expr));
        let is_row = left.len() > 1;
        let left = Box::new(if is_row { r#struct(left) } else { left.swap_remove(0) });
        Ok(Typed::boolean(match (operator, quantifier) {
            (Operator::Eq, SetQuantifier::Any) => {
                Expr::InSubquery(InSubquery::new(left, subquery, false))
            }
            (Operator::NotEq, SetQuantifier::All) => {
                Expr::InSubquery(InSubquery::new(left, subquery, true))
            }
            _ if is_row => return Err(unsupported("this comparison of rows")),
            _ => Expr::SetComparison(SetComparison::new(left, subquery, operator, quantifier)),
        }))
    }

    fn single_column(&mut self, query: &Query) -> Result<Relation> {
        let relation = self.subquery(query)?;
        if relation.columns.len() != 1 {
            return Err(invalid("the subquery must have one column"));
        }
        Ok(relation)
    }

    /// Returns a subquery that aggregates all rows of a plan.
    fn aggregated(&self, plan: LogicalPlan, call: Expr, ty: Type) -> Result<Typed> {
        let name = self.names.fresh("all");
        let mut grouping = Grouping::new(&self.names);
        grouping.aggregate(call, &name)?;
        let plan = project(grouping.finish(plan, None)?, vec![ident(name)])?;
        Ok(Typed::new(Expr::ScalarSubquery(as_subquery(plan)), ty))
    }
}

fn only_element(rows: Typed) -> Result<Typed> {
    let ty = rows.ty.element().clone();
    apply("only", vec![rows], ty, |values| match values[0].elements() {
        [_, _, ..] => Err(invalid("a subquery that is used as a value has several rows")),
        rows => Ok(rows.first().cloned().into()),
    })
}

/// Returns true if a plan aggregates without `GROUP BY`.
fn is_one_group(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(projection) => is_one_group(&projection.input),
        LogicalPlan::Filter(filter) => {
            matches!(*filter.input, LogicalPlan::Aggregate(_)) && is_one_group(&filter.input)
        }
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        _ => false,
    }
}

type Ordered = (LogicalPlan, Vec<SortExpr>);

/// Returns the rows and the order of a query that ends with `LIMIT 1`.
fn without_limit_of_one(plan: &LogicalPlan) -> Result<Option<Ordered>> {
    let LogicalPlan::Projection(projection) = plan else { return Ok(None) };
    let LogicalPlan::Limit(limit) = &*projection.input else { return Ok(None) };
    let (SkipType::Literal(0), FetchType::Literal(Some(1))) =
        (limit.get_skip_type()?, limit.get_fetch_type()?)
    else {
        return Ok(None);
    };
    Ok(Some(match Arc::unwrap_or_clone(limit.input.clone()) {
        LogicalPlan::Sort(Sort { expr, input, .. }) => (Arc::unwrap_or_clone(input), expr),
        unordered => (unordered, vec![]),
    }))
}

/// Returns the expression of a projection with one column.
fn source_of(projection: &LogicalPlan) -> Expr {
    projection.expressions().swap_remove(0).unalias()
}
