//! Finds the local replica for a request, or forwards the request to the shard's leader.
//!
//! Guarantees that a request is retried until it gets a response or times out, even if leadership
//! changes or replicas move. The leader is discovered from the local replica, the contacted nodes
//! and the placement map. Out of scope: the requests (`cross_shard`, `placement`, `reads`) and
//! their handlers (`node/peers.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::encoded_len;
use aspen_core::ids::{LayoutId, ShardId};
use aspen_net::limits::BULK_BYTES_MIN;
use aspen_protocol::{Consistency, ErrorReply};
use aspen_store::is_disk_full;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout};

use crate::limits::{
    BULK_WRITE_WAIT, LEADER_RETRY, REQUEST_ROUND_TRIPS, RESHARD_STEP_WAIT, WRITE_WAIT,
};
use crate::peer::{CatalogRequest, LeaderReply, LeaderRequest, parse_address};
use crate::replica::Replica;
use crate::replication::local_node::LocalNode;

/// Per-node timeout for a request to another shard. The next node is then tried, in case the
/// response was lost or the node is down.
const LEADER_ATTEMPT_WAIT: Duration = Duration::from_secs(2);

/// Sends a request to a shard's leader, retrying until it responds or the request times out. The
/// future is boxed because the leader's handler may call this function recursively.
pub fn send_to_leader(
    node: &LocalNode,
    shard: ShardId,
    request: LeaderRequest,
    limit: Duration,
) -> BoxFuture<'_, Option<LeaderReply>> {
    let layout = if shard == ShardId::SYSTEM { LayoutId::FIRST } else { node.router().layout() };
    send_routed(node, (shard, layout), request, limit)
}

/// Like [`send_to_leader`], for a request that was routed by a given layout.
pub fn send_routed(
    node: &LocalNode,
    (shard, layout): (ShardId, LayoutId),
    request: LeaderRequest,
    limit: Duration,
) -> BoxFuture<'_, Option<LeaderReply>> {
    let limit = node.timing().allow(limit, REQUEST_ROUND_TRIPS);
    Box::pin(send_until(node, (shard, layout), request, Instant::now() + limit))
}

async fn send_until(
    node: &LocalNode,
    (shard, layout): (ShardId, LayoutId),
    request: LeaderRequest,
    until: Instant,
) -> Option<LeaderReply> {
    let mut hint = None;
    let is_slow = match request {
        LeaderRequest::Reshard(..) => true,
        LeaderRequest::Catalog(request) => !matches!(request, CatalogRequest::Installed { .. }),
        _ => false,
    };
    let attempt_wait = if is_slow { RESHARD_STEP_WAIT } else { LEADER_ATTEMPT_WAIT };
    // The leader answers a large proposal once it commits or loses its quorum, and the connection
    // fails if the leader does. Giving up sooner would only queue another copy on a slow link.
    let is_write = matches!(request, LeaderRequest::Propose(_) | LeaderRequest::Reserve(_));
    let is_bulk = is_write
        && encoded_len(&request) >= BULK_BYTES_MIN
        && !is_injected(Bug::FixedPrepareDeadline);
    for attempt in 0.. {
        let address = hint.take().or_else(|| next_address(node, shard, attempt));
        let is_own = |address: &String| {
            parse_address(address).is_some_and(|it| it.id == node.opener().identity.address.id)
        };
        let reply = match address {
            // A backlogged shard keeps a write waiting, while its sender may hold locks elsewhere.
            Some(address) if is_own(&address) && is_write && !is_bulk => {
                let served = node.serve_leader(shard, layout, request.clone());
                timeout(until.saturating_duration_since(Instant::now()).max(WRITE_WAIT), served)
                    .await
                    .ok()
            }
            Some(address) if is_own(&address) => {
                Some(node.serve_leader(shard, layout, request.clone()).await)
            }
            Some(address) => {
                let wait = node.timing().allow(attempt_wait, REQUEST_ROUND_TRIPS);
                let left = until.saturating_duration_since(Instant::now()).min(wait);
                let peer = node.opener().net_of(shard, node.generation(shard)).peer(&address);
                peer.leader(layout, request.clone(), if is_bulk { BULK_WRITE_WAIT } else { left })
                    .await
            }
            None => None,
        };
        match reply {
            Some(LeaderReply::NotLeader(other)) => hint = other,
            Some(LeaderReply::Unavailable) | None => {}
            Some(reply) => return Some(reply),
        }
        let is_outdated = request.needs_layout() && node.router().layout() > layout;
        if Instant::now() >= until || node.is_stopping() || is_outdated {
            return None;
        }
        tokio::time::sleep(LEADER_RETRY).await;
    }
    None
}

/// Returns the address for this attempt. Alternates between the leader known to the local replica,
/// which may be stale, and a replica from the placement map. Without a local replica, cycles
/// through the replicas in the map.
fn next_address(node: &LocalNode, shard: ShardId, attempt: usize) -> Option<String> {
    let here = node.replica(shard);
    let leader = here.as_ref().and_then(|replica| replica.leader_address());
    match leader {
        Some((_, address)) if attempt.is_multiple_of(2) => Some(address),
        _ => {
            let replicas = node.map().replicas(shard);
            let attempt = attempt / (1 + usize::from(here.is_some()));
            Some(replicas.get(attempt % replicas.len().max(1))?.1.clone())
        }
    }
}

/// Returns the local replica of `shard`, if it is running and healthy.
///
/// Guarantees that a rejection names the replicas or leader to contact instead, if known.
pub fn local_replica(node: &LocalNode, shard: ShardId) -> Result<Arc<Replica>, ErrorReply> {
    let failed = |reason| Err(failure_of(node, reason));
    if let Some(replica) = node.replica(shard) {
        replica.reader.failed().map_or(Ok(replica), failed)
    } else if let Some(reason) = node.waiting(shard) {
        failed(reason)
    } else if !node.has_group(shard) {
        Err(ErrorReply::NotFound { what: format!("shard {shard}") })
    } else {
        let map = node.map();
        Err(ErrorReply::NotHere { epoch: map.epoch, replicas: map.replicas(shard) })
    }
}

/// Returns the replica of `shard`, if this node leads the shard and has checked its clock against
/// its peers.
pub fn local_leader(node: &LocalNode, shard: ShardId) -> Result<Arc<Replica>, ErrorReply> {
    let replica = local_replica(node, shard)?;
    // Raft stops with the log, which would otherwise be reported as a lost quorum.
    if let Some(reason) = node.opener().log.failed() {
        return Err(failure_of(node, reason));
    }
    if !node.knows_time(shard) {
        return Err(ErrorReply::NotLeader { leader: None });
    }
    if replica.leader() == Some(node.id()) {
        Ok(replica)
    } else {
        // Do not redirect clients to a dead or partitioned leader, which they would try to contact
        // and then name in errors.
        let is_live = replica.live_leader().is_some();
        Err(ErrorReply::NotLeader { leader: replica.leader_address().filter(|_| is_live) })
    }
}

/// Returns the error for a failure of this node's storage.
pub fn failure_of(node: &LocalNode, mut reason: String) -> ErrorReply {
    if is_disk_full(&reason) {
        reason = format!("the disk of {} is full: {reason}", node.id());
    }
    ErrorReply::Failed { reason }
}

/// Like [`local_leader`], but waits until every acknowledged call is applied locally.
pub async fn synced_leader(node: &LocalNode, shard: ShardId) -> Result<Arc<Replica>, ErrorReply> {
    let replica = local_leader(node, shard)?;
    replica.ready(Consistency::Linearizable).await?;
    Ok(replica)
}
