//! `aspen node --join --replace`: replaces a failed or retiring node with a new one.
//!
//! The new node joins first, so no shard's replica count ever drops. The old node is then removed
//! as by `aspen cluster remove-node`. On later starts, the option has no effect.

use aspen_client::{Client, ErrorKind, NodeId, Options};
use aspen_net::Ticket;

use crate::commands::auth::full_list;
use crate::commands::cluster::removal_canceled;
use crate::failure::Failure;
use aspen_server::discovery::prepare_to_replace;
use aspen_server::server::{Server, ServerError};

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

/// Removes `node`, which `server` is replacing.
pub async fn replace_node(server: &Server, node: NodeId, ticket: &Ticket) {
    let own = server.node().id();
    if node == own || !prepare_to_replace(server.node(), node).await {
        return;
    }
    match Box::pin(remove(node, ticket)).await {
        Ok(()) => tracing::info!("node {node} is no longer a member; node {own} has replaced it"),
        Err(error) => tracing::error!(
            "node {node} is still a member: {error}; retry with `aspen cluster remove-node {}`",
            node.get()
        ),
    }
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
