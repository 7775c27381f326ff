//! [`CancelExec`]: ends a statement that has been canceled.
//!
//! A task can be aborted only when it waits. Joins that have read their inputs never do.

use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PhysicalExpr, PlanProperties,
};
use futures::StreamExt;
use tokio::sync::watch;

use crate::error::{Result, invalid};

pub fn canceled() -> DataFusionError {
    invalid("the statement was canceled")
}

/// Makes each operator of a plan fail once the sender of `running` has been dropped.
pub fn cancelable(
    plan: Arc<dyn ExecutionPlan>,
    running: &watch::Receiver<()>,
) -> Result<Arc<dyn ExecutionPlan>> {
    plan.transform_up(|input| {
        Ok(Transformed::yes(Arc::new(CancelExec { input, running: running.clone() }) as _))
    })
    .data()
}

#[derive(Debug)]
struct CancelExec {
    input: Arc<dyn ExecutionPlan>,
    running: watch::Receiver<()>,
}

impl ExecutionPlan for CancelExec {
    fn name(&self) -> &str {
        "CancelExec"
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
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self { input: children.swap_remove(0), running: self.running.clone() }))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let running = self.running.clone();
        let check =
            move |batch| if running.has_changed().is_ok() { batch } else { Err(canceled()) };
        let batches = self.input.execute(partition, context)?.map(check);
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

impl DisplayAs for CancelExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
