//! Determines the permissions that apply to a client request.
//!
//! Guarantees that data access is never authorized by a list that may be older than
//! [`ACCESS_AGE_MAX`], so a revocation takes effect within that time even on a partitioned node. In
//! a cluster without a list, a node serves clients once it has contacted the system group
//! (`list_cache.rs`). Requests about the node itself need no quorum, so that operators can diagnose
//! failures.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::access::AccessList;
use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::Command;
use aspen_core::function::{Call, CallScope};
use aspen_core::ids::{Caller, CallerPrincipal, Name, ShardId, Timestamp};
use aspen_net::PeerId;
use aspen_protocol::{ErrorReply, Request};
use tokio::time::{Instant, timeout};

use crate::access::control::AccessControl;
use crate::access::grants::peer;
use crate::access::list_cache::{reload_list, write_marker};
use crate::access::usage::KnownClient;
use crate::limits::{ACCESS_AGE_MAX, REQUEST_ROUND_TRIPS};
use crate::replication::LocalNode;

/// How long a request about the node itself waits for the latest access list.
const ACCESS_TRY_WAIT: Duration = Duration::from_millis(500);

/// Returns the client with this key, if it currently has permissions.
pub fn allowed(access: &AccessControl, from: PeerId) -> Result<Arc<KnownClient>, ErrorReply> {
    let client = access.grants.find(from).ok_or(ErrorReply::NoPermission)?;
    check_not_expired(&access.node, &client)?;
    Ok(client)
}

/// Fails if a client's permissions have expired.
pub fn check_not_expired(node: &LocalNode, client: &KnownClient) -> Result<(), ErrorReply> {
    let now = Timestamp::new(node.clock().now_ms());
    if client.grant.is_over(now) { Err(ErrorReply::NoPermission) } else { Ok(()) }
}

/// Returns true for a request about the node itself.
pub fn is_about_node(request: &Request) -> bool {
    use Request::{Budgets, Cluster, Disk, Metrics, Status, Usage};
    matches!(request, Cluster | Status | Disk | Usage | Budgets | Metrics)
}

/// Refreshes the local copy of the access list if necessary. Fails if it may still be stale.
pub async fn ensure_current(access: &AccessControl) -> Result<(), ErrorReply> {
    if access.grants.are_known() || is_injected(Bug::OldPermissions) {
        return Ok(());
    }
    // The future is boxed so that this rare path does not enlarge every request's future.
    Box::pin(renew(access)).await
}

/// Refreshes the local copy if that can be done quickly. Operators need a node's status to diagnose
/// failures even when there is no quorum.
pub async fn try_refresh(access: &AccessControl) {
    let wait = access.node.timing().allow(ACCESS_TRY_WAIT, REQUEST_ROUND_TRIPS);
    let _ = timeout(wait, ensure_current(access)).await;
}

async fn renew(access: &AccessControl) -> Result<(), ErrorReply> {
    let unknown = || {
        let reason = "cannot verify permissions because this node cannot reach a quorum; check \
             `aspen status`";
        ErrorReply::Unavailable { reason: reason.into() }
    };
    let grants = &access.grants;
    let started = Instant::now();
    let mut failed = grants.renewing.lock().await;
    if grants.are_known() {
        return Ok(());
    }
    // Requests queued behind a failed attempt do not each wait for another timeout.
    if failed.is_some_and(|failed| failed >= started) {
        return Err(unknown());
    }
    let as_of = match access.node.replica(ShardId::SYSTEM) {
        Some(system) => system.up_to_date_at(ACCESS_AGE_MAX / 2).await.ok(),
        None => None,
    };
    let Some(as_of) = as_of else {
        *failed = Some(Instant::now());
        return Err(unknown());
    };
    if !reload_list(access).await {
        let reason =
            "cannot read the access list from disk; check the node's log and restart the node";
        return Err(ErrorReply::Unavailable { reason: reason.into() });
    }
    grants.mark_current(as_of);
    if grants.epoch() == 0 {
        // If the marker file cannot be written, the node queries the system group again on its next
        // start.
        let _ = write_marker(&access.node).inspect_err(|error| tracing::warn!("{error}"));
    }
    Ok(())
}

/// Sets the scope of the call in a request, if the request has one.
///
/// Guarantees that the scope of an alias is derived from this node's access list, regardless of
/// what the client sent. A timer's scope is recomputed for each run.
pub fn stamp(access: &AccessControl, principal: Option<&CallerPrincipal>, request: &mut Request) {
    let call: &mut Call = match request {
        Request::Write { command: Command::Call(call), .. }
        | Request::CrossShardCall { call, .. } => call,
        Request::Write { command: Command::SetTimer(timer), .. } => &mut timer.call,
        Request::Query(query)
        | Request::QueryHistorical { query, .. }
        | Request::Subscribe { query, .. } => &mut query.call,
        _ => return,
    };
    call.scope = scope_of(access, principal, call);
}

/// Returns a call's scope under the current access list.
pub fn scope_of(
    access: &AccessControl,
    principal: Option<&CallerPrincipal>,
    call: &Call,
) -> CallScope {
    let principal = principal.cloned().map(Box::new);
    let cross_shard = call.scope.cross_shard;
    match call.component.name() {
        Some(alias) => {
            let keys = access.grants.read(|list| list.key_scope(alias));
            CallScope { keys, principal, cross_shard, fuel_limit: None }
        }
        // Only an administrator or a node calls by hash. A job does so to run a migration function
        // with the key scope and the fuel limit of its alias.
        None => CallScope { principal, ..call.scope.clone() },
    }
}

/// The client on whose behalf a timer or a job runs, as the access list has it now.
pub enum Author {
    /// The client is not a principal, because it used a member's ticket or the cluster has no
    /// access list.
    Unrestricted,
    /// A revocation waits until this reference is dropped.
    Principal(Arc<KnownClient>),
    /// The principal has expired or been removed, or the member has left.
    Revoked,
}

/// Looks up the client with key `caller`, which had this principal when it made its request.
pub fn author(access: &AccessControl, principal: Option<&Name>, caller: Caller) -> Author {
    let Some(principal) = principal.cloned().or_else(|| initial_name(access, caller)) else {
        return match access.node.membership().operated_by(peer(caller)) {
            Some((_, false)) => Author::Revoked,
            Some((_, true)) | None => Author::Unrestricted,
        };
    };
    match access.grants.find_named(&principal) {
        Some(client) if check_not_expired(&access.node, &client).is_ok() => {
            Author::Principal(client)
        }
        _ => Author::Revoked,
    }
}

/// For a client that existed before the access list was created, returns the name that it was
/// assigned in the list.
fn initial_name(access: &AccessControl, key: Caller) -> Option<Name> {
    if access.grants.epoch() == 0 {
        return None;
    }
    let keys = access.node.opener().identity.clients.iter().map(|key| Caller::new(*key.as_bytes()));
    AccessList::bootstrap(keys.collect::<BTreeSet<_>>()).find(key).cloned()
}
