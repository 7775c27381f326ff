//! One node per process: it founds a cluster, joins one, or starts again.
//!
//! Promises that a start which is refused leaves the folder as it was, and that a choice which the folder's
//! node cannot follow is refused with both values.

use std::path::Path;
use std::time::Duration;

use aspen_client::{Client, Options, RequestError};
use aspen_core::ids::NodeId;
use aspen_core::protocol::ClusterInfo;
use aspen_net::{PeerAddr, Secret, Ticket};
use aspen_node::{Folder, Identity, ShardedRaftNode, Timing, secret_file};
use snafu::{ResultExt, ensure};

use crate::member::{keep_ticket, removed, was_removed};
use crate::reach::Reach;
use crate::server::{
    BoundServer, JoinSnafu, MismatchSnafu, Server, ServerError, check_factor, check_shards, found,
    same_shards, write_ticket,
};

/// The time for which the wait for a joining node bears a cluster that does not answer.
const JOIN_LIMIT: Duration = Duration::from_secs(3600);

/// Founds a cluster with this one node and serves it.
pub async fn init(
    dir: &Path,
    reach: Reach,
    shards: u16,
    factor: u8,
) -> Result<Server, ServerError> {
    check_shards(shards)?;
    check_factor(factor)?;
    let folder = Folder::open(dir)?;
    folder.must_be_free()?;
    let bound = BoundServer::bind(folder, reach).await?;
    let is_founded = become_founder(&bound, shards, factor);
    let server = serve(unless_failed(bound, is_founded).await?).await?;
    server.node().founded().await;
    Ok(server)
}

/// Founds a cluster with this one node, lets `fill` bring its data, and stops the node. The node serves nobody meanwhile, and
/// starts later only if `fill` has succeeded. A folder whose filling was interrupted begins anew.
pub async fn init_filled<T, E>(
    dir: &Path,
    shards: u16,
    factor: u8,
    fill: impl AsyncFnOnce(&ShardedRaftNode) -> Result<T, E>,
) -> Result<Result<T, E>, ServerError> {
    let server = init_restoring(dir, shards, factor).await?;
    let filled = fill(server.node()).await;
    server.stop().await;
    if filled.is_ok() {
        let folder = Folder::open_existing(dir)?;
        folder.save(&Identity { is_restoring: false, ..folder.identity()? })?;
    }
    Ok(filled)
}

async fn init_restoring(dir: &Path, shards: u16, factor: u8) -> Result<Server, ServerError> {
    check_shards(shards)?;
    check_factor(factor)?;
    let folder = Folder::open(dir)?;
    folder.clear_half_restored()?;
    folder.must_be_free()?;
    let bound = BoundServer::bind(folder, Reach::default()).await?.to_be_restored();
    let is_founded = become_founder(&bound, shards, factor);
    let server = unless_failed(bound, is_founded).await?.start(Timing::default()).await?;
    let (node, address) = (server.node().clone(), server.address());
    if let Err(error) = node.initialize(&[(node.id(), address)]).await {
        server.stop().await;
        return Err(error.into());
    }
    node.founded().await;
    Ok(server)
}

fn become_founder(bound: &BoundServer, shards: u16, factor: u8) -> Result<(), ServerError> {
    let dir = bound.folder().path();
    let client = secret_file(&dir.join("client.key"))?;
    let identity = found(bound, shards, factor, &client)?;
    let ticket = Ticket::new(identity.cluster, vec![bound.address()], Some(client))?;
    write_ticket(&dir.join("ticket"), &ticket)
}

/// Returns the bound server, or closes its socket if a step before the start has failed.
async fn unless_failed(
    bound: BoundServer,
    step: Result<(), ServerError>,
) -> Result<BoundServer, ServerError> {
    match step {
        Ok(()) => Ok(bound),
        Err(error) => {
            bound.close().await;
            Err(error)
        }
    }
}

/// Joins the cluster of `ticket` as a new node and serves it; starts the folder's node again if it is one of
/// that cluster. Its replicas come later: see [`wait_for_replicas`].
pub async fn join(dir: &Path, reach: Reach, ticket: &Ticket) -> Result<Server, ServerError> {
    join_within(dir, reach, ticket, Options::default()).await
}

/// Does as [`join`], with time limits of the caller.
pub async fn join_within(
    dir: &Path,
    reach: Reach,
    ticket: &Ticket,
    options: Options,
) -> Result<Server, ServerError> {
    let folder = Folder::open(dir)?;
    if folder.is_occupied() {
        let (has, wanted) = (folder.identity()?.cluster, ticket.cluster());
        let dir = dir.display();
        let reason =
            format!("{dir} has a node of cluster {has:032x}, the ticket is of {wanted:032x}");
        ensure!(has == wanted, MismatchSnafu { reason });
        return resume(folder, reach).await;
    }
    folder.must_be_free()?;
    let client = Client::connect_with(ticket, options).await?;
    let joined = enter(folder, reach, &client, ticket).await;
    client.close().await;
    serve(joined?).await
}

async fn enter(
    folder: Folder,
    reach: Reach,
    client: &Client,
    ticket: &Ticket,
) -> Result<BoundServer, ServerError> {
    let bound = BoundServer::bind(folder, reach).await?;
    let is_member = become_member(&bound, client, ticket).await;
    unless_failed(bound, is_member).await
}

async fn become_member(
    bound: &BoundServer,
    client: &Client,
    ticket: &Ticket,
) -> Result<(), ServerError> {
    // The secret that admits the node is not kept: it would outlast the node's removal.
    let (secret, operator) = (bound.folder().secret()?, Secret::generate());
    let added = client.join_node(&bound.address(), &secret, operator.public()).await;
    if !matches!(added, Err(RequestError::Refused { .. })) {
        // The cluster may know the key from now on: another attempt must have the same.
        bound.folder().keep();
    }
    let (node, clients) = added.context(JoinSnafu)?;
    let is_in = |info: &ClusterInfo| info.placement.nodes.contains_key(&node);
    let info = client.settle(is_in).await.context(JoinSnafu)?;
    let mut identity = bound.identity(info.cluster, node, info.shards);
    let nodes = info.placement.nodes.values();
    let members = nodes.filter_map(|node| node.address.parse().ok());
    identity.peers = members.collect::<Vec<PeerAddr>>();
    (identity.clients, identity.operator) = (clients, Some(operator.public()));
    let others = identity.peers.iter().copied().filter(|peer| peer.id != bound.address().id);
    let nodes = [bound.address()].into_iter().chain(others);
    let nodes = nodes.take(aspen_net::limits::TICKET_NODES_MAX).collect();
    let own = Ticket::new(ticket.cluster(), nodes, Some(operator))?;
    write_ticket(&bound.folder().path().join("ticket"), &own)?;
    bound.folder().create(&identity)?;
    Ok(())
}

/// Starts the node of a folder again. `shards`, if given, must be the number of its cluster.
pub async fn restart(dir: &Path, reach: Reach, shards: Option<u16>) -> Result<Server, ServerError> {
    let folder = Folder::open(dir)?;
    same_shards(dir, folder.identity()?.shards, shards)?;
    resume(folder, reach).await
}

/// Starts the node of a folder again, unless it was removed meanwhile.
async fn resume(folder: Folder, reach: Reach) -> Result<Server, ServerError> {
    let (identity, dir) = (folder.identity()?, folder.path().to_path_buf());
    let bound = BoundServer::bind(folder, reach).await?;
    let (server, is_removed) = tokio_real::join!(serve(bound), was_removed(&dir, &identity));
    let server = server?;
    let (map, node) = (server.node().map(), identity.node);
    if is_removed || map.placement.has_removed(node) {
        server.stop().await;
        return Err(removed(node));
    }
    // Others may use the ticket as soon as the node is ready, also if it has moved.
    keep_ticket(&server);
    Ok(server)
}

async fn serve(bound: BoundServer) -> Result<Server, ServerError> {
    let server = bound.serve(Timing::default()).await?;
    let (node, address) = (server.node().clone(), server.address());
    // The first start may have ended before this step; later starts find it done.
    if node.id() == NodeId::new(1)
        && let Err(error) = node.initialize(&[(node.id(), address)]).await
    {
        server.stop().await;
        return Err(error.into());
    }
    Ok(server)
}

/// Waits until the node has the replicas of its target. The replicas arrive without this wait too.
pub async fn wait_for_replicas(ticket: &Ticket, node: NodeId) -> Result<(), RequestError> {
    let options = Options { limit: JOIN_LIMIT, ..Options::default() };
    let Ok(client) = Client::connect_with(ticket, options).await else { return Ok(()) };
    let arrived = client.settle(|info| info.placement.has_arrived(node)).await;
    client.close().await;
    arrived.map(|_| ())
}
