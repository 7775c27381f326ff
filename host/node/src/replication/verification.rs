//! Compares a shard's replicas: periodically by digest, and on request by full-state hash.
//!
//! Guarantees that all replicas hash their state at the same log entry, which the leader proposes,
//! and that any node reports its progress immediately. Retrying is harmless and only adds another
//! entry. Out of scope: computing a state's hash (`aspen-store`), and collecting the replicas'
//! hashes to check that they are equal (`aspen-client`).

use std::sync::Weak;
use std::time::Duration;

use aspen_core::entry::Command;
use aspen_core::ids::{Caller, LogIndex, ShardId};
use aspen_core::state::Verification;
use aspen_net::PeerId;
use aspen_protocol::ErrorReply;

use crate::limits::DIGESTS_PER_REQUEST_MAX;
use crate::peer::{DigestReply, PeerError};
use crate::replica::{DigestCheck, Replica};
use crate::replication::local_node::LocalNode;
use crate::replication::periodic::PeriodicWork;
use crate::replication::routing::local_leader;

/// Proposes the entry that makes every replica hash its state.
pub async fn start_verification(
    node: &LocalNode,
    from: PeerId,
    shard: ShardId,
) -> Result<LogIndex, ErrorReply> {
    let replica = local_leader(node, shard)?;
    let entry = replica.encoded_entry(Caller::new(*from.as_bytes()), None, Command::Verify);
    let (index, _) = replica.propose_at(entry).await?;
    Ok(index)
}

/// Returns the local replica's hashing progress. Responds even if the replica has failed or is
/// absent.
pub fn verification(
    node: &LocalNode,
    shard: ShardId,
    index: LogIndex,
) -> Result<Verification, ErrorReply> {
    if !node.has_group(shard) {
        return Err(ErrorReply::NotFound { what: format!("shard {shard}") });
    }
    let verification = match node.replica(shard) {
        Some(replica) => replica.reader.verification(index),
        None => {
            let reason = node.waiting(shard);
            let reason = reason.unwrap_or_else(|| "this node has no replica of the shard".into());
            Verification::Failed { reason }
        }
    };
    Ok(verification)
}

/// Compares digests at the given interval until the node is dropped.
///
/// Guarantees that a slow shard does not delay the others. One timer drives all comparisons, and
/// idle shards are skipped. See `replica/digest_check.rs` for the comparison.
pub async fn check_digests(node: Weak<LocalNode>, every: Duration) {
    let mut work = PeriodicWork::new(node, every);
    while let Some(node) = work.next_pass().await {
        for replica in node.replicas() {
            replica.outgoing.expire();
        }
        work.start_with_state(&node, needs_check, |replica, mut check| async move {
            check.run(&replica).await;
            check
        });
    }
}

fn needs_check(replica: &Replica, check: &mut DigestCheck) -> bool {
    if replica.reader.failed().is_some() {
        // A repair replaces the state that the check has seen.
        *check = DigestCheck::default();
        return false;
    }
    !check.is_settled(replica)
}

/// Returns the digests that a peer requested from a replica. A failed replica reports no digests.
pub fn digests(replica: &Replica, mut at: Vec<u64>) -> Result<DigestReply, PeerError> {
    if let Some(reason) = replica.reader.failed() {
        return Err(PeerError::Stopped { reason });
    }
    at.truncate(DIGESTS_PER_REQUEST_MAX);
    Ok(DigestReply { window: replica.reader.digest_window(), at: replica.reader.digests(&at) })
}
