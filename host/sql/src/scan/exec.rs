//! A table in DataFusion: [`Provider`] in a logical plan, and [`ScanExec`] in a physical one.

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, ready};

use aspen_client::{Error, Item};
use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Statistics, internal_datafusion_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PhysicalExpr, PlanProperties,
    StatisticsArgs,
};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};

use super::access::{Access, JoinKeys, Reads};
use super::conditions::{Conditions, datum_of};
use super::keys::SharedKeys;
use super::table::{Conversion, Table, mask};
use crate::error::{Result, failed};

/// The most pages in a batch. Those of lookups often have one row.
const PAGES_PER_BATCH: usize = 16;

/// Marks a session whose statement has a join, and therefore needs the sizes of its tables.
pub struct NeedsSizes;

#[derive(Debug)]
pub struct Provider(pub Arc<Table>);

#[async_trait]
impl TableProvider for Provider {
    fn schema(&self) -> SchemaRef {
        self.0.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let table = self.0.clone();
        let reads = session.config().get_extension::<Reads>();
        let reads = reads.ok_or_else(|| internal_datafusion_err!("the session has no snapshot"))?;
        let projection = projection.map_or_else(|| (0..table.columns.len()).collect(), Vec::from);
        reads.cache.expect(table.name(), mask(&projection));
        let conditions = Conditions::new(&table, filters);
        let access = Access::best(&table, &conditions, &JoinKeys::default());
        let rows = match session.config().get_extension::<NeedsSizes>() {
            Some(_) => Precision::Inexact(access.estimate(&reads, &table).await.map_err(failed)?),
            None => Precision::Absent,
        };
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new(Arc::new(table.schema().project(&projection)?)),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        ));
        let joins = vec![];
        Ok(Arc::new(ScanExec {
            table,
            reads,
            projection,
            conditions,
            access,
            joins,
            rows,
            properties,
        }))
    }
}

/// Reads the rows of a table. The client reads its shards in parallel.
#[derive(Clone, Debug)]
pub struct ScanExec {
    table: Arc<Table>,
    reads: Arc<Reads>,
    projection: Vec<usize>,
    conditions: Conditions,
    /// The best access without the keys of a join.
    access: Access,
    joins: Vec<Join>,
    rows: Precision<usize>,
    properties: Arc<PlanProperties>,
}

/// A join that drops the rows which have none of its keys.
#[derive(Clone, Debug)]
struct Join {
    keys: SharedKeys,
    /// Pairs of a position in a key and a column of the table.
    columns: Vec<(usize, usize)>,
}

impl ScanExec {
    /// Returns a scan that uses the keys of a join, if they can narrow it. `columns` has pairs of a
    /// position in a key and one in the output.
    pub fn with_join(&self, keys: &SharedKeys, columns: &[(usize, usize)]) -> Option<ScanExec> {
        let columns = columns.iter().map(|(key, output)| (*key, self.projection[*output]));
        let join = Join { keys: keys.clone(), columns: columns.collect() };
        let is_narrower = self.access_of(&join).narrowness().0;
        let mut scan = self.clone();
        scan.joins.push(join);
        is_narrower.then_some(scan)
    }

    /// Returns the access for a join that has no keys. It has no queries if it would use them.
    fn access_of(&self, join: &Join) -> Access {
        let columns = join.columns.iter().map(|(_, column)| *column).collect();
        Access::best(&self.table, &self.conditions, &JoinKeys { columns, rows: vec![] })
    }

    /// Returns the keys of a join as values of fields, if they are known and can be converted.
    fn keys_of(&self, join: &Join) -> Option<JoinKeys> {
        let mut rows = vec![];
        for key in join.keys.lock().as_ref()? {
            let mut row = vec![];
            for (at, column) in join.columns.iter().copied() {
                let datum = datum_of(&key[at], &self.table.columns[column].1)?;
                match self.table.field_value(column, &datum) {
                    Conversion::Value(value) => row.push(value),
                    Conversion::Impossible => {}
                    Conversion::Unknown => return None,
                }
            }
            if row.len() == join.columns.len() {
                rows.push(row);
            }
        }
        Some(JoinKeys { columns: join.columns.iter().map(|(_, column)| *column).collect(), rows })
    }

    /// Returns the rows, from the cache or from the cluster.
    async fn open(self) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        let mut candidates = vec![self.access.clone()];
        for keys in self.joins.iter().filter_map(|join| self.keys_of(join)) {
            candidates.push(Access::best(&self.table, &self.conditions, &keys));
        }
        candidates.sort_by_key(|access| Reverse(access.narrowness()));

        let cache = &self.reads.cache;
        let needed = mask(&self.projection);
        // A join's keys may select most of the table, unless each selects one row.
        let is_cheaper_than_cache =
            self.access.is_lookup() || (candidates[0].is_lookup() && candidates[0].is_unique());
        if !is_cheaper_than_cache
            && let Some((batches, columns)) = cache.get(self.table.name(), needed)
        {
            return Ok(stream::iter(batches).map(move |all| self.project(&all, columns)).boxed());
        }

        let access = Access::choose(&self.reads, &self.table, &self.conditions, candidates);
        let access = access.await.map_err(failed)?;
        let mut filling = access.is_full_scan().then(|| cache.start(self.table.name())).flatten();
        let columns = filling.as_ref().map_or(needed, |filling| filling.columns);
        let mut pages =
            access.pages(&self.reads, &self.table, columns).ready_chunks(PAGES_PER_BATCH);
        let batches = stream::poll_fn(move |context| {
            let (cache, name) = (&self.reads.cache, self.table.name());
            let Some(pages) = ready!(pages.poll_next_unpin(context)) else {
                filling.take().into_iter().for_each(|filling| cache.finish(name, filling));
                return Poll::Ready(None);
            };
            let batch = self.convert(pages, columns);
            filling = filling.take().and_then(|it| cache.add(name, it, batch.as_ref().ok()?));
            Poll::Ready(Some(batch.and_then(|batch| self.project(&batch, columns))))
        });
        Ok(batches.boxed())
    }

    /// Converts pages to a batch with the columns that have a bit.
    fn convert(&self, pages: Vec<Result<Vec<Item>, Error>>, columns: u64) -> Result<RecordBatch> {
        let mut items = vec![];
        for page in pages {
            items.append(&mut page.map_err(failed)?);
        }
        let positions =
            Vec::from_iter((0..self.table.columns.len()).filter(|at| columns >> at & 1 == 1));
        let schema = Arc::new(self.table.schema().project(&positions)?);
        let batch = self.table.batch(&items, &positions, schema)?;
        self.reads.rows.fetch_add(batch.num_rows() as u64, Relaxed);
        Ok(batch)
    }

    /// Selects this scan's columns from a batch with those that have a bit.
    fn project(&self, batch: &RecordBatch, columns: u64) -> Result<RecordBatch> {
        let earlier_columns = |at: &usize| (columns & ((1 << at) - 1)).count_ones() as usize;
        Ok(batch.project(&Vec::from_iter(self.projection.iter().map(earlier_columns)))?)
    }
}

impl ExecutionPlan for ScanExec {
    fn name(&self) -> &str {
        "ScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        Ok(Arc::new(Statistics::new_unknown(&self.schema()).with_num_rows(self.rows)))
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        // Nothing happens before the first poll. By then, a join has read its build side.
        let open = self.clone().open();
        // A page may have more rows than a batch should.
        let rows = context.session_config().batch_size();
        let split = move |batch: RecordBatch| {
            let starts = (0..batch.num_rows()).step_by(rows);
            stream::iter(starts.map(move |at| Ok(batch.slice(at, rows.min(batch.num_rows() - at)))))
        };
        let batches = stream::once(open).try_flatten().map_ok(split).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

impl DisplayAs for ScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScanExec: {}, {}", self.table.name(), self.access.describe(&self.table))?;
        for join in &self.joins {
            write!(f, ", or by a join's keys: {}", self.access_of(join).describe(&self.table))?;
        }
        Ok(())
    }
}
