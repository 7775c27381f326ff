//! Optimizes and runs a logical plan with DataFusion.
//!
//! A plan normally has one partition: the work is small beside that of fetching the rows, and one
//! partition gives the same rows in the same order on any machine.

mod cancel;
mod memory;

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::execution::memory_pool::{FairSpillPool, MemoryPool};
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{SessionStateBuilder, TaskContext};
use datafusion::functions_aggregate::all_default_aggregate_functions;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder};
use datafusion::physical_expr::OrderingRequirements;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_optimizer::output_requirements::OutputRequirementExec;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{Distribution, ExecutionPlan, displayable, execute_stream};
use datafusion::prelude::SessionConfig;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::cancel::{cancelable, canceled};
use self::memory::EqualShares;
use crate::error::Result;
use crate::scan::access::Reads;
use crate::scan::exec::NeedsSizes;
use crate::scan::lookups::connect_joins;

/// The largest `LIMIT`. DataFusion adds and multiplies limits without checking for overflow.
pub const ROWS_MAX: usize = 1 << 48;

/// The rows in a batch. With rows of the largest size, a column still fits in Arrow's offsets.
const BATCH_ROWS: usize = 1_024;

/// The rows in a batch when memory is short. A merge needs a few batches from each of its runs.
const SPILLED_BATCH_ROWS: usize = 256;

/// A sort keeps one part in this many of its memory for merging its runs.
const MERGE_MEMORY_DIVISOR: usize = 32;

#[derive(Clone, Copy, PartialEq)]
pub enum Joins {
    /// These are fast, but one side must fit in memory.
    Hash,
    /// These sort both sides, which can spill. Each operator has an equal share of the memory.
    SortMerge,
}

/// What all plans of one statement share.
#[derive(Clone)]
pub struct Engine {
    pub reads: Arc<Reads>,
    /// The bytes that the operators of a plan may use.
    pub memory: usize,
    /// The statement has been canceled when the sender is dropped.
    pub running: watch::Receiver<()>,
}

/// A plan that is ready to run.
pub struct Prepared {
    plan: Arc<dyn ExecutionPlan>,
    context: Arc<TaskContext>,
    running: watch::Receiver<()>,
}

impl Engine {
    /// Runs a plan from within a function of another one, which cannot yield.
    pub fn run_blocking(
        &self,
        plan: &LogicalPlan,
        mut visit: impl FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let mut running = self.running.clone();
        let run = async {
            let mut batches = self.prepare(plan, Joins::Hash).await?.run()?;
            while let Some(batch) = batches.try_next().await? {
                visit(batch)?;
            }
            Ok(())
        };
        let run_unless_canceled = async {
            tokio::select! {
                biased;
                _ = running.changed() => Err(canceled()),
                done = run => done,
            }
        };
        tokio::task::block_in_place(|| Handle::current().block_on(run_unless_canceled))
    }

    pub async fn prepare(&self, plan: &LogicalPlan, joins: Joins) -> Result<Prepared> {
        let Engine { reads, memory, running } = self.clone();
        let mut config = SessionConfig::new()
            .with_batch_size(if joins == Joins::Hash { BATCH_ROWS } else { SPILLED_BATCH_ROWS })
            // DataFusion plans a sort-merge join only for several partitions.
            .with_target_partitions(if joins == Joins::Hash { 1 } else { 2 })
            .with_round_robin_repartition(false)
            .with_extension(reads);
        let optimizer = &mut config.options_mut().optimizer;
        optimizer.prefer_hash_join = joins == Joins::Hash;
        // The scans would not use these filters.
        optimizer.enable_dynamic_filter_pushdown = false;
        optimizer.enable_join_dynamic_filter_pushdown = false;
        optimizer.enable_topk_dynamic_filter_pushdown = false;
        optimizer.enable_aggregate_dynamic_filter_pushdown = false;
        if count_inputs(plan)? > 1 {
            config.set_extension(Arc::new(NeedsSizes));
        }

        let mut rules = PhysicalOptimizer::new().rules;
        rules.insert(0, Arc::new(KeepSorts));
        let session = SessionStateBuilder::new()
            .with_config(config)
            .with_aggregate_functions(all_default_aggregate_functions())
            .with_physical_optimizer_rules(rules)
            .build();
        let plan = session.create_physical_plan(&protect_totals(plan.clone())?).await?;
        let plan = connect_joins(plan)?;

        let share = memory / count_buffers(&plan).max(1);
        let pool: Arc<dyn MemoryPool> = match joins {
            Joins::Hash => Arc::new(FairSpillPool::new(memory)),
            Joins::SortMerge => Arc::new(EqualShares::new(share)),
        };
        let config = session.config().clone();
        let context = TaskContext::from(&session)
            .with_session_config(
                config.with_sort_spill_reservation_bytes(share / MERGE_MEMORY_DIVISOR),
            )
            .with_runtime(RuntimeEnvBuilder::new().with_memory_pool(pool).build_arc()?);
        Ok(Prepared { plan, context: Arc::new(context), running })
    }
}

impl Prepared {
    /// Returns the operators, one on each line.
    pub fn explain(&self) -> String {
        displayable(self.plan.as_ref()).indent(false).to_string()
    }

    pub fn run(self) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        let Prepared { plan, context, running } = self;
        // As in PostgreSQL, the parts of a `UNION ALL` are printed one after the other.
        let parts = if plan.is::<UnionExec>() { plan.children() } else { vec![&plan] };
        let parts = parts.into_iter().map(|part| cancelable(part.clone(), &running));
        let parts = stream::iter(parts.collect::<Result<Vec<_>>>()?);
        Ok(parts.map(move |part| execute_stream(part, context.clone())).try_flatten().boxed())
    }
}

/// Keeps filters above the aggregates that return a row for no input. DataFusion would move a
/// filter that uses no column, such as `HAVING (SELECT false)`, below them, but not below a limit.
fn protect_totals(plan: LogicalPlan) -> Result<LogicalPlan> {
    plan.transform_up_with_subqueries(|node| {
        let rows = match &node {
            LogicalPlan::Aggregate(aggregate) => match aggregate.group_expr[..] {
                [] => 1,
                [Expr::GroupingSet(_)] => ROWS_MAX,
                _ => return Ok(Transformed::no(node)),
            },
            _ => return Ok(Transformed::no(node)),
        };
        // A correlated aggregate becomes a join, which a limit would prevent.
        if !node.all_out_ref_exprs().is_empty() {
            return Ok(Transformed::no(node));
        }
        LogicalPlanBuilder::from(node).limit(0, Some(rows))?.build().map(Transformed::yes)
    })
    .data()
}

/// Returns the number of sorts, groupings and joins that run, counting each partition.
fn count_buffers(plan: &Arc<dyn ExecutionPlan>) -> usize {
    let is_join = plan.children().len() > 1 && !plan.is::<UnionExec>();
    let has_buffer = is_join || plan.is::<SortExec>() || plan.is::<AggregateExec>();
    let own = if has_buffer { plan.properties().partitioning.partition_count() } else { 0 };
    own + plan.children().into_iter().map(count_buffers).sum::<usize>()
}

fn count_inputs(plan: &LogicalPlan) -> Result<usize> {
    let mut count = 0;
    plan.apply_with_subqueries(|node| {
        count += usize::from(node.inputs().is_empty());
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(count)
}

/// Keeps the `ORDER BY` of a subquery. DataFusion would drop it, as the standard allows, but many
/// queries for PostgreSQL rely on it for an outer `LIMIT` or `string_agg`.
#[derive(Debug)]
struct KeepSorts;

impl PhysicalOptimizerRule for KeepSorts {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.transform_up(|plan| {
            let Some(sort) = plan.downcast_ref::<SortExec>() else {
                return Ok(Transformed::no(plan));
            };
            let order = Some(OrderingRequirements::from(sort.expr().clone()));
            let fetch = sort.fetch();
            let required =
                OutputRequirementExec::new(plan, order, Distribution::SinglePartition, fetch);
            Ok(Transformed::yes(Arc::new(required) as _))
        })
        .data()
    }

    fn name(&self) -> &str {
        "KeepSorts"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
