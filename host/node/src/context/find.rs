//! Finding the replica that a request needs.
//!
//! Guarantees that a rejection names the replicas or leader to contact instead, if known. Out of
//! scope: contacting them (`ask.rs`).

use std::sync::Arc;

use aspen_core::ids::ShardId;
use aspen_core::protocol::{Consistency, ErrorReply};

use super::node_context::NodeContext;
use crate::replica::Replica;

/// Returns the local replica of `shard`, if it is running and healthy.
pub fn find(node: &NodeContext, shard: ShardId) -> Result<Arc<Replica>, ErrorReply> {
    match node.replica(shard) {
        Some(found) => match found.reader.failed() {
            Some(reason) => Err(ErrorReply::Failed { reason }),
            None => Ok(found),
        },
        None => Err(match node.waiting(shard) {
            Some(reason) => ErrorReply::Failed { reason },
            None if shard.get() >= node.router().shards() => {
                ErrorReply::NotFound { what: format!("shard {shard}") }
            }
            None => {
                let map = node.map();
                ErrorReply::NotHere { epoch: map.epoch, replicas: map.replicas(shard) }
            }
        }),
    }
}

/// Returns the replica of `shard`, if this node leads the shard and knows the time.
pub fn led(node: &NodeContext, shard: ShardId) -> Result<Arc<Replica>, ErrorReply> {
    let replica = find(node, shard)?;
    if !node.knows_time(shard) {
        return Err(ErrorReply::NotLeader { leader: None });
    }
    match replica.leader() == Some(node.id()) {
        true => Ok(replica),
        false => {
            // Avoid having clients contact and report a dead or partitioned leader.
            let is_live = replica.live_leader().is_some();
            Err(ErrorReply::NotLeader { leader: replica.leader_address().filter(|_| is_live) })
        }
    }
}

/// Like [`led`], but waits until every acknowledged call is applied locally.
pub async fn led_and_ready(node: &NodeContext, shard: ShardId) -> Result<Arc<Replica>, ErrorReply> {
    let replica = led(node, shard)?;
    replica.ready(Consistency::Linearizable).await?;
    Ok(replica)
}
