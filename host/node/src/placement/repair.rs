//! Finds corruption in the background, and repairs replicas after corruption or an I/O error.
//!
//! Guarantees that a repair is equivalent to restarting one replica: it keeps its log and its vote,
//! and the node's other replicas keep serving. Out of scope: rebuilding the state, from the local
//! snapshot (`aspen-store`) or from a peer (`recover.rs`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::ids::ShardId;
use aspen_store::Scrub;
use tokio::time::sleep;

use crate::placement::host::{open_replica, retry_opening};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, PeriodicWork};

/// The time from startup to the first scrub, in which requests warm the caches.
const SCRUB_DELAY: Duration = Duration::from_secs(600);

/// The pause after each step of a scrub. It limits the scrub to 4 MiB per second.
const SCRUB_PAUSE: Duration = Duration::from_millis(62);

/// The interval at which a node looks for replicas that have stopped.
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);

/// The least time between two repairs of a replica after I/O errors. A disk that fails only some
/// operations would otherwise cause an election every few seconds.
const IO_REPAIR_SPACING: Duration = Duration::from_secs(10);

/// Reopens the replicas that corruption or an I/O error has stopped, until the node is dropped.
pub async fn repair_replicas(node: Weak<LocalNode>) {
    let mut work = PeriodicWork::new(node, REPAIR_INTERVAL);
    while let Some(node) = work.next_pass().await {
        work.start(
            &node,
            |replica| needs_repair(&node, replica),
            |replica| repair(node.clone(), replica.id),
        );
    }
}

fn needs_repair(node: &LocalNode, replica: &Replica) -> bool {
    // The replicas share the log, so its failure restarts the whole node.
    replica.reader.is_corrupt() || (replica.has_io_error() && node.opener().log.failed().is_none())
}

async fn repair(node: Arc<LocalNode>, shard: ShardId) {
    // Let a running verification and the digest check see the failure.
    sleep(REPAIR_INTERVAL).await;
    let guard = node.changing(shard).lock().await;
    let Some(replica) = node.replica(shard) else { return };
    if !needs_repair(&node, &replica) {
        return;
    }
    let is_corrupt = replica.reader.is_corrupt();
    replica.close().await;
    // A new Raft instance assumes that everything in its log is durable.
    if replica.log.sync().await.is_err() {
        return;
    }
    node.set_replica(shard, None);
    if is_corrupt {
        node.set_waiting(shard, "corrupt and is being repaired");
    } else {
        node.set_waiting(shard, "being reopened after an I/O error");
    }
    drop(replica);

    if let Err(error) = open_replica(&node, shard).await {
        retry_opening(&node, shard, &error);
    } else if node.replica(shard).is_some() {
        tracing::warn!("{shard} has been repaired");
    }
    drop(guard);
    if !is_corrupt {
        sleep(IO_REPAIR_SPACING).await;
    }
}

/// Reads the files of each replica and then the Raft log, pausing for `every` between passes.
pub async fn scrub_replicas(node: Weak<LocalNode>, every: Duration) {
    sleep(every.min(SCRUB_DELAY)).await;
    while let Some(groups) = node.upgrade().map(|node| node.groups()) {
        for shard in groups.chain([ShardId::SYSTEM]) {
            let mut next = Some(Scrub::default());
            while let Some(at) = next
                && let Some(replica) = node.upgrade().and_then(|node| node.replica(shard))
            {
                let step = replica.reader.offload(move |reader| reader.scrub(at)).await;
                next = step.unwrap_or_else(|error| {
                    tracing::error!("{shard}: {}", failed(error));
                    None
                });
                sleep(SCRUB_PAUSE).await;
            }
        }
        scrub_log(&node).await;
        tracing::info!("the scrub of all replicas has finished");
        sleep(every).await;
    }
}

/// Reports corrupt segments. The node keeps running, because they may be purged without being read.
async fn scrub_log(node: &Weak<LocalNode>) {
    let numbers = node.upgrade().map(|node| node.opener().log.segment_numbers());
    for number in numbers.unwrap_or_default() {
        let Some(log) = node.upgrade().map(|node| node.opener().log.clone()) else { return };
        let scrubbed = log.scrub(number).await;
        drop(log);
        match scrubbed {
            Ok(steps) => sleep(SCRUB_PAUSE * steps).await,
            Err(error) => tracing::error!("{error}"),
        }
    }
}
