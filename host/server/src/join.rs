//! Runs one node per process: bootstraps a cluster, joins one, or restarts.
//!
//! Guarantees that a rejected start leaves the directory unchanged, and that an option that
//! conflicts with the existing node is rejected with an error showing both values.

use std::path::Path;
use std::time::Duration;

use aspen_client::{Client, Error, Options};
use aspen_core::ids::NodeId;
use aspen_core::limits::NODES_MAX;
use aspen_core::placement::PlacementError;
use aspen_net::{PeerAddr, Secret, Ticket};
use aspen_node::{Directory, Identity, ShardedRaftNode, Timing, secret_file};
use aspen_protocol::ClusterInfo;
use snafu::ensure;

use crate::discovery::random_cluster;
use crate::listen_config::{ListenConfig, RelayChoice};
use crate::member::{STARTUP_PROBE_TIMEOUT, removed, update_ticket, was_removed};
use crate::server::{
    BoundServer, MismatchSnafu, Server, ServerError, check_layout, same_shards, write_ticket,
};

/// Maximum time that a joining node waits for an unresponsive cluster.
const JOIN_LIMIT: Duration = Duration::from_secs(3600);

/// Bootstraps and serves a single-node cluster.
pub async fn init(
    dir: &Path,
    listen_config: ListenConfig,
    shards: u16,
    factor: u8,
) -> Result<Server, ServerError> {
    check_layout(shards, factor)?;
    let directory = Directory::open(dir)?;
    directory.ensure_unused()?;
    let bound = BoundServer::bind(directory, listen_config).await?;
    let bootstrapped = become_bootstrap_node(&bound, shards, factor);
    let server = serve(unless_failed(bound, bootstrapped).await?).await?;
    server.node().wait_until_ready().await;
    Ok(server)
}

/// Bootstraps a single-node cluster, loads its data with `fill`, and stops the node. The node
/// serves no clients during the load and can be restarted afterward only if `fill` succeeded. An
/// interrupted load restarts from scratch.
pub async fn init_filled<T, E: From<ServerError>>(
    dir: &Path,
    shards: u16,
    factor: u8,
    fill: impl AsyncFnOnce(&ShardedRaftNode) -> Result<T, E>,
) -> Result<T, E> {
    let server = init_restoring(dir, shards, factor).await?;
    let filled = fill(server.node()).await;
    server.stop().await;
    let filled = filled?;
    let finish = |directory: Directory| {
        directory.save(&Identity { is_restoring: false, ..directory.identity()? })
    };
    Directory::open_existing(dir).and_then(finish).map_err(ServerError::from)?;
    Ok(filled)
}

async fn init_restoring(dir: &Path, shards: u16, factor: u8) -> Result<Server, ServerError> {
    check_layout(shards, factor)?;
    let directory = Directory::open(dir)?;
    directory.clear_half_restored()?;
    directory.ensure_unused()?;
    let bound = BoundServer::bind(directory, ListenConfig::default()).await?.to_be_restored();
    let bootstrapped = become_bootstrap_node(&bound, shards, factor);
    let server = unless_failed(bound, bootstrapped).await?.start(Timing::default()).await?;
    let server = initialize(server).await?;
    server.node().wait_until_ready().await;
    Ok(server)
}

fn become_bootstrap_node(bound: &BoundServer, shards: u16, factor: u8) -> Result<(), ServerError> {
    let dir = bound.directory().path();
    let client = secret_file(&dir.join("client.key"))?;
    let mut identity = bound.identity(random_cluster(), NodeId::new(1), shards);
    identity.factor = factor;
    identity.peers.push(bound.address());
    identity.clients.push(client.public());
    bound.directory().create(&identity)?;
    let ticket = Ticket::new(identity.cluster, vec![bound.address()], Some(client))?;
    write_ticket(&dir.join("ticket"), &ticket.with_relay(identity.relay))
}

/// Returns the bound server if the preceding setup step succeeded. Otherwise closes its socket.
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

/// Joins the cluster in `ticket` as a new node, or restarts the directory's node if it is already a
/// member. Replicas are copied to the node later; see [`wait_for_replicas`]. A cluster at
/// its node limit admits only a node that names the one to be `replaced`.
pub async fn join(
    dir: &Path,
    mut listen_config: ListenConfig,
    ticket: &Ticket,
    options: Options,
    replaced: Option<NodeId>,
) -> Result<Server, ServerError> {
    let directory = Directory::open(dir)?;
    if directory.is_occupied() {
        let has = directory.identity()?.cluster;
        let wanted = ticket.cluster();
        let dir = dir.display();
        let reason = format!(
            "{dir} belongs to cluster {has:032x}, but the ticket is for cluster \
                {wanted:032x}"
        );
        ensure!(ticket.is_for(has), MismatchSnafu { reason });
        return resume(directory, listen_config).await;
    }
    directory.ensure_unused()?;
    if let (RelayChoice::Unchanged, Some(relay)) = (&listen_config.relay, ticket.relay()) {
        listen_config.relay = RelayChoice::Use(relay.clone());
    }
    let ticket = &ticket.clone().with_relay(listen_config.choose_relay(None));
    let client = Client::connect_with(ticket, options).await?;
    let enter = async {
        let bound = BoundServer::bind(directory, listen_config).await?;
        let admitted = become_member(&bound, &client, replaced).await;
        unless_failed(bound, admitted).await
    };
    let joined = enter.await;
    client.close().await;
    serve(joined?).await
}

async fn become_member(
    bound: &BoundServer,
    client: &Client,
    replaced: Option<NodeId>,
) -> Result<(), ServerError> {
    let members = client.admin().cluster().await?.placement.nodes.into_iter();
    let is_own =
        |address: &str| address.parse().is_ok_and(|it: PeerAddr| it.id == bound.address().id);
    let others = members.filter(|(id, it)| Some(*id) != replaced && !is_own(&it.address));
    ensure!(others.count() < NODES_MAX, MismatchSnafu { reason: PlacementError::Full.to_string() });
    // Do not store the secret used to join, because it would remain valid after the node is
    // removed.
    let secret = bound.directory().secret()?;
    let operator = Secret::generate();
    let added = client.admin().join_node(&bound.address(), &secret, operator.public()).await;
    if !added.as_ref().is_err_and(|error| error.reply().is_some()) {
        // From this point on, the cluster may have recorded the node's key, so a retry must use the
        // same key.
        bound.directory().keep();
    }
    let (node, clients) = added?;
    let is_in = |info: &ClusterInfo| info.placement.nodes.contains_key(&node);
    let info = client.admin().wait_for_placement(is_in).await?;
    // A replica that applies a log from its start must begin with the first layout.
    let shards = info.placement.layouts.first().map_or(info.shards, |it| it.router.shards());
    let mut identity = bound.identity(info.cluster, node, shards);
    let nodes = info.placement.nodes.values();
    let members = nodes.filter_map(|node| node.address.parse().ok());
    identity.peers = members.collect::<Vec<PeerAddr>>();
    (identity.clients, identity.operator) = (clients, Some(operator.public()));
    let others = identity.peers.iter().copied().filter(|peer| peer.id != bound.address().id);
    let nodes = [bound.address()].into_iter().chain(others);
    let nodes = nodes.take(aspen_net::limits::TICKET_NODES_MAX).collect();
    let own = Ticket::new(info.cluster, nodes, Some(operator))?.with_relay(identity.relay.clone());
    write_ticket(&bound.directory().path().join("ticket"), &own)?;
    bound.directory().create(&identity)?;
    Ok(())
}

/// Restarts the node in a directory. If given, `shards` must match the cluster's shard count.
pub async fn restart(
    dir: &Path,
    listen_config: ListenConfig,
    shards: Option<u16>,
) -> Result<Server, ServerError> {
    let directory = Directory::open(dir)?;
    same_shards(dir, directory.identity()?.shards, shards)?;
    resume(directory, listen_config).await
}

/// Restarts the node in a directory, unless it has been removed.
pub(crate) async fn resume(
    directory: Directory,
    listen_config: ListenConfig,
) -> Result<Server, ServerError> {
    let identity = directory.identity()?;
    let dir = directory.path().to_path_buf();
    let bound = BoundServer::bind(directory, listen_config).await?;
    let (server, is_removed) =
        tokio::join!(serve(bound), was_removed(&dir, &identity, STARTUP_PROBE_TIMEOUT));
    let server = server?;
    let map = server.node().map();
    let node = identity.node;
    if is_removed || map.placement.has_removed(node) {
        server.stop().await;
        return Err(removed(node));
    }
    // The ticket must be usable as soon as the node is ready, even if the node's address has
    // changed.
    update_ticket(&server);
    Ok(server)
}

async fn serve(bound: BoundServer) -> Result<Server, ServerError> {
    initialize(bound.serve(Timing::default()).await?).await
}

/// Initializes the cluster if this is one of its bootstrap nodes. Stops the node on failure.
async fn initialize(server: Server) -> Result<Server, ServerError> {
    let node = server.node().clone();
    let address = server.address();
    // This step is idempotent. Repeat it in case the first startup was interrupted before reaching
    // it.
    let identity = server.directory().identity();
    let is_listed = identity.is_ok_and(|identity| !identity.bootstrap_nodes.is_empty());
    if (node.id() == NodeId::new(1) || is_listed)
        && let Err(error) = node.initialize(&[(node.id(), address)]).await
    {
        server.stop().await;
        return Err(error.into());
    }
    Ok(server)
}

/// Waits until the node has its assigned replicas. They are copied in the background whether or not
/// this is called.
pub async fn wait_for_replicas(ticket: &Ticket, node: NodeId) -> Result<(), Error> {
    let options = Options::default().timeout(JOIN_LIMIT);
    let Ok(client) = Client::connect_with(ticket, options).await else { return Ok(()) };
    let arrived = client.admin().wait_for_placement(|info| info.placement.has_arrived(node)).await;
    client.close().await;
    arrived.map(|_| ())
}
