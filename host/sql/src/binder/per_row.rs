//! Runs a correlated subquery once for each distinct row of the outer query, as PostgreSQL does.
//!
//! This is far slower than a join, so it is used only if DataFusion cannot make one. The subquery
//! becomes a function from the outer columns to its rows.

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
    engine: Engine,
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
    /// Returns an array for each column of a subquery of the innermost scope. Returns `None` if the
    /// subquery is left to DataFusion.
    pub fn per_row(&self, relation: &Relation) -> Result<Option<Vec<Typed>>> {
        let references = relation.plan.all_out_ref_exprs();
        let Some(engine) = self.catalog.engine.clone().filter(|_| !references.is_empty()) else {
            return Ok(None);
        };
        let mut parameters = vec![];
        let mut arguments = vec![];
        for reference in references {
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
        Ok(Some(arrays))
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
        self.engine.run_blocking(&plan.data()?, |batch| {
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
