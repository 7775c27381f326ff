//! The lifecycle test: a long sequence of operator actions and faults, on a cluster that holds and
//! uses every kind of state.
//!
//! ```text
//! operator      grow   crash   migrate   restore          fill disk   shrink  ...  power cut  heal
//! applications  ------------------------------|  new cluster |-------------------------------|
//! model         every write and its outcome   check the cut                                  check
//! ```
//!
//! | invariant | checked by |
//! |---|---|
//! | the data is what the model allows, also after a restore or a recovery | `audit.rs` |
//! | IDs are unique, changes arrive once, permissions hold, errors are known | `applications.rs` |
//! | selections through the table's indexes return the rows that the model allows | `rows.rs` |
//! | no node halts or panics, fills its disk, or exceeds its memory | `machines.rs` |
//! | the runbooks end in a healthy cluster, on which every application proceeds | `runbook.rs` |
//!
//! Out of scope: drawing and shrinking sequences (`crate::lifecycle`), and the discovery with which
//! some runs begin (`discovery.rs`).

mod applications;
mod audit;
mod changes;
mod flood;
mod machines;
mod model;
mod operator;
mod restore;
mod rows;
mod runbook;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::cluster::SimCluster;
use super::plan::Plan;
use super::trace::Trace;
use operator::Operator;

/// How long the cluster runs without faults before the last power cut, so that it builds on
/// whatever they have left behind.
const AFTERMATH: Duration = Duration::from_secs(2);

/// Runs the plan's sequence on a new cluster.
pub async fn run_lifecycle(
    cluster: SimCluster,
    plan: &Plan,
    components: Arc<BTreeMap<String, Bytes>>,
    trace: &Trace,
) {
    let mut operator = Operator::start(cluster, plan, components, trace).await;
    for step in &plan.steps.0 {
        trace.event(format_args!("STEP {step}"));
        // The actions' futures are too large for the stack.
        match Box::pin(operator.perform(step.action, step.variant)).await {
            Ok(()) => trace.action(step.action),
            Err(declined) => trace.event(format_args!("  declined: {}", declined.0)),
        }
        operator.machines.run_for(Duration::from_millis(step.pause_ms)).await;
    }

    trace.event("the sequence has ended");
    operator.machines.end_faults();
    operator.machines.run_for(AFTERMATH).await;
    operator.machines.cut_all_power().await;
    Box::pin(operator.heal()).await;
    operator.stop().await;
}
