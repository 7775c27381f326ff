//! Full-state hashes, which clients use to compare a shard's replicas.
//!
//! Guarantees that all replicas hash their state at the same log entry, which the leader proposes,
//! and that any node reports its progress immediately. Retrying is harmless and only adds another
//! entry. Out of scope: hashing (`aspen-store`) and comparison (`aspen-client`).

use aspen_core::ids::{Caller, LogIndex, ShardId};
use aspen_core::protocol::{Command, ErrorReply, Response};
use aspen_core::state::Verification;
use aspen_net::PeerId;

use crate::context::{NodeContext, led};

/// Proposes the entry that makes every replica hash its state.
pub async fn begin(
    node: &NodeContext,
    from: PeerId,
    shard: ShardId,
) -> Result<Response, ErrorReply> {
    let replica = led(node, shard)?;
    let entry = replica.encoded_entry(Caller::new(*from.as_bytes()), None, Command::Verify);
    let (index, _) = replica.propose_at(entry).await?;
    Ok(Response::Verifying { index })
}

/// Returns the local replica's hashing progress. Responds even if it has failed or is absent.
pub fn found(node: &NodeContext, shard: ShardId, index: LogIndex) -> Result<Response, ErrorReply> {
    if shard.get() >= node.router().shards() {
        return Err(ErrorReply::NotFound { what: format!("shard {shard}") });
    }
    let verification = match node.replica(shard) {
        Some(replica) => replica.reader.verification(index),
        None => {
            let reason = node.waiting(shard);
            let reason = reason.unwrap_or_else(|| "there is no replica of it here".into());
            Verification::Failed { reason }
        }
    };
    Ok(Response::Verified(verification))
}
