//! The duties of a running node about its place in the cluster, besides serving.
//!
//! ```text
//! the map has another address     does another process answer there? Then this folder is a copy. Else
//!                                 this node has moved, and tells the others
//! no leader of the system group   was this node removed? The members say
//! the map lacks this node         a node that hears so from the leader says it, and waits to be stopped.
//!                                 One that no leader knows any more ends
//! the members change              the ticket in the folder names them all
//! ```
//!
//! Promises that a node which must not run ends with the reason and the remedy. Leaves out the changes of
//! the map (`aspen-node`).

use std::path::Path;
use std::time::Duration;

use aspen_client::{Client, ConnectError, Options, RequestError};
use aspen_core::ids::NodeId;
use aspen_net::limits::TICKET_NODES_MAX;
use aspen_net::{PeerAddr, Ticket};
use aspen_node::{Identity, removal_notice};
use tokio_real::time::timeout;

use crate::server::{MismatchSnafu, Server, ServerError, must_be_alone, write_ticket};

/// The interval at which a node looks if it is in touch with its cluster.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The time that the members may take to say if a node was removed. A cluster that starts as a whole has
/// none that answers: each node waits so long.
const ASK_WAIT: Duration = Duration::from_secs(1);

/// Follows the cluster until the node must not run any more, and returns the reason. `hints` are addresses
/// of members that may be newer than those that the node knows.
pub async fn follow(server: &Server, hints: &[PeerAddr]) -> ServerError {
    let (node, own, dir) = (server.node(), server.address(), server.folder().path());
    let (mut silent, mut was_led, mut is_removed) = (server.silent(), false, false);
    loop {
        let map = node.map();
        was_led |= node.is_led();
        if is_removed || map.placement.has_removed(node.id()) {
            // The log of a removed node may end with its removal, which the node applies after its start.
            if !was_led {
                return removed(node.id());
            }
            let id = node.id();
            eprintln!("node {id} is no longer a member of its cluster; it can be stopped");
            std::future::pending::<()>().await;
        }
        keep_ticket(server);
        let address = own.to_string();
        // A node that has no map yet, or one from before it joined, must be found too: the map comes to it.
        if map.placement.address(node.id()) != Some(address.as_str()) {
            silent = match must_be_alone(node, own, silent.unwrap_or(own), silent).await {
                Ok(silent) => silent,
                Err(copy) => return copy,
            };
            node.tell_address(hints).await;
        }
        // If nothing changes, it looks again all the same.
        let _ = timeout(LOOK_EVERY, node.map_after(map.epoch)).await;
        let identity = server.folder().identity().ok().filter(|_| !node.is_led());
        is_removed = match identity {
            Some(identity) => was_removed(dir, &identity).await,
            None => false,
        };
    }
}

/// Returns the refusal of a node that was removed.
pub fn removed(node: NodeId) -> ServerError {
    let reason = format!("node {node} was removed from its cluster: join with an empty folder");
    MismatchSnafu { reason }.build()
}

/// Asks the members if the node of this folder was removed. Returns false if no member answers.
pub async fn was_removed(dir: &Path, identity: &Identity) -> bool {
    let Some(ticket) = ticket_of(dir) else { return false };
    let others = ticket.nodes().iter().chain(&identity.peers);
    let others = others.filter(|node| node.id != identity.address.id);
    let mut others: Vec<PeerAddr> = others.copied().collect();
    others.sort();
    others.dedup();
    others.truncate(TICKET_NODES_MAX);
    let asked = Ticket::new(identity.cluster, others, ticket.secret().cloned());
    let Ok(asked) = asked else { return false };
    let options = Options { limit: ASK_WAIT, attempt: ASK_WAIT };
    let client = match Client::connect_with(&asked, options).await {
        Ok(client) => client,
        Err(ConnectError::Request { source: RequestError::Denied { reason } }) => {
            return reason.contains(&removal_notice(identity.node));
        }
        Err(_) => return false,
    };
    let info = client.cluster().await;
    client.close().await;
    info.is_ok_and(|info| info.placement.has_removed(identity.node))
}

fn ticket_of(dir: &Path) -> Option<Ticket> {
    std::fs::read_to_string(dir.join("ticket")).ok()?.trim().parse().ok()
}

/// Lets the ticket in the folder name the members, this node first. A ticket that was taken away stays away.
pub fn keep_ticket(server: &Server) {
    let (own, dir, map) = (server.address(), server.folder().path(), server.node().map());
    let Some(ticket) = ticket_of(dir) else { return };
    let members = map.placement.nodes.values();
    let members: Vec<PeerAddr> = members.filter_map(|node| node.address.parse().ok()).collect();
    let members = if members.is_empty() { ticket.nodes() } else { &members };
    let others = members.iter().copied().filter(|member| member.id != own.id);
    let nodes: Vec<PeerAddr> = [own].into_iter().chain(others).take(TICKET_NODES_MAX).collect();
    if ticket.nodes() == nodes {
        return;
    }
    let kept = Ticket::new(ticket.cluster(), nodes, ticket.secret().cloned());
    if let Err(error) =
        kept.map_err(ServerError::from).and_then(|it| write_ticket(&dir.join("ticket"), &it))
    {
        tracing::warn!("the ticket is not up to date: {error}");
    }
}
