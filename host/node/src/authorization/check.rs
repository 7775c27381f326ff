//! The permissions with which a client's request is served.
//!
//! Promises that no client reaches data by a list that may be older than [`ACCESS_AGE_MAX`]: so a permission that was taken
//! away is gone after that time on a node that hears of nothing. A cluster without a list is served by nodes that were in
//! touch with the system group once (`mark.rs`). What a node knows of itself needs no majority: an operator sees by
//! it what is wrong.

use std::sync::Arc;

use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::protocol::{ErrorReply, Request};
use aspen_net::PeerId;
use tokio::time::{Instant, timeout};

use crate::authorization::copy::look_at_list;
use crate::authorization::mark;
use crate::context::{KnownClient, NodeContext};
use crate::limits::{ACCESS_AGE_MAX, ACCESS_TRY_WAIT};

/// Returns the client with this key, if it has permissions now.
pub fn allowed(node: &NodeContext, from: PeerId) -> Result<Arc<KnownClient>, ErrorReply> {
    let client = node.access().grants().find(from).ok_or(ErrorReply::NoPermission)?;
    lasts(node, &client)?;
    Ok(client)
}

/// Fails if the time of a client's permissions is over.
pub fn lasts(node: &NodeContext, client: &KnownClient) -> Result<(), ErrorReply> {
    let now = Timestamp::new(node.clock().now_ms());
    if client.grant.is_over(now) { Err(ErrorReply::NoPermission) } else { Ok(()) }
}

/// Returns true for a question about the node itself.
pub fn is_about_node(request: &Request) -> bool {
    use Request::{Budgets, Cluster, Disk, Metrics, Status, Usage};
    matches!(request, Cluster | Status | Disk | Usage | Budgets | Metrics)
}

/// Fails unless this node's copy of the access list may be relied upon; renews the copy if need be.
pub async fn is_current(node: &NodeContext) -> Result<(), ErrorReply> {
    if node.access().grants().are_known() || is_planted(Defect::OldPermissions) {
        return Ok(());
    }
    // Rarely needed: the future of every request would have the room for it.
    Box::pin(renew(node)).await
}

/// Renews this node's copy if that can be done soon: what a node knows of itself shows an operator what is wrong, also
/// while no majority runs.
pub async fn try_to_renew(node: &NodeContext) {
    let _ = timeout(ACCESS_TRY_WAIT, is_current(node)).await;
}

async fn renew(node: &NodeContext) -> Result<(), ErrorReply> {
    let unknown = || {
        let reason = "the node cannot know who may do what: a majority of the nodes must run and be in touch with it, \
                      see `aspen status`";
        ErrorReply::Unavailable { reason: reason.into() }
    };
    let (grants, begun) = (node.access().grants(), Instant::now());
    let mut failed = grants.renewing.lock().await;
    if grants.are_known() {
        return Ok(());
    }
    // Those that waited meanwhile do not wait as long again, one after the other.
    if failed.is_some_and(|failed| failed >= begun) {
        return Err(unknown());
    }
    let as_of = match node.replica(ShardId::SYSTEM) {
        Some(system) => system.up_to_date_at(ACCESS_AGE_MAX / 2).await.ok(),
        None => None,
    };
    let Some(as_of) = as_of else {
        *failed = Some(Instant::now());
        return Err(unknown());
    };
    if !look_at_list(node) {
        let reason = "the access list on this node's disk cannot be read: see the node's log, and restart the node";
        return Err(ErrorReply::Unavailable { reason: reason.into() });
    }
    grants.note_known(as_of);
    if grants.epoch() == 0 {
        // Without the file the next start has to ask, as this one had.
        let _ = mark::write(node).inspect_err(|error| tracing::warn!("{error}"));
    }
    Ok(())
}
