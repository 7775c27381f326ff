//! Runs the schema change jobs while this node leads shard 0, and reports on them.
//!
//! Guarantees that a job continues after a leader change, a restart or a restore, and that a
//! staging alias whose client never started a job is removed. Out of scope: the steps of a job
//! (`aspen_client::tables`).

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use aspen_client::{Client, Error};
use aspen_core::ids::{Name, ShardId};
use aspen_core::state::{Internal, Job};
use aspen_core::view::HostError;
use aspen_net::BoxFuture;
use aspen_protocol::{ErrorReply, JobHealth};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until};

use crate::limits::{EXPIRY_CHECK_INTERVAL, STAGING_CHECK_INTERVAL, STAGING_IDLE_MS};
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

/// Runs jobs until the node is dropped. `connect` creates a client with the node's own key.
pub async fn run(node: Weak<LocalNode>, connect: impl Fn() -> BoxFuture<Result<Client, Error>>) {
    let mut running = FuturesUnordered::<BoxFuture<Option<u64>>>::new();
    let mut started = BTreeSet::new();
    let mut seen = None;
    let mut next = Instant::now();
    let mut next_sweep = next + STAGING_CHECK_INTERVAL;
    loop {
        tokio::select! {
            biased;
            () = sleep_until(next) => next = Instant::now() + EXPIRY_CHECK_INTERVAL,
            Some(ended) = running.next() => {
                started.retain(|id| Some(*id) != ended);
                seen = None;
                continue;
            }
        }
        let Some(node) = node.upgrade() else { return };
        let Some(replica) = led_replica(&node) else {
            running.clear();
            started.clear();
            seen = None;
            continue;
        };
        // A replica that cannot be read stops, and reports that in its status.
        let changed = replica.reader.fetch(|view, _| {
            if Internal::is_restoring(view)? { Ok(None) } else { Job::last_change(view) }
        });
        let changed = changed.await;
        if let Some(revision) = changed.ok().flatten().filter(|it| Some(*it) != seen) {
            seen = Some(revision);
            for job in replica.reader.fetch(|view, _| Job::all(view)).await.unwrap_or_default() {
                if job.is_running() && started.insert(job.id) {
                    running.push(Box::pin(run_one(connect(), job)));
                }
            }
        }
        if next_sweep <= Instant::now() {
            next_sweep = Instant::now() + STAGING_CHECK_INTERVAL;
            if let Ok(Some(alias)) = abandoned_alias(&replica).await {
                let client = connect();
                running.push(Box::pin(async move {
                    // After a failure, the next check tries again.
                    let _ = client.await.ok()?.functions().remove_alias(alias.as_str()).await;
                    None
                }));
            }
        }
    }
}

async fn run_one(client: BoxFuture<Result<Client, Error>>, job: Job) -> Option<u64> {
    tracing::info!("running {job}");
    let ran = async { client.await?.tables().run_job(job.clone()).await };
    match ran.await {
        // The reason for a failure may quote rows, so it is not logged.
        Ok(ended) => tracing::info!("{job} has ended: {}", ended.state()),
        Err(error) => tracing::warn!("{job} is interrupted and will continue: {}", error.kind()),
    }
    Some(job.id)
}

fn led_replica(node: &LocalNode) -> Option<Arc<Replica>> {
    node.replica(Job::SHARD).filter(|_| node.leads(Job::SHARD))
}

/// Returns a staging alias that has had no job for a long time.
async fn abandoned_alias(replica: &Replica) -> Result<Option<Name>, HostError> {
    let now = replica.now();
    let found = replica.reader.fetch(move |view, _| {
        let mut aliases = view.components().aliases()?;
        aliases.retain(|(name, alias)| {
            name.is_staging() && now.since(alias.current().time) > STAGING_IDLE_MS
        });
        if !aliases.is_empty() {
            for job in Job::all(view)?.iter().filter(|job| job.is_running()) {
                aliases.retain(|(name, _)| job.spec.staging().as_ref() != Some(name));
            }
        }
        Ok(aliases.pop().map(|(name, _)| name))
    });
    found.await
}
