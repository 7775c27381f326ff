//! A shard leader's side of an attempt: reservations, and the entries that a coordinator sends.
//!
//! Guarantees that each step waits for other requests only for a bounded time. A step that stops
//! waiting is still safe, because its prepare is validated.

use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::encode;
use aspen_core::cross_shard::{Fetch, Fetched};
use aspen_core::entry::{Command, EntryBatch};
use aspen_core::ids::{LayoutId, Owner, Timestamp};
use aspen_core::two_phase::{Prepare, Reserve};
use bytes::Bytes;
use tokio::time::{Instant, timeout};

use crate::cross_shard::locks::unlocked;
use crate::limits::{PREPARE_WAIT, REQUEST_ROUND_TRIPS, RESERVE_WAIT};
use crate::replica::{Replica, ReplicaError};
use crate::replication::LocalNode;

/// How long an attempt waits for older single-shard requests to retry.
const WAITER_RETRY_WAIT: Duration = Duration::from_millis(100);

/// Proposes a command for another node, and returns its encoded outcome.
pub async fn propose(
    node: &LocalNode,
    replica: &Replica,
    layout: LayoutId,
    command: Command,
) -> Result<Bytes, ReplicaError> {
    if matches!(command, Command::Prepare(_)) && replica.is_throttled() {
        // The wait is bounded, because the transaction may hold locks on other shards.
        let _ = Box::pin(timeout(PREPARE_WAIT / 3, replica.admit(1))).await;
    }
    // An attempt that has a priority yielded when it made its reservation.
    if let Command::Prepare(Prepare { txn, owner, priority: None, .. }) = &command {
        yield_to_waiters(node, replica, txn.started, Some(*owner)).await;
    }
    replica.propose(encode(&replica.entry(layout, command))).await
}

/// Queues a reservation and waits until nothing is ahead of it. Returns the records of the keys
/// that it reads, and whether it had to wait.
pub async fn reserve(
    node: &LocalNode,
    replica: &Replica,
    layout: LayoutId,
    reserve: Reserve,
) -> Result<(Fetched, bool), ReplicaError> {
    let has_waited = queue(node, replica, layout, &reserve).await?;
    yield_to_waiters(node, replica, reserve.priority, Some(reserve.owner)).await;

    // Returning the records saves the coordinator a round trip.
    let fetch = Fetch::Keys(Vec::from_iter(reserve.locks.reads));
    Ok((replica.fetch(&fetch, Fetch::read).await?, has_waited))
}

/// Queues a client's reservation. Returns true if it has reached the front of the queue.
pub async fn reserve_for_client(
    node: &LocalNode,
    replica: &Replica,
    layout: LayoutId,
    reserve: Reserve,
) -> Result<bool, ReplicaError> {
    queue(node, replica, layout, &reserve).await?;
    let Reserve { txn, priority, locks, .. } = reserve;
    let held = replica.reader.locks();
    if held.prepared(&txn).is_none() || held.blocks_attempt(txn, Some(priority), &locks).is_some() {
        return Ok(false);
    }
    // Any older write would invalidate the client's reads, whoever has blocked it so far.
    yield_to_waiters(node, replica, priority, None).await;
    Ok(true)
}

/// Proposes a reservation, and waits a limited time for those ahead of it. Returns true if there
/// were any.
async fn queue(
    node: &LocalNode,
    replica: &Replica,
    layout: LayoutId,
    reserve: &Reserve,
) -> Result<bool, ReplicaError> {
    let Reserve { txn, priority, ref locks, .. } = *reserve;
    // Writes that are proposed after the reservation must be younger than it.
    replica.follow(priority, Duration::MAX);
    let mut entries = EntryBatch::default();
    entries.push(&replica.entry(layout, Command::Reserve(reserve.clone())));
    replica.propose_batched(&entries, None).await?;

    let until = Instant::now() + node.timing().allow(RESERVE_WAIT, REQUEST_ROUND_TRIPS / 2);
    let mut has_waited = false;
    while let Some((by, _)) = replica.reader.locks().blocks_attempt(txn, Some(priority), locks) {
        has_waited = true;
        if !unlocked(node, replica, by, until).await || Instant::now() >= until {
            break;
        }
    }
    Ok(has_waited)
}

/// Lets the older single-shard requests go first that the locks of `owner`, or of anyone, have
/// blocked.
async fn yield_to_waiters(
    node: &LocalNode,
    replica: &Replica,
    priority: Timestamp,
    owner: Option<Owner>,
) {
    let waiters = &replica.lock_waiters;
    let limit = node.timing().allow(WAITER_RETRY_WAIT, REQUEST_ROUND_TRIPS);
    let started = Instant::now();
    while started.elapsed() < limit && !is_injected(Bug::OvertakeWaiters) {
        let retried = waiters.retried.notified();
        let Some(until) = waiters.ahead_until(priority, owner, &replica.reader.locks(), limit)
        else {
            return;
        };
        // Check again after either a timeout or a retry.
        let _ = timeout(until.saturating_duration_since(Instant::now()), retried).await;
    }
}
