//! Reading and changing the access list, on any node.
//!
//! Guarantees that an acknowledged change is in effect: every node that serves clients enforces the
//! new list, and no request is running with revoked permissions.
//!
//! The initial list revokes nothing: every client that had full access becomes an administrator.
//! The first change to the list waits until all nodes know that the list exists. Until a node
//! learns of the list, it still admits the clients configured in its data directory.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aspen_core::access::{ACCESS_KEY, AccessChange, AccessError, AccessList, Grant, Policy};
use aspen_core::ids::{Caller, NodeId, ShardId, Timestamp};
use aspen_net::PeerId;
use aspen_protocol::ErrorReply;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::access::budgets::BUDGETS_KEY;
use crate::access::control::AccessControl;
use crate::access::list_cache::{is_settled, reload_list};
use crate::limits::{ACCESS_AGE_MAX, LEADER_RETRY, PEER_QUERY_WAIT, REQUEST_ROUND_TRIPS};
use crate::placement::reload_map;
use crate::replication::{LocalNode, system};

/// Margin added to [`ACCESS_AGE_MAX`] to allow for clock drift.
const ACCESS_AGE_MARGIN: Duration = Duration::from_secs(1);

/// Returns the access list. Non-administrators see only the entries that apply to them.
pub async fn list(
    node: &LocalNode,
    from: PeerId,
    grant: &Grant,
) -> Result<(u64, Box<AccessList>), ErrorReply> {
    let found = system::latest::<AccessList>(node, ACCESS_KEY).await?;
    let epoch = found.epoch;
    let mut list = found.value;
    if !grant.is_admin() {
        let own = list.find(Caller::new(*from.as_bytes())).cloned();
        list = own.map_or_else(AccessList::default, |own| list.only(&own));
    }
    Ok((epoch, Box::new(list)))
}

/// Returns the access policy.
pub async fn policy(node: &LocalNode) -> Result<Box<Policy>, ErrorReply> {
    let list = system::latest(node, ACCESS_KEY).await?.value;
    let budgets = system::latest(node, BUDGETS_KEY).await?.value;
    Ok(Box::new(Policy::new(list, budgets)))
}

/// Changes the access list and waits for the change to take effect.
pub async fn change(
    access: &AccessControl,
    from: PeerId,
    change: &AccessChange,
) -> Result<(u64, Vec<NodeId>), ErrorReply> {
    let node = &access.node;
    let by = Caller::new(*from.as_bytes());
    let now = Timestamp::new(node.clock().now_ms());
    if access.grants.epoch() == 0 {
        // A rejected change must not create the list.
        AccessList::bootstrap(initial_admins(node, from))
            .change(change, by, now)
            .map_err(refusal)?;
    }
    begin_list(access, from).await?;
    let is_wider = AtomicBool::new(false);
    let make = |list: &mut AccessList| {
        let before = list.clone();
        let is_changed = list.change(change, by, now).map_err(refusal)?;
        is_wider.store(is_changed && !before.is_narrowed_by(list), Ordering::Relaxed);
        Ok(is_changed)
    };
    let epoch = system::update(node, ACCESS_KEY, make).await?.epoch;
    reload_list(access).await;
    let limit = if is_wider.into_inner() {
        // It is harmless if some nodes learn of new permissions late.
        PEER_QUERY_WAIT
    } else {
        // If nothing changed, this may be a retry of a change whose response was lost.
        ACCESS_AGE_MAX + ACCESS_AGE_MARGIN
    };
    let unresponsive = wait_for_nodes(access, epoch, limit).await;
    Ok((epoch, unresponsive))
}

/// Ensures that the list exists and that all nodes know about it.
async fn begin_list(access: &AccessControl, from: PeerId) -> Result<(), ErrorReply> {
    let require_all_nodes = async |epoch| {
        let Some(unresponsive) = wait_for_nodes(access, epoch, PEER_QUERY_WAIT).await.pop() else {
            return Ok(());
        };
        let reason = format!(
            "enabling access control requires all nodes to be reachable, but {unresponsive} is not \
             responding; start, upgrade or remove that node"
        );
        Err(ErrorReply::Unavailable { reason })
    };
    let mut epoch = access.grants.epoch();
    if epoch == 0 {
        require_all_nodes(0).await?;
        let found = |list: &mut AccessList| {
            let is_new = *list == AccessList::default();
            if is_new {
                *list = AccessList::bootstrap(initial_admins(&access.node, from));
            }
            Ok(is_new)
        };
        epoch = system::update(&access.node, ACCESS_KEY, found).await?.epoch;
    }
    if epoch == 1 { require_all_nodes(1).await } else { Ok(()) }
}

/// Returns the keys that had full access before the list existed.
fn initial_admins(node: &LocalNode, from: PeerId) -> BTreeSet<Caller> {
    let asks = Some(from).filter(|from| !node.membership().is_trusted(*from));
    let keys = node.opener().identity.clients.iter().copied().chain(asks);
    keys.map(|key| Caller::new(*key.as_bytes())).collect()
}

/// Waits up to `limit` for every node to enforce the list from `epoch`. Returns the nodes that did
/// not confirm.
async fn wait_for_nodes(access: &AccessControl, epoch: u64, limit: Duration) -> Vec<NodeId> {
    let node = &access.node;
    let until = Instant::now() + node.timing().allow(limit, REQUEST_ROUND_TRIPS);
    // After this wait, the placement map is at least as recent as the access list, so it includes
    // every node that might still believe there is no list.
    while !is_settled(access, epoch).await {
        if Instant::now() >= until {
            return vec![node.id()];
        }
        sleep(LEADER_RETRY).await;
    }
    reload_map(node).await;
    let net = node.opener().net(ShardId::SYSTEM);
    let wait = |(id, address): (NodeId, String)| {
        let peer = net.peer(&address);
        async move {
            loop {
                let is_done = if id == node.id() {
                    is_settled(access, epoch).await
                } else {
                    peer.access(epoch).await.unwrap_or(false)
                };
                if is_done || Instant::now() >= until {
                    return (!is_done).then_some(id);
                }
                sleep(LEADER_RETRY).await;
            }
        }
    };
    let asked = join_all(node.map().replicas(ShardId::SYSTEM).into_iter().map(wait)).await;
    asked.into_iter().flatten().collect()
}

fn refusal(error: AccessError) -> ErrorReply {
    match error {
        AccessError::NoRole { .. } | AccessError::NoPrincipal { .. } => {
            ErrorReply::NotFound { what: error.to_string() }
        }
        error => ErrorReply::Invalid { reason: error.to_string() },
    }
}
