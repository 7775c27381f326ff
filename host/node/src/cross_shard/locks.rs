//! Waits for cross-shard transaction locks and resolves abandoned ones.
//!
//! Guarantees that any leader that finds an abandoned lock resolves it within a few seconds.

use std::time::Duration;

use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{Caller, TxnId};
use aspen_core::key::KeyRange;
use aspen_core::refusal::Refusal;
use aspen_core::two_phase::{CommitReply, Decide, Decision};
use aspen_net::Backoff;
use aspen_protocol::ErrorReply;
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::cross_shard::attempts::Attempts;
use crate::limits::{FINISH_WAIT, LOCK_RESOLVE_DELAY, LOCKED_WAIT, OPERATION_ROUND_TRIPS};
use crate::peer::{LeaderReply, LeaderRequest};
use crate::replica::{Replica, ReplicaError, failed};
use crate::replication::{LocalNode, send_to_leader};

/// If the outcome says that the entry was blocked by a lock, returns the transaction that holds the
/// lock.
pub fn locked_by(outcome: &[u8]) -> Option<TxnId> {
    let refused = Outcome::is_refusal(outcome).then(|| decode(outcome).ok()).flatten();
    match refused {
        Some(Outcome::Refused(Refusal::Locked { by })) => Some(by),
        _ => None,
    }
}

/// Waits for a blocking transaction to finish. Fails once `until` has passed.
pub async fn wait_for(
    node: &LocalNode,
    replica: &Replica,
    by: TxnId,
    until: Instant,
) -> Result<(), ErrorReply> {
    if Instant::now() >= until {
        let reason = format!("transaction {by} is still in progress on this shard");
        return Err(ErrorReply::Unavailable { reason });
    }
    unlocked(node, replica, by, until).await;
    Ok(())
}

/// Waits for the transactions that hold write locks in `range` now. Transactions that are prepared
/// later cannot prolong the wait.
pub async fn wait_for_writers(
    node: &LocalNode,
    replica: &Replica,
    range: &KeyRange,
) -> Result<(), ErrorReply> {
    let range = range.clone();
    let prepared =
        replica.reader.inspect(move |_, resident, _| Ok(resident.locks.writers_in(&range)));
    let until = Instant::now() + LOCKED_WAIT;
    for by in prepared.await.map_err(failed)? {
        unlocked(node, replica, by, until).await;
        if Instant::now() >= until {
            let reason = format!("transaction {by} is still in progress on this shard");
            return Err(ErrorReply::Unavailable { reason });
        }
    }
    Ok(())
}

/// Waits for a transaction to release its locks on this replica, with `until` as the deadline.
/// Resolves the locks if the wait is too long.
pub async fn unlocked(node: &LocalNode, replica: &Replica, txn: TxnId, until: Instant) {
    let patient = Instant::now() + node.timing().allow(LOCK_RESOLVE_DELAY, OPERATION_ROUND_TRIPS);
    let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
    loop {
        let inspect = move |locks: &aspen_core::two_phase::Locks| {
            locks.prepared(&txn).map(|held| held.prepare_id)
        };
        let held = replica.reader.inspect(move |_, resident, _| Ok(inspect(&resident.locks))).await;
        let Ok(Some(prepare_id)) = held else { return };
        let now = Instant::now();
        if now >= until {
            return;
        }
        if now >= patient && replica.leader() == Some(node.id()) {
            resolve(node, replica, txn, prepare_id).await;
        }
        sleep(backoff.pause()).await;
    }
}

/// Fetches and applies the decision for an attempt. Runs on the leader of the locked shard.
pub async fn resolve(node: &LocalNode, replica: &Replica, txn: TxnId, prepare_id: u64) {
    let response =
        send_to_leader(node, txn.coordinator, LeaderRequest::Settle(txn), FINISH_WAIT).await;
    if let Some(LeaderReply::Settled(Some(decision))) = response {
        let finish = Command::Finish(decision.finish(txn, replica.id, prepare_id));
        // If this fails, the next request that hits the lock tries again to resolve it.
        let _: Result<Bytes, ReplicaError> =
            replica.propose(replica.encoded_entry(Caller::LOCAL, None, finish)).await;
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
    let decide = Decide { txn, decision: Decision::Abort, response: CommitReply::Results(vec![]) };
    let command = Command::Decide(decide);
    let outcome = replica.propose(replica.encoded_entry(Caller::LOCAL, None, command)).await?;
    match decode(&outcome) {
        Ok(Outcome::Decided(decision)) => Ok(Some(decision)),
        _ => Ok(None),
    }
}
