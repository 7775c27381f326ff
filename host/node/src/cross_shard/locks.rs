//! Waits for cross-shard transaction locks and resolves abandoned ones.
//!
//! Guarantees that any leader that finds an abandoned lock resolves it within a few seconds.

use std::time::Duration;

use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{Caller, Owner, Timestamp, TxnId};
use aspen_core::key::KeyRange;
use aspen_core::refusal::Refusal;
use aspen_core::two_phase::{Decide, Decision};
use aspen_protocol::ErrorReply;
use bytes::Bytes;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::cross_shard::attempts::Attempts;
use crate::limits::{FINISH_WAIT, LOCKED_WAIT, OPERATION_ROUND_TRIPS, RESERVATION_AGE_MAX};
use crate::peer::{LeaderReply, LeaderRequest};
use crate::replica::{Replica, ReplicaError, WaiterId};
use crate::replication::{LocalNode, send_to_leader};

/// How long a request waits on a lock before the node queries the transaction's decision. This is
/// longer than a transaction normally takes.
const LOCK_RESOLVE_DELAY: Duration = Duration::from_millis(250);

/// If the outcome says that the entry was blocked by a lock, returns the transaction that holds the
/// lock.
pub fn locked_by(outcome: &[u8]) -> Option<TxnId> {
    if let Refusal::Locked { by } = Outcome::refusal_of(outcome)? { Some(by) } else { None }
}

/// A single-shard request that may be blocked. Once it has waited, younger attempts let it retry
/// first, until it is dropped.
pub struct Waiter<'a> {
    node: &'a LocalNode,
    replica: &'a Replica,
    /// How long the request may wait in total.
    limit: Duration,
    /// The timestamp of a write's entry, which is its priority.
    stamp: Option<Timestamp>,
    blocked: Option<(WaiterId, Instant)>,
}

impl<'a> Waiter<'a> {
    pub fn for_read(node: &'a LocalNode, replica: &'a Replica) -> Self {
        Self { node, replica, limit: LOCKED_WAIT, stamp: None, blocked: None }
    }

    pub fn for_write(
        node: &'a LocalNode,
        replica: &'a Replica,
        stamp: Timestamp,
        limit: Duration,
    ) -> Self {
        Self { node, replica, limit, stamp: Some(stamp), blocked: None }
    }

    /// Waits for a blocking attempt to finish. Fails when the request's time is up.
    pub async fn wait(&mut self, by: TxnId) -> Result<(), ErrorReply> {
        let Self { node, replica, limit, stamp, .. } = *self;
        let (id, until) = *self.blocked.get_or_insert_with(|| {
            let id = replica.lock_waiters.new_id(stamp.unwrap_or_else(|| replica.now()));
            (id, Instant::now() + node.timing().allow(limit, OPERATION_ROUND_TRIPS))
        });
        let blocking_owner = replica.reader.locks().prepared(&by).map(|held| held.owner);
        replica.lock_waiters.block(id, by, blocking_owner);
        let is_free = Instant::now() < until && Box::pin(unlocked(node, replica, by, until)).await;
        if is_free { Ok(()) } else { Err(in_progress(by)) }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if let Some((id, _)) = self.blocked {
            self.replica.lock_waiters.remove(id);
        }
    }
}

fn in_progress(txn: TxnId) -> ErrorReply {
    ErrorReply::Unavailable {
        reason: format!("transaction {txn} is still in progress on this shard"),
    }
}

/// Waits for the transactions that hold write locks in `range` now. Transactions that are prepared
/// later cannot prolong the wait.
pub async fn wait_for_writers(
    node: &LocalNode,
    replica: &Replica,
    range: &KeyRange,
) -> Result<(), ErrorReply> {
    let until = Instant::now() + LOCKED_WAIT;
    for by in replica.reader.locks().writers_in(range) {
        if !unlocked(node, replica, by, until).await {
            return Err(in_progress(by));
        }
    }
    Ok(())
}

/// Waits for an attempt to release its locks on this replica, and resolves them if that takes too
/// long. Returns false if they are still held at `until`.
pub async fn unlocked(node: &LocalNode, replica: &Replica, txn: TxnId, until: Instant) -> bool {
    tokio::select! {
        biased;
        () = released(replica, txn) => true,
        () = sleep_until(until) => false,
        () = keep_resolving(node, replica, txn) => false,
    }
}

/// Returns when an attempt holds no locks on this replica.
async fn released(replica: &Replica, txn: TxnId) {
    loop {
        // Subscribe before checking, so that no notification is missed.
        let changed = replica.reader.locks_changed();
        if prepare_id_of(replica, txn).is_none() {
            return;
        }
        changed.await;
    }
}

/// Tries at intervals to resolve an attempt's locks, until the node stops.
async fn keep_resolving(node: &LocalNode, replica: &Replica, txn: TxnId) {
    while !node.is_stopping() {
        sleep(node.timing().allow(LOCK_RESOLVE_DELAY, OPERATION_ROUND_TRIPS)).await;
        if let Some(prepare_id) = prepare_id_of(replica, txn)
            && replica.leader() == Some(node.id())
        {
            Box::pin(resolve(node, replica, txn, prepare_id)).await;
        }
    }
}

fn prepare_id_of(replica: &Replica, txn: TxnId) -> Option<u64> {
    replica.reader.locks().prepared(&txn).map(|held| held.prepare_id)
}

/// Fetches and applies the decision for an attempt. Runs on the leader of the locked shard.
pub async fn resolve(node: &LocalNode, replica: &Replica, txn: TxnId, prepare_id: u64) {
    let held = replica.reader.locks().prepared(&txn).cloned();
    let decision = match held {
        Some(held) if held.prepare_id == prepare_id && !held.is_prepared() => {
            decide_reservation(node, replica, txn, held.owner).await
        }
        // This shard may have voted, so only the coordinator's shard can decide.
        _ => fetch_decision(node, txn).await,
    };
    let Some(decision) = decision else { return };
    let finish = Command::Finish(decision.finish(txn, replica.id, prepare_id));
    // If this fails, the next request that hits the lock tries again to resolve it.
    let _: Result<Bytes, ReplicaError> =
        replica.propose(replica.encoded_entry(Caller::LOCAL, None, finish)).await;
}

/// Returns the decision for an attempt that has only reserved its keys. Dropping a reservation is
/// always safe, so this does not wait for a new coordinator.
async fn decide_reservation(
    node: &LocalNode,
    replica: &Replica,
    txn: TxnId,
    owner: Owner,
) -> Option<Decision> {
    // There is no coordinator to ask whether a client is still alive.
    if txn.is_held_by_client() {
        return is_overdue(node, replica, txn).then_some(Decision::Abort);
    }
    if !owner.is_admin() && is_overdue(node, replica, txn) {
        return Some(Decision::Abort);
    }
    let limit = node.timing().allow(LOCK_RESOLVE_DELAY, OPERATION_ROUND_TRIPS);
    timeout(limit, fetch_decision(node, txn)).await.unwrap_or(Some(Decision::Abort))
}

/// True if an id from a client names a reservation that has begun and has not expired.
pub fn is_live_reservation(node: &LocalNode, replica: &Replica, txn: TxnId) -> bool {
    txn.is_held_by_client() && txn.started <= replica.now() && !is_overdue(node, replica, txn)
}

fn is_overdue(node: &LocalNode, replica: &Replica, txn: TxnId) -> bool {
    let age = Duration::from_millis(replica.now().since(txn.started));
    age > node.timing().allow(RESERVATION_AGE_MAX, OPERATION_ROUND_TRIPS)
}

/// Asks the coordinator's shard. Returns `None` if it does not respond, or is still deciding.
async fn fetch_decision(node: &LocalNode, txn: TxnId) -> Option<Decision> {
    match send_to_leader(node, txn.coordinator, LeaderRequest::Settle(txn), FINISH_WAIT).await? {
        LeaderReply::Settled(decision) => decision,
        _ => None,
    }
}

/// Returns the decision for an attempt, or `None` if this node is still driving it. Aborts an
/// abandoned attempt. Runs on the leader of the coordinator's shard.
pub async fn settle(
    attempts: &Attempts,
    replica: &Replica,
    txn: TxnId,
) -> Result<Option<Decision>, ReplicaError> {
    if attempts.has(&txn) {
        return Ok(None);
    }
    let command = Command::Decide(Decide::abort(txn));
    let outcome = replica.propose(replica.encoded_entry(Caller::LOCAL, None, command)).await?;
    match decode(&outcome) {
        Ok(Outcome::Decided(decision, _)) => Ok(Some(decision)),
        _ => Ok(None),
    }
}
