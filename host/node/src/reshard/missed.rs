//! Ends a reshard on a shard that had no quorum when the job ended.
//!
//! The driver does not wait for a shard that the job leaves outside the layout. Guarantees that
//! such a shard applies the job's decision, and deletes its hidden records, once it has a leader
//! again. Until then it refuses to join another job.

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::entry::ReshardStep;
use aspen_core::placement::LayoutChange;
use aspen_core::state::{ReshardStage, Resharding};
use tokio::time::{Instant, sleep};

use crate::peer::ReshardError;
use crate::replica::Replica;
use crate::replication::{LocalNode, PeriodicWork};
use crate::reshard::step::propose;

/// The interval at which a node looks for such shards. Only their watches and the next reshard wait
/// for it.
const MISSED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Looks after the shards that this node leads, until the node is dropped.
pub async fn finish_missed(node: Weak<LocalNode>) {
    let mut work = PeriodicWork::new(node, MISSED_CHECK_INTERVAL);
    while let Some(node) = work.next_pass().await {
        work.start(
            &node,
            |replica| missed_step(&node, replica).is_some() && node.serves(replica.id),
            |replica| step(node.clone(), replica),
        );
    }
}

async fn step(node: Arc<LocalNode>, replica: Arc<Replica>) {
    if let Err(error) = finish(&node, &replica).await {
        tracing::debug!(shard = %replica.id, "cannot end the reshard yet: {error:?}");
    }
}

async fn finish(node: &LocalNode, replica: &Replica) -> Result<(), ReshardError> {
    let Some((change, decision)) = missed_step(node, replica) else { return Ok(()) };
    propose(node, change, replica.id, decision).await?;
    loop {
        let started = Instant::now();
        if propose(node, change, replica.id, ReshardStep::Sweep).await?.is_done {
            return Ok(());
        }
        // Leave half of the time to the node's other shards.
        sleep(started.elapsed()).await;
    }
}

/// Returns the job that a shard still takes part in although it has ended, and its decision.
fn missed_step(node: &LocalNode, replica: &Replica) -> Option<(LayoutChange, ReshardStep)> {
    if node.router().has(replica.id) {
        return None;
    }
    let header = replica.reader.header();
    let Resharding { to, stage, .. } = header.reshard;
    let map = node.map();
    let latest = map.placement.reshard.as_ref()?;
    let has_successor = latest.change.to.layout() > to.layout();
    let has_ended = has_successor || (latest.change.to == to && !latest.is_running());
    if stage == ReshardStage::Idle || !has_ended {
        return None;
    }

    // The map lists the layout of every job that has switched.
    let decision = match map.placement.layouts.iter().find(|layout| layout.router == to) {
        Some(layout) => ReshardStep::Switch { revision: layout.revision, time: layout.time },
        None => ReshardStep::Cancel,
    };
    Some((LayoutChange { from: header.router, to }, decision))
}
