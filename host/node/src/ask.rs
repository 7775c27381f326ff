//! Sends requests to a shard's leader from any node.
//!
//! Guarantees that a request is retried until it gets a response or times out, even if leadership
//! changes or replicas move. The leader is discovered from the local replica, the contacted nodes
//! and the placement map. Out of scope: the requests (`cross_shard`, `placement`, `views`) and
//! their handlers (`peer_requests/leader.rs`).

use std::time::Duration;

use aspen_core::ids::ShardId;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::context::NodeContext;
use crate::limits::{ASK_AGAIN, ASK_ONE_WAIT};
use crate::peer::{LeaderReply, LeaderRequest, parse_address};

/// Sends a request to a shard's leader, retrying until it responds or the request times out. The
/// future is boxed because the leader's handler may call this function recursively.
pub fn ask(
    node: &NodeContext,
    shard: ShardId,
    request: LeaderRequest,
    limit: Duration,
) -> BoxFuture<'_, Option<LeaderReply>> {
    Box::pin(ask_until(node, shard, request, Instant::now() + limit))
}

async fn ask_until(
    node: &NodeContext,
    shard: ShardId,
    request: LeaderRequest,
    until: Instant,
) -> Option<LeaderReply> {
    let mut hint = None;
    for turn in 0.. {
        let address = hint.take().or_else(|| address_to_ask(node, shard, turn));
        let is_own = |address: &String| {
            parse_address(address).is_some_and(|it| it.id == node.opener().identity.address.id)
        };
        let reply = match address {
            Some(address) if is_own(&address) => {
                Some(node.serve_leader(shard, request.clone()).await)
            }
            Some(address) => {
                let left = until.saturating_duration_since(Instant::now()).min(ASK_ONE_WAIT);
                let peer = node.opener().net(shard).peer(&address);
                peer.leader(request.clone(), left).await
            }
            None => None,
        };
        match reply {
            Some(LeaderReply::NotLeader(other)) => hint = other,
            Some(LeaderReply::Unavailable) | None => {}
            Some(reply) => return Some(reply),
        }
        if Instant::now() >= until || node.is_stopping() {
            return None;
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
    None
}

/// Returns the address for this attempt. Alternates between the leader known to the local replica,
/// which may be stale, and a replica from the placement map. Without a local replica, cycles
/// through the replicas in the map.
fn address_to_ask(node: &NodeContext, shard: ShardId, turn: usize) -> Option<String> {
    let here = node.replica(shard);
    let leader = here.as_ref().and_then(|replica| replica.leader_address());
    match leader {
        Some((_, address)) if turn.is_multiple_of(2) => Some(address),
        _ => {
            let replicas = node.map().replicas(shard);
            let turn = turn / (1 + usize::from(here.is_some()));
            Some(replicas.get(turn % replicas.len().max(1))?.1.clone())
        }
    }
}
