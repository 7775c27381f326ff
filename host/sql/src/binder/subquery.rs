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

use super::per_row::{is_selection, is_total};
use super::relation::{Column, Grouping, Relation, as_subquery, project};
use super::state::Binder;
use crate::error::{Result, invalid, unsupported};
use crate::functions::arrays::quantified;
use crate::functions::compare::{coalesce, operands};
use crate::functions::typed::{Typed, apply};
use crate::value::datum::Datum;
use crate::value::types::Type;

impl Binder<'_> {
    pub fn exists(&mut self, query: &Query, negated: bool) -> Result<Typed> {
        let mut plan = self.subquery(query)?.plan;
        if let Some((rows, _)) = without_limit_of_one(&plan)? {
            plan = rows;
        }
        if !self.runs_per_row(&plan, is_selection(&plan)) {
            return Ok(Typed::boolean(Expr::Exists(Exists::new(as_subquery(plan), negated))));
        }
        let first = LogicalPlanBuilder::from(plan).limit(0, Some(1))?.build()?;
        let found = vec![Column::new("found", Typed::boolean(lit(true)))];
        let rows = self.per_row(&Relation::project(first, found, &self.names)?)?.swap_remove(0);
        let found = only_element(rows)?.expr;
        Ok(Typed::boolean(if negated { found.is_null() } else { found.is_not_null() }))
    }

    /// Binds a subquery that returns at most one value.
    pub fn scalar_subquery(&mut self, query: &Query) -> Result<Typed> {
        let relation = self.single_column(query)?;
        let Typed { expr, ty } = relation.columns[0].value.clone();
        let plan = &relation.plan;
        if !self.runs_per_row(plan, is_total(plan)) {
            return Ok(Typed::new(Expr::ScalarSubquery(as_subquery(relation.plan)), ty));
        }
        // DataFusion can join with a scalar subquery only if that is an aggregate.
        if let Some((rows, order)) = without_limit_of_one(plan)?
            && !self.runs_per_row(plan, is_selection(&rows) && !plan.contains_outer_reference())
        {
            return self.aggregated(rows, first_value(source_of(plan), order), ty);
        }
        if !self.runs_per_row(plan, is_selection(plan)) {
            return only_element(self.aggregated(relation.plan, array_agg(expr), ty.array())?);
        }
        only_element(self.per_row(&relation)?.swap_remove(0))
    }

    /// Binds `ARRAY(SELECT ...)`.
    pub fn array_subquery(&mut self, query: &Query) -> Result<Typed> {
        let relation = self.single_column(query)?;
        let value = relation.columns[0].value.clone();
        if matches!(value.ty, Type::Array(_)) {
            return Err(unsupported("an array of several dimensions"));
        }
        let mut plan = relation.plan.clone();
        let mut call = array_agg(value.expr);
        if let LogicalPlan::Projection(projection) = &plan
            && let LogicalPlan::Sort(Sort { expr, input, .. }) = &*projection.input
        {
            call = array_agg(source_of(&plan)).order_by(expr.clone()).build()?;
            plan = LogicalPlan::clone(input);
        }
        if self.runs_per_row(&relation.plan, is_selection(&plan) && !call.contains_outer()) {
            return Ok(self.per_row(&relation)?.swap_remove(0));
        }
        value.ty.check_element()?;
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
        if self.runs_per_row(&relation.plan, is_selection(&relation.plan)) {
            let [value] = &left[..] else {
                return Err(unsupported("a comparison of rows with this correlated subquery"));
            };
            let rows = self.per_row(&relation)?.swap_remove(0);
            return quantified(value.clone(), operator, quantifier, rows);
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
