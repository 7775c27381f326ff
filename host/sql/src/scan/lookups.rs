//! Passes the keys on the build side of each hash join to the scans on its probe side, so that a
//! join of a few rows with a large table looks them up (sideways information passing).
//!
//! DataFusion's dynamic filters give a scan a predicate, from which the keys cannot be recovered.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{JoinType, NullEquality};
use datafusion::physical_expr::expressions::{CastExpr, Column};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, PhysicalExpr};

use super::exec::ScanExec;
use super::keys::{CollectKeysExec, SharedKeys};
use crate::error::Result;

type Plan = Arc<dyn ExecutionPlan>;

/// Connects the joins of an optimized plan with its scans.
pub fn connect_joins(plan: Plan) -> Result<Plan> {
    plan.transform_up(|plan| {
        let Some(join) = plan.downcast_ref::<HashJoinExec>().filter(|it| ignores_misses(it)) else {
            return Ok(Transformed::no(plan));
        };
        let mut columns = vec![];
        for (at, (_, probe)) in join.on().iter().enumerate() {
            columns.extend(column_of(probe).map(|column| (at, column)));
        }
        let keys = SharedKeys::default();
        let probe = push_down(join.right().clone(), &keys, &columns)?;
        if Arc::ptr_eq(&probe, join.right()) {
            return Ok(Transformed::no(plan));
        }
        let exprs = join.on().iter().map(|(build, _)| build.clone()).collect();
        let build = Arc::new(CollectKeysExec { input: join.left().clone(), exprs, keys });
        replace_children_if_necessary(plan, vec![build, probe]).map(Transformed::yes)
    })
    .data()
}

/// Returns true if a row of the probe side that has none of the keys cannot affect the result.
fn ignores_misses(join: &HashJoinExec) -> bool {
    use JoinType::{Inner, Left, LeftAnti, LeftMark, LeftSemi, RightSemi};
    matches!(join.join_type(), Inner | Left | LeftSemi | RightSemi | LeftAnti | LeftMark)
        && !join.null_aware
        && join.null_equality() == NullEquality::NullEqualsNothing
        && *join.partition_mode() == PartitionMode::CollectLeft
        && join.left().output_partitioning().partition_count() == 1
}

/// Follows columns, given as pairs of a position in a key and one in the output, to their scans.
fn push_down(plan: Plan, keys: &SharedKeys, columns: &[(usize, usize)]) -> Result<Plan> {
    // Below a limit, omitting a row would admit another one.
    if columns.is_empty() || plan.fetch().is_some() {
        return Ok(plan);
    }
    if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        return Ok(scan.with_join(keys, columns).map_or(plan, |scan| Arc::new(scan)));
    }
    let mut children = vec![];
    for (number, child) in plan.children().into_iter().enumerate() {
        let mut inherited = vec![];
        for (key, output) in columns {
            match origin(&plan, *output) {
                Some((from, column)) if from == number => inherited.push((*key, column)),
                _ => {}
            }
        }
        children.push(push_down(child.clone(), keys, &inherited)?);
    }
    replace_children_if_necessary(plan, children)
}

/// Returns the child and the column that an output is a copy of. Omitting the child's rows with
/// some value must affect only the output rows with that value, or with null.
fn origin(plan: &Plan, output: usize) -> Option<(usize, usize)> {
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return Some((0, column_of(&projection.expr()[output].expr)?));
    }
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        return Some((0, filter.projection().as_ref().map_or(output, |columns| columns[output])));
    }
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let groups = Some(aggregate.group_expr()).filter(|groups| !groups.has_grouping_set())?;
        return Some((0, column_of(&groups.expr().get(output)?.0)?));
    }
    if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let output = join.projection.as_ref().map_or(output, |columns| columns[output]);
        let left_columns = join.left().schema().fields().len();
        return match join.join_type() {
            JoinType::LeftMark | JoinType::RightMark => None,
            JoinType::RightSemi | JoinType::RightAnti => Some((1, output)),
            _ if output < left_columns => Some((0, output)),
            _ => Some((1, output - left_columns)),
        };
    }
    let is_transparent = plan.is::<CooperativeExec>()
        || plan.is::<CoalescePartitionsExec>()
        || plan.is::<CollectKeysExec>();
    is_transparent.then_some((0, output))
}

fn column_of(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    // The binder's casts in DataFusion lose nothing.
    if let Some(cast) = expr.downcast_ref::<CastExpr>() {
        return column_of(cast.expr());
    }
    Some(expr.downcast_ref::<Column>()?.index())
}
