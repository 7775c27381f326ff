//! [`CollectKeysExec`]: records the keys on the build side of a hash join, if there are few.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::task::Poll;

use aspen_core::sync::Mutex;
use datafusion::arrow::array::RecordBatch;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PhysicalExpr, PlanProperties,
};
use futures::StreamExt;

use super::access::LOOKUPS_MAX;
use crate::error::Result;

/// The distinct keys, once all are known.
pub type SharedKeys = Arc<Mutex<Option<HashSet<Vec<ScalarValue>>>>>;

/// Passes on the rows of an input with one partition.
#[derive(Clone, Debug)]
pub struct CollectKeysExec {
    pub input: Arc<dyn ExecutionPlan>,
    pub exprs: Vec<Arc<dyn PhysicalExpr>>,
    pub keys: SharedKeys,
}

impl ExecutionPlan for CollectKeysExec {
    fn name(&self) -> &str {
        "CollectKeysExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        // The join reports the same expressions.
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self { input: children.swap_remove(0), ..Self::clone(&self) }))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        // A recursive query runs its joins repeatedly.
        *self.keys.lock() = None;
        let mut input = self.input.execute(partition, context)?;
        let Self { exprs, keys: shared, .. } = self.clone();
        let mut keys = Some(HashSet::new());
        let batches = futures::stream::poll_fn(move |context| {
            let polled = input.poll_next_unpin(context);
            match &polled {
                Poll::Ready(Some(Ok(batch))) => {
                    keys = keys.take().and_then(|keys| extend(keys, &exprs, batch));
                }
                Poll::Ready(Some(Err(_))) => keys = None,
                Poll::Ready(None) => *shared.lock() = keys.take(),
                Poll::Pending => {}
            }
            polled
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches.fuse())))
    }
}

impl DisplayAs for CollectKeysExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Adds the keys of a batch. Returns `None` if there are too many, or if the join will fail.
fn extend(
    mut keys: HashSet<Vec<ScalarValue>>,
    exprs: &[Arc<dyn PhysicalExpr>],
    batch: &RecordBatch,
) -> Option<HashSet<Vec<ScalarValue>>> {
    let mut arrays = vec![];
    for expr in exprs {
        arrays.push(expr.evaluate(batch).ok()?.into_array(batch.num_rows()).ok()?);
    }
    for row in 0..batch.num_rows() {
        let key = arrays.iter().map(|array| ScalarValue::try_from_array(array, row));
        keys.insert(key.collect::<Result<_>>().ok()?);
    }
    (keys.len() <= LOOKUPS_MAX).then_some(keys)
}
