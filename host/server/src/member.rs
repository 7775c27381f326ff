//! Cluster membership maintenance for a running node.
//!
//! ```text
//! the map has another address   if another process responds there, this directory is a copy;
//!                               otherwise this node has moved and notifies the others
//! no system group leader        ask the members whether this node was removed
//! this node is not in the map   if the leader says so, report it and wait to be stopped;
//!                               if no leader knows this node anymore, exit
//! the membership changes        update the directory's ticket to list all members
//! ```
//!
//! Guarantees that when a node is no longer allowed to run, it exits with a message giving the
//! reason and a remedy. Out of scope: changes to the placement map (`aspen-node`).

use std::path::Path;
use std::time::Duration;

use aspen_client::{Client, ErrorKind, Options};
use aspen_core::ids::NodeId;
use aspen_net::limits::TICKET_NODES_MAX;
use aspen_net::{PeerAddr, Ticket};
use aspen_node::{Identity, removal_notice};
use tokio::time::timeout;

use crate::server::{MismatchSnafu, Server, ServerError, ensure_no_duplicate, write_ticket};

/// How often a node checks that it is still in contact with the cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Timeout for asking the members whether this node was removed. When the entire cluster starts
/// together, no member responds and every node waits this long.
pub(crate) const STARTUP_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for the same question from a running node. It allows for a handshake with distant
/// members, whose round-trip time a removed node cannot measure.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Tracks membership until the node must stop, and returns the reason. `hints` are member addresses
/// that may be newer than those the node knows.
pub async fn follow(server: &Server, hints: &[PeerAddr]) -> ServerError {
    let node = server.node();
    let own = server.address();
    let dir = server.directory().path();
    let mut unresponsive = server.unresponsive();
    let mut was_led = false;
    let mut is_removed = false;
    loop {
        let map = node.map();
        was_led |= node.is_led();
        if is_removed || map.placement.has_removed(node.id()) {
            // A removed node may learn of its removal only after startup, when it applies the last
            // entries in its log.
            if !was_led {
                return removed(node.id());
            }
            let id = node.id();
            tracing::warn!("node {id} is no longer a member of its cluster; it can be stopped");
            std::future::pending::<()>().await;
        }
        update_ticket(server);
        let address = own.to_string();
        // Also announce the address if the local placement map is missing or predates this node's
        // join, because the node must be reachable to receive a newer map.
        if map.placement.address(node.id()) != Some(address.as_str()) {
            unresponsive =
                match ensure_no_duplicate(node, own, unresponsive.unwrap_or(own), unresponsive)
                    .await
                {
                    Ok(unresponsive) => unresponsive,
                    Err(copy) => return copy,
                };
            node.announce_address(hints).await;
        }
        // Check again periodically even if nothing changes.
        let _ = timeout(POLL_INTERVAL, node.map_after(map.epoch)).await;
        let identity = server.directory().identity().ok().filter(|_| !node.is_led());
        is_removed = match identity {
            Some(identity) => was_removed(dir, &identity, PROBE_TIMEOUT).await,
            None => false,
        };
    }
}

/// Returns the error for a removed node.
pub fn removed(node: NodeId) -> ServerError {
    let reason = format!("node {node} was removed from its cluster: join with an empty directory");
    MismatchSnafu { reason }.build()
}

/// Asks the members whether the node that owns this directory has been removed. Returns false if no
/// member responds.
pub async fn was_removed(dir: &Path, identity: &Identity, limit: Duration) -> bool {
    let Some(ticket) = ticket_of(dir) else { return false };
    let others = ticket.nodes().iter().chain(&identity.peers);
    let others = others.filter(|node| node.id != identity.address.id);
    let mut others: Vec<PeerAddr> = others.copied().collect();
    others.sort();
    others.dedup();
    others.truncate(TICKET_NODES_MAX);
    let asked = Ticket::new(identity.cluster, others, ticket.secret().cloned());
    let Ok(asked) = asked else { return false };
    let asked = asked.with_relay(identity.relay.clone());
    let options = Options::default().timeout(limit).attempt_timeout(limit);
    let client = match Client::connect_with(&asked, options).await {
        Ok(client) => client,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return error.to_string().contains(&removal_notice(identity.node));
        }
        Err(_) => return false,
    };
    let info = client.admin().cluster().await;
    client.close().await;
    info.is_ok_and(|info| info.placement.has_removed(identity.node))
}

fn ticket_of(dir: &Path) -> Option<Ticket> {
    std::fs::read_to_string(dir.join("ticket")).ok()?.trim().parse().ok()
}

/// Updates the directory's ticket to list the cluster's members, starting with this node. A deleted
/// ticket is not recreated.
pub fn update_ticket(server: &Server) {
    let own = server.address();
    let dir = server.directory().path();
    let map = server.node().map();
    let Some(ticket) = ticket_of(dir) else { return };
    let members = map.placement.nodes.values();
    let members: Vec<PeerAddr> = members.filter_map(|node| node.address.parse().ok()).collect();
    let members = if members.is_empty() { ticket.nodes() } else { &members };
    let others = members.iter().copied().filter(|member| member.id != own.id);
    let nodes: Vec<PeerAddr> = [own].into_iter().chain(others).take(TICKET_NODES_MAX).collect();
    if ticket.nodes() == nodes && ticket.relay() == server.relay() {
        return;
    }
    let kept = Ticket::new(ticket.cluster(), nodes, ticket.secret().cloned());
    let kept = kept.map(|ticket| ticket.with_relay(server.relay().cloned()));
    if let Err(error) =
        kept.map_err(ServerError::from).and_then(|it| write_ticket(&dir.join("ticket"), &it))
    {
        tracing::warn!("cannot update the ticket: {error}");
    }
}
