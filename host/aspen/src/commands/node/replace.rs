//! `aspen node --join --replace`: replaces a failed or retiring node with a new one.
//!
//! The new node joins first, so no shard's replica count ever drops. The old node is then removed
//! as by `aspen cluster remove-node`. On later starts, the option has no effect.

use std::time::Duration;

use aspen_client::{Client, ErrorKind, NodeId, Options};
use aspen_net::Ticket;
use tokio_real::time::sleep;

use crate::commands::auth::full_list;
use crate::commands::cluster::removal_canceled;
use crate::failure::Failure;
use aspen_server::server::{Server, ServerError};

/// How often the new node checks whether the cluster can reach it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fails before joining if the ticket's cluster has no such node, or the ticket may not remove it.
pub async fn ensure_member(ticket: &Ticket, node: NodeId, options: Options) -> Result<(), Failure> {
    let client = Client::connect_with(ticket, options).await.map_err(ServerError::from)?;
    let info = client.admin().cluster().await;
    let access = full_list(&client).await;
    client.close().await;
    let placement = info?.placement;
    access?;
    if placement.nodes.contains_key(&node) {
        Ok(())
    } else {
        Err(Failure::not_found(format!("the cluster has no node {node} to replace")))
    }
}

/// Removes the node `replaced`, which `server` is replacing. Never returns.
pub async fn replace_node(server: &Server, replaced: Option<NodeId>, ticket: Option<&Ticket>) {
    let own = server.node().id();
    if let (Some(node), Some(ticket)) = (replaced.filter(|node| *node != own), ticket) {
        // Replicas are only placed on nodes that the leader can reach.
        while !server.node().is_led() || !server.node().map().placement.nodes.contains_key(&own) {
            sleep(POLL_INTERVAL).await;
        }
        let map = server.node().map();
        if let (None, Some(zone)) = (map.placement.zone(own), map.placement.zone(node)) {
            server.node().announce_zone(zone).await;
        }
        // Unlike another member's map, this one cannot predate the replaced node.
        if !map.placement.nodes.contains_key(&node) {
            return std::future::pending().await;
        }
        match remove(node, ticket).await {
            Ok(()) => {
                tracing::info!("node {node} is no longer a member; node {own} has replaced it")
            }
            Err(error) => tracing::error!(
                "node {node} is still a member: {error}; retry with `aspen cluster \
                 remove-node {}`",
                node.get()
            ),
        }
    }
    std::future::pending().await
}

/// Removes a node, and waits until it has left the cluster.
async fn remove(node: NodeId, ticket: &Ticket) -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect_with(ticket, Options::default()).await?;
    match client.admin().remove_node(node).await {
        // An earlier run has already removed the node.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            client.close().await;
            return Ok(());
        }
        removed => removed?,
    }
    let ended = client.admin().wait_for_placement(|info| !info.placement.is_leaving(node)).await;
    client.close().await;
    match ended {
        Ok(info) if info.placement.has_removed(node) => Ok(()),
        Ok(_) => Err(removal_canceled(node).into()),
        // The ticket belonged to the replaced node.
        Err(error) if error.to_string().contains(&aspen_node::removal_notice(node)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
