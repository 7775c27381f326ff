//! Retries a client's cross-shard transaction until it commits or is rejected.
//!
//! Guarantees that no later attempt at the same request can contradict the response. Out of scope:
//! the steps of an attempt (`driver.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::codec::{decode, encode};
use aspen_core::cross_shard::{Coordinator, CoordinatorReply, Split};
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{ShardId, TxnId};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::Transact;
use aspen_core::two_phase::CommitReply;
use aspen_net::Backoff;
use aspen_protocol::ErrorReply;
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::cross_shard::attempts::Attempts;
use crate::cross_shard::driver::{Attempt, Requester};
use crate::cross_shard::locks::unlocked;
use crate::limits::CROSS_SHARD_WAIT;
use crate::replication::{LocalNode, local_leader, local_replica};

/// Executes a cross-shard transaction with the same semantics as a single-shard transaction.
/// `shard` is the coordinator.
pub async fn transact(
    node: &Arc<LocalNode>,
    attempts: &Arc<Attempts>,
    requester: Requester,
    shard: ShardId,
    transact: &Transact,
) -> Result<Bytes, ErrorReply> {
    let router = requester.router(&*local_replica(node, shard)?);
    let split = match router.and_then(|router| Split::new(&router, transact)) {
        // The shard that stores an idempotency key's outcome need not own any of the keys.
        Ok(split) if requester.claim.is_some() => split.with(shard),
        Ok(split) => split,
        Err(refusal) => {
            return conclude(node, shard, &requester, encode(&Outcome::Refused(refusal))).await;
        }
    };
    let shards: Vec<ShardId> = split.shards().collect();
    if shards.len() < 2 || !shards.contains(&shard) {
        let reason = format!("the transaction must span {shard} and at least one other shard");
        return Err(ErrorReply::Invalid { reason });
    }
    let until = Instant::now() + CROSS_SHARD_WAIT;
    let outcome = commit(node, attempts, shard, &requester, &split, None, until).await?;
    conclude(node, shard, &requester, outcome).await
}

/// Returns an outcome that is safe to send to the client. An undecided `outcome` is first recorded
/// in the coordinator's log. Otherwise a retry that the client sent after a timeout could still
/// commit afterward.
pub async fn conclude(
    node: &LocalNode,
    shard: ShardId,
    requester: &Requester,
    outcome: Bytes,
) -> Result<Bytes, ErrorReply> {
    let nothing_done = match decode(&outcome) {
        // These requests can never be applied, so the refusal need not be recorded.
        Ok(Outcome::Refused(Refusal::SessionUnknown | Refusal::SequenceExpired)) => None,
        Ok(reported @ (Outcome::Conflict { .. } | Outcome::Refused(_))) => Some(reported),
        Ok(reported @ Outcome::Repeated { .. }) => Some(reported),
        _ => None,
    };
    let Some(reported) = nothing_done else { return Ok(outcome) };
    let command = Command::Conclude(Box::new(reported));
    let replica = local_leader(node, shard)?;
    Ok(replica.propose(requester.entry(&replica, command)).await?)
}

/// Retries the commit until no other transaction blocks it. Returns the encoded outcome.
pub async fn commit(
    node: &Arc<LocalNode>,
    attempts: &Arc<Attempts>,
    shard: ShardId,
    requester: &Requester,
    split: &Split,
    response: Option<CommitReply>,
    until: Instant,
) -> Result<Bytes, ErrorReply> {
    let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(100));
    loop {
        let replica = local_leader(node, shard)?;
        let txn = TxnId { started: replica.now(), coordinator: shard, nonce: rand::random() };
        let (reply, replied) = oneshot::channel();
        let coordinator =
            Coordinator::new(txn, split.clone(), response.clone()).owned_by(requester.owner);
        let guard = attempts.begin(txn).await;
        let attempt = Attempt { node: node.clone(), guard, requester: requester.clone() };
        aspen_store::spawn(attempt.drive(coordinator, reply));
        let (at, by) = match replied.await {
            Ok(CoordinatorReply::Outcome(outcome)) if !is_over(&outcome) => return Ok(outcome),
            Ok(CoordinatorReply::Outcome(_)) => (shard, None),
            Ok(CoordinatorReply::Locked(at, by)) => (at, Some(by)),
            Ok(CoordinatorReply::Unresponsive(unresponsive)) => {
                let reason = format!("{unresponsive} is not responding");
                return Err(ErrorReply::Unavailable { reason });
            }
            Ok(CoordinatorReply::Unknown) | Err(_) => return Err(ErrorReply::OutcomeUnknown),
        };
        if Instant::now() >= until {
            let reason = "the keys are locked by other transactions".into();
            return Err(ErrorReply::Unavailable { reason });
        }
        if let (Some(by), Ok(replica)) = (by, local_replica(node, at)) {
            unlocked(node, &replica, by, until).await;
        }
        // Add jitter so that the same two transactions do not collide again.
        sleep(backoff.pause().mul_f64(rand::random_range(0.0..1.0))).await;
    }
}

fn is_over(outcome: &[u8]) -> bool {
    let is_refusal = Outcome::is_refusal(outcome);
    is_refusal && matches!(decode(outcome), Ok(Outcome::Refused(Refusal::AttemptOver)))
}
