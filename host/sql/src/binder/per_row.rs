//! Runs a correlated subquery once for each distinct row of the outer query, as PostgreSQL does.
//!
//! The subquery becomes a function from the outer columns to its rows. This is far slower than a
//! join, but DataFusion turns only the simplest subqueries into joins correctly.

use std::collections::HashMap;
use std::sync::Arc;

use aspen_core::sync::Mutex;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::{Expr, LogicalPlan};

use super::relation::Relation;
use super::state::Binder;
use crate::engine::Engine;
use crate::error::{Result, invalid, unsupported};
use crate::functions::typed::{Typed, apply_to_nulls};
use crate::value::datum::Datum;
use crate::value::types::Type;

/// The most values that one run may return, and that the results of earlier runs may have together.
const VALUES_MAX: usize = 1_000_000;

struct Subplan {
    engine: Option<Engine>,
    plan: LogicalPlan,
    /// The references to outer columns.
    parameters: Vec<Typed>,
    types: Vec<Type>,
    cache: Mutex<Cache>,
}

/// The columns of earlier runs, by the text of their arguments.
#[derive(Default)]
struct Cache {
    results: HashMap<String, Vec<Vec<Datum>>>,
    values: usize,
}

impl Binder<'_> {
    /// Returns true if a subquery of the innermost scope must run for each row. `is_joinable` is
    /// true if it has a shape that DataFusion can join with.
    pub fn runs_per_row(&self, plan: &LogicalPlan, is_joinable: bool) -> bool {
        let references = plan.all_out_ref_exprs();
        if references.is_empty() {
            return false;
        }
        let is_adjacent = |reference| {
            self.referenced(reference).is_some_and(|column| !column.expr.contains_outer())
        };
        !(self.catalog.joins_subqueries && is_joinable && references.iter().all(is_adjacent))
    }

    /// Returns an array for each column of a correlated subquery of the innermost scope.
    pub fn per_row(&self, relation: &Relation) -> Result<Vec<Typed>> {
        let engine = self.catalog.engine.clone();
        let mut parameters = vec![];
        let mut arguments = vec![];
        for reference in relation.plan.all_out_ref_exprs() {
            let argument = self.referenced(&reference);
            let argument =
                argument.ok_or_else(|| unsupported("this reference to an outer query"))?;
            parameters.push(Typed::new(reference, argument.ty.clone()));
            arguments.push(argument);
        }
        let types = Vec::from_iter(relation.columns.iter().map(|column| column.value.ty.clone()));
        let plan = relation.plan.clone();
        let cache = Mutex::default();
        let subplan = Arc::new(Subplan { engine, plan, parameters, types: types.clone(), cache });

        let mut arrays = vec![];
        for (at, ty) in types.into_iter().enumerate() {
            let subplan = subplan.clone();
            let column = move |values: &[Datum]| subplan.column(values, at).map(Datum::Array);
            let name = self.names.fresh("subquery");
            arrays.push(apply_to_nulls(&name, arguments.clone(), ty.array(), column)?);
        }
        Ok(arrays)
    }
}

/// Returns true if a plan refers to an outer query only in its own `WHERE` clause, and does nothing
/// with the selected rows but compute columns.
pub fn is_selection(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(projection) => {
            !plan.contains_outer_reference() && is_selection(&projection.input)
        }
        LogicalPlan::Filter(filter) => is_selection(&filter.input),
        _ => plan.all_out_ref_exprs().is_empty(),
    }
}

/// Returns true if a plan aggregates a selection, without `GROUP BY` and `HAVING`.
pub fn is_total(plan: &LogicalPlan) -> bool {
    match plan {
        _ if plan.contains_outer_reference() => false,
        LogicalPlan::Projection(projection) => is_total(&projection.input),
        LogicalPlan::Aggregate(aggregate) => {
            aggregate.group_expr.is_empty() && is_selection(&aggregate.input)
        }
        _ => false,
    }
}

impl Subplan {
    fn column(&self, arguments: &[Datum], at: usize) -> Result<Vec<Datum>> {
        let key = format!("{arguments:?}");
        if let Some(columns) = self.cache.lock().results.get(&key) {
            return Ok(columns[at].clone());
        }
        let columns = self.run(arguments)?;
        let column = columns[at].clone();
        let values = arguments.len() + column.len() * columns.len();
        let mut cache = self.cache.lock();
        if cache.values + values > VALUES_MAX {
            *cache = Cache::default();
        }
        cache.values += values;
        cache.results.insert(key, columns);
        Ok(column)
    }

    fn run(&self, arguments: &[Datum]) -> Result<Vec<Vec<Datum>>> {
        let mut constants = vec![];
        for (argument, parameter) in arguments.iter().zip(&self.parameters) {
            constants.push(Typed::constant(argument.clone(), parameter.ty.clone())?.expr);
        }
        let substitute = |part: Expr| {
            Ok(match self.parameters.iter().position(|parameter| parameter.expr == part) {
                Some(at) => Transformed::yes(constants[at].clone()),
                None => Transformed::no(part),
            })
        };
        let plan = self
            .plan
            .clone()
            .transform_up(|node| node.map_expressions(|expr| expr.transform_up(substitute)));

        let mut columns = vec![vec![]; self.types.len()];
        let engine =
            self.engine.as_ref().ok_or_else(|| invalid("the statement has no snapshot"))?;
        engine.run_blocking(&plan.data()?, |batch| {
            for ((column, array), ty) in columns.iter_mut().zip(batch.columns()).zip(&self.types) {
                column.extend((0..array.len()).map(|row| Datum::read(array, row, ty)));
                if column.len() * self.types.len() > VALUES_MAX {
                    return Err(invalid(format!(
                        "a correlated subquery returns more than {VALUES_MAX} values; use a join"
                    )));
                }
            }
            Ok(())
        })?;
        Ok(columns)
    }
}
