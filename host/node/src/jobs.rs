//! Runs the schema change jobs while this node leads shard 0, and reports on them.
//!
//! Guarantees that a job continues after a leader change, a restart or a restore. Out of scope:
//! starting a job (`catalog/submit.rs`).

mod authority;
mod copy;
mod runner;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use aspen_core::ids::ShardId;
use aspen_core::state::{Internal, Job};
use aspen_net::BoxFuture;
use aspen_protocol::{ErrorReply, JobHealth};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until};

use crate::catalog::CatalogContext;
use crate::limits::EXPIRY_CHECK_INTERVAL;
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, synced_leader};

/// Returns the jobs that a shard stores.
pub async fn list(node: &LocalNode, shard: ShardId) -> Result<Vec<Job>, ErrorReply> {
    synced_leader(node, shard).await?.reader.fetch(|view, _| Job::all(view)).await.map_err(failed)
}

/// Returns the state of the jobs, if this node runs them.
pub async fn health(node: &LocalNode) -> Option<JobHealth> {
    let replica = led_replica(node)?;
    let all = replica.reader.fetch(|view, _| Job::all(view)).await.ok()?;
    let running = || all.iter().filter(|job| job.is_running());
    Some(JobHealth {
        running: running().count() as u64,
        failed: Job::unresolved(&all, replica.now()).count() as u64,
        stalled_ms: running().map(|job| replica.now().since(job.updated)).max().unwrap_or(0),
    })
}

/// Runs jobs until the node is dropped.
pub async fn run(context: Weak<CatalogContext>) {
    let mut running = FuturesUnordered::<BoxFuture<u64>>::new();
    let mut started = BTreeSet::new();
    // The revision of the jobs' records at which the last pass read them.
    let mut seen = None;
    let mut next = Instant::now();
    loop {
        tokio::select! {
            biased;
            () = sleep_until(next) => next = Instant::now() + EXPIRY_CHECK_INTERVAL,
            Some(ended) = running.next() => {
                started.remove(&ended);
                seen = None;
                continue;
            }
        }
        let Some(context) = context.upgrade() else { return };
        let Some(replica) = led_replica(&context.node) else {
            running.clear();
            started.clear();
            seen = None;
            continue;
        };

        // A replica that cannot be read stops, and reports that in its status.
        let changed = replica.reader.fetch(|view, _| {
            if Internal::is_restoring(view)? { Ok(None) } else { Job::last_change(view) }
        });
        let Ok(Some(revision)) = changed.await else { continue };
        if seen.replace(revision) == Some(revision) {
            continue;
        }
        for job in replica.reader.fetch(|view, _| Job::all(view)).await.unwrap_or_default() {
            if job.is_running() && started.insert(job.id) {
                running.push(Box::pin(run_one(context.clone(), replica.clone(), job)));
            }
        }
    }
}

/// Runs a job until it ends or is interrupted, and returns its number.
async fn run_one(context: Arc<CatalogContext>, replica: Arc<Replica>, job: Job) -> u64 {
    tracing::info!("running {job}");
    match runner::run(&context, &replica, job.clone()).await {
        // The reason for a failure may quote rows, so it is not logged.
        Ok(ended) => tracing::info!("{job} has ended: {}", ended.state()),
        Err(error) => tracing::warn!("{job} is interrupted and will continue: {}", error.kind()),
    }
    job.id
}

fn led_replica(node: &LocalNode) -> Option<Arc<Replica>> {
    node.replica(Job::SHARD).filter(|_| node.leads(Job::SHARD))
}
