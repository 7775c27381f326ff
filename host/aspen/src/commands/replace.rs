//! `aspen node --join --replace`: replaces a failed or retiring node with a new one.
//!
//! The new node joins first, so no shard's replica count ever drops. The old node is then removed
//! as by `aspen cluster remove-node`. On later starts, the option has no effect.

use std::time::Duration;

use aspen_client::{Client, NodeId, Options, RequestError};
use aspen_core::protocol::ErrorReply;
use aspen_net::Ticket;
use tokio_real::time::sleep;

use crate::commands::serving::refused;
use crate::failure::Failure;
use crate::server::{Server, ServerError};

/// How often the new node checks whether the cluster can reach it.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Fails before joining if the ticket's cluster has no such node.
pub async fn must_be_member(
    ticket: &Ticket,
    node: NodeId,
    options: Options,
) -> Result<(), Failure> {
    let client = Client::connect_with(ticket, options).await;
    let client = client.map_err(|error| refused(ServerError::from(error)))?;
    let info = client.cluster().await;
    client.close().await;
    let placement = info?.placement;
    match placement.nodes.contains_key(&node) {
        true => Ok(()),
        false => {
            Err(Failure::NotFound { message: format!("the cluster has no node {node} to replace") })
        }
    }
}

/// Removes the node `replaced`, which `server` is replacing. Never returns.
pub async fn take_place(server: &Server, replaced: Option<NodeId>, ticket: Option<&Ticket>) {
    let own = server.node().id();
    if let (Some(node), Some(ticket)) = (replaced.filter(|node| *node != own), ticket) {
        // Replicas are only placed on nodes that the leader can reach.
        while !server.node().is_led() {
            sleep(LOOK_EVERY).await;
        }
        match remove(node, ticket).await {
            Ok(true) => eprintln!("node {node} is no longer a member; node {own} has its place"),
            Ok(false) => {}
            Err(error) => eprintln!(
                "aspen: node {node} is still a member: {error}; `aspen cluster remove-node {}` \
                 tries again",
                node.get()
            ),
        }
    }
    std::future::pending().await
}

/// Returns false if the node was removed before.
async fn remove(node: NodeId, ticket: &Ticket) -> Result<bool, Box<dyn std::error::Error>> {
    let client = Client::connect_with(ticket, Options::default()).await?;
    let is_member = client.cluster().await?.placement.nodes.contains_key(&node);
    if is_member {
        match client.remove_node(node).await {
            // An earlier run has already removed it.
            Err(RequestError::Refused { refused: ErrorReply::NotFound { .. } }) => {}
            removed => removed?,
        }
        match client.settle(|info| !info.placement.nodes.contains_key(&node)).await {
            // The ticket was that of the replaced node.
            Err(error) if error.to_string().contains(&aspen_node::removal_notice(node)) => {}
            settled => drop(settled?),
        }
    }
    client.close().await;
    Ok(is_member)
}
