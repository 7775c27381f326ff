//! `GROUP BY` and grouping sets (the PostgreSQL manual, sections 7.2.3 and 7.2.4).

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::functions_aggregate::count::count;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, cast, grouping_set, ident, lit};
use sqlparser::ast;

use super::names::fold;
use super::relation::{Column, Grouping, Names, extend, used_columns};
use super::state::{Allows, Binder, Scope};
use crate::error::{Result, invalid, unsupported};
use crate::functions::typed::{Typed, apply};
use crate::value::types::Type;

/// The most grouping sets, as in PostgreSQL.
const SETS_MAX: usize = 4_096;

/// The most keys in grouping sets. Each has a bit in a number that DataFusion gives to each row.
const SET_KEYS_MAX: usize = 32;

/// The keys of each grouping set.
pub type Sets = Vec<Vec<Typed>>;

impl Binder<'_> {
    /// Returns the sets of a `GROUP BY` clause. A plain one has a single set.
    pub fn grouping_sets(&mut self, items: &[ast::Expr], outputs: &[Column]) -> Result<Sets> {
        let mut sets = vec![vec![]];
        for item in items {
            let choices = match item {
                ast::Expr::GroupingSets(lists) => self.key_lists(lists, outputs)?,
                ast::Expr::Rollup(lists) => {
                    let lists = self.key_lists(lists, outputs)?;
                    (0..=lists.len()).rev().map(|length| lists[..length].concat()).collect()
                }
                ast::Expr::Cube(lists) => {
                    let mut subsets = vec![vec![]];
                    for list in self.key_lists(lists, outputs)? {
                        subsets = product(&subsets, &[list, vec![]])?;
                    }
                    subsets
                }
                ast::Expr::Tuple(list) => self.key_lists(std::slice::from_ref(list), outputs)?,
                _ => vec![vec![self.key(item, outputs)?]],
            };
            sets = product(&sets, &choices)?;
        }
        Ok(sets)
    }

    fn key_lists(&mut self, lists: &[Vec<ast::Expr>], outputs: &[Column]) -> Result<Sets> {
        let mut bound = vec![];
        for list in lists {
            bound.push(list.iter().map(|key| self.key(key, outputs)).collect::<Result<_>>()?);
        }
        Ok(bound)
    }

    /// Binds a key. Unlike in `ORDER BY`, a name means an input column if there is one.
    fn key(&mut self, key: &ast::Expr, outputs: &[Column]) -> Result<Typed> {
        let is_input = matches!(key, ast::Expr::Identifier(name)
            if self.scope().columns.iter().any(|column| column.name == fold(name)));
        if !is_input && let Some(output) = output_column(key, outputs)? {
            return Ok(output);
        }
        self.allowing(Allows::Scalars, |binder| binder.expression(key))
    }
}

/// Returns the output column that a number or a bare name stands for.
pub fn output_column(expr: &ast::Expr, outputs: &[Column]) -> Result<Option<Typed>> {
    match expr {
        ast::Expr::Nested(inner) => output_column(inner, outputs),
        ast::Expr::Identifier(name) => {
            let mut found = outputs.iter().filter(|column| column.name == fold(name));
            let Some(first) = found.next() else { return Ok(None) };
            if found.any(|other| other.value != first.value) {
                return Err(invalid(format!("{name} is ambiguous")));
            }
            Ok(Some(first.value.clone()))
        }
        ast::Expr::Value(position) => {
            let at = position.to_string().parse::<usize>().ok().and_then(|at| at.checked_sub(1));
            match at.and_then(|at| outputs.get(at)) {
                Some(column) => Ok(Some(column.value.clone())),
                None => Err(invalid(format!("{position} is not a position in the select list"))),
            }
        }
        _ => Ok(None),
    }
}

fn product(sets: &[Vec<Typed>], choices: &[Vec<Typed>]) -> Result<Sets> {
    if sets.len() * choices.len() > SETS_MAX {
        return Err(invalid(format!("there are more than {SETS_MAX} grouping sets")));
    }
    let mut combined = vec![];
    for set in sets {
        combined.extend(choices.iter().map(|choice| [&set[..], choice].concat()));
    }
    Ok(combined)
}

/// Groups the rows of a plan, and rewrites `exprs` to use the columns that it has afterward.
pub fn group(
    plan: LogicalPlan,
    sets: &Sets,
    scope: &Scope,
    exprs: Vec<&mut Expr>,
    names: &Names,
) -> Result<LogicalPlan> {
    let mut grouping = Grouping::new(names);
    // Each key, and the column that replaces it.
    let mut replacements: Vec<(Expr, Expr)> = vec![];
    let mut key_sets = vec![];
    for set in sets {
        let mut keys = vec![];
        for value in set {
            let (column, key) = grouping.key(value.clone())?;
            if sets.len() > 1 && (column != key || value.value().is_some()) {
                return Err(unsupported("a constant, an interval or an array in grouping sets"));
            }
            if value.value().is_none() {
                replacements.push((value.expr.clone(), column));
            }
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        key_sets.push(keys);
    }
    for (call, name) in &scope.aggregates {
        grouping.aggregate(call.clone(), name)?;
    }
    if scope.aggregates.is_empty() && key_sets.iter().any(Vec::is_empty) {
        grouping.aggregate(count(lit(1_i64)), &names.fresh("count"))?;
    }

    for expr in exprs {
        for used in used_columns(&replace(expr.clone(), &replacements)?)? {
            let is_kept = replacements.iter().any(|(key, column)| *column == used && *key == used);
            let Some(column) = scope.columns.iter().find(|it| !is_kept && it.value.expr == used)
            else {
                continue;
            };
            // A column is the same in all rows that have the same primary key.
            let is_in_all = |part: &Expr| key_sets.iter().all(|keys| keys.contains(part));
            let key = scope
                .columns
                .iter()
                .filter(|it| it.value.expr == used)
                .find_map(|it| it.key.as_ref());
            if !key.is_some_and(|key| key.iter().all(is_in_all)) {
                return Err(invalid(format!(
                    "column {} must appear in GROUP BY or be used in an aggregate function",
                    column.name
                )));
            }
            let (column, key) = grouping.key(column.value.clone()).or_else(|_| {
                grouping.any_value(used.clone()).map(|any| (any, key_sets[0][0].clone()))
            })?;
            for keys in key_sets.iter_mut().filter(|keys| !keys.contains(&key)) {
                keys.push(key.clone());
            }
            replacements.push((used, column));
        }
        *expr = replace(expr.clone(), &replacements)?;
    }

    let added = groupings(scope, &replacements, &key_sets)?;
    let key_sets = (key_sets.len() > 1).then(|| grouping_set(key_sets));
    extend(grouping.finish(plan, key_sets)?, added)
}

/// Replaces the largest parts of an expression that are keys.
fn replace(expr: Expr, replacements: &[(Expr, Expr)]) -> Result<Expr> {
    expr.transform_down(|part| match replacements.iter().find(|(key, _)| *key == part) {
        Some((_, column)) => Ok(Transformed::new(column.clone(), true, TreeNodeRecursion::Jump)),
        None => Ok(Transformed::no(part)),
    })
    .data()
}

/// Returns the value of each call of `GROUPING`.
fn groupings(
    scope: &Scope,
    replacements: &[(Expr, Expr)],
    key_sets: &[Vec<Expr>],
) -> Result<Vec<(Expr, String)>> {
    // DataFusion sets a bit for each key that a row's set lacks. The last key has the lowest bit.
    let mut keys = vec![];
    for key in key_sets.iter().flatten() {
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys.reverse();
    if key_sets.len() > 1 && keys.len() > SET_KEYS_MAX {
        return Err(invalid(format!("grouping sets have more than {SET_KEYS_MAX} keys")));
    }
    let id = match key_sets {
        [_] => lit(0_i64),
        _ => cast(ident(Aggregate::INTERNAL_GROUPING_ID), DataType::Int64),
    };

    let mut added = vec![];
    for (arguments, name) in &scope.groupings {
        let mut bits = vec![];
        for argument in arguments {
            let column = replace(argument.clone(), replacements)?;
            let bit = keys.iter().position(|key| **key == column).filter(|bit| *bit < SET_KEYS_MAX);
            bits.push(bit.ok_or_else(|| invalid("the arguments of GROUPING must be keys"))?);
        }
        let id = vec![Typed::new(id.clone(), Type::BigInt)];
        let value = apply(&format!("grouping{bits:?}"), id, Type::Integer, move |values| {
            Ok(bits.iter().fold(0, |mask, bit| mask << 1 | values[0].integer() >> bit & 1).into())
        })?;
        added.push((value.expr, name.clone()));
    }
    Ok(added)
}
