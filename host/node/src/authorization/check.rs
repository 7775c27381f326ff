//! Determines the permissions that apply to a client request.
//!
//! Guarantees that data access is never authorized by a list that may be older than
//! [`ACCESS_AGE_MAX`], so a revocation takes effect within that time even on a partitioned node. In
//! a cluster without a list, a node serves clients once it has contacted the system group
//! (`mark.rs`). Requests about the node itself need no quorum, so that operators can diagnose
//! failures.

use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::protocol::{ErrorReply, Request};
use aspen_net::PeerId;
use tokio::time::{Instant, timeout};

use crate::authorization::copy::look_at_list;
use crate::authorization::mark;
use crate::context::{KnownClient, NodeContext};
use crate::limits::{ACCESS_AGE_MAX, ACCESS_TRY_WAIT};

/// Returns the client with this key, if it currently has permissions.
pub fn allowed(node: &NodeContext, from: PeerId) -> Result<Arc<KnownClient>, ErrorReply> {
    let client = node.access().grants().find(from).ok_or(ErrorReply::NoPermission)?;
    lasts(node, &client)?;
    Ok(client)
}

/// Fails if a client's permissions have expired.
pub fn lasts(node: &NodeContext, client: &KnownClient) -> Result<(), ErrorReply> {
    let now = Timestamp::new(node.clock().now_ms());
    if client.grant.is_over(now) { Err(ErrorReply::NoPermission) } else { Ok(()) }
}

/// Returns true for a request about the node itself.
pub fn is_about_node(request: &Request) -> bool {
    use Request::{Budgets, Cluster, Disk, Metrics, Status, Usage};
    matches!(request, Cluster | Status | Disk | Usage | Budgets | Metrics)
}

/// Refreshes the local copy of the access list if necessary. Fails if it may still be stale.
pub async fn is_current(node: &NodeContext) -> Result<(), ErrorReply> {
    if node.access().grants().are_known() || is_injected(Bug::OldPermissions) {
        return Ok(());
    }
    // Boxed so that this rare path does not enlarge every request's future.
    Box::pin(renew(node)).await
}

/// Refreshes the local copy if that can be done quickly. Operators need a node's status to diagnose
/// failures even when there is no quorum.
pub async fn try_to_renew(node: &NodeContext) {
    let _ = timeout(ACCESS_TRY_WAIT, is_current(node)).await;
}

async fn renew(node: &NodeContext) -> Result<(), ErrorReply> {
    let unknown = || {
        let reason = "the node cannot know who may do what: a majority of the nodes must run and \
            be in touch with it, see `aspen status`";
        ErrorReply::Unavailable { reason: reason.into() }
    };
    let (grants, begun) = (node.access().grants(), Instant::now());
    let mut failed = grants.renewing.lock().await;
    if grants.are_known() {
        return Ok(());
    }
    // Requests queued behind a failed attempt do not each wait for another timeout.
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
        let reason = "the access list on this node's disk cannot be read: see the node's log, and \
            restart the node";
        return Err(ErrorReply::Unavailable { reason: reason.into() });
    }
    grants.note_known(as_of);
    if grants.epoch() == 0 {
        // Without the file, the node just queries the system group again on its next start.
        let _ = mark::write(node).inspect_err(|error| tracing::warn!("{error}"));
    }
    Ok(())
}
