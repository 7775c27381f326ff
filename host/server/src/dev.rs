//! A cluster of several nodes in one process, for development and demonstration.
//!
//! ```text
//! DIR/ticket       how to connect; written when the cluster is made
//! DIR/client.key   the key that the ticket carries
//! DIR/node-N/      the nodes' directories, as `aspen node` uses them
//! ```

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use aspen_core::ids::NodeId;
use aspen_core::limits::{REPLICATION_FACTOR_DEFAULT, SHARDS_DEFAULT};
use aspen_net::{BoxFuture, PeerAddr, Ticket};
use aspen_node::{Directory, Timing, secret_file};
use snafu::ensure;

use crate::discovery::random_cluster;
use crate::server::{
    BoundServer, LayoutSnafu, MismatchSnafu, Server, ServerError, check_layout, same_shards,
    write_ticket,
};

/// Maximum number of nodes in a development cluster.
pub const DEV_NODES_MAX: u16 = 7;

/// A running development cluster.
pub struct DevCluster {
    servers: Vec<Server>,
    ticket: PathBuf,
}

impl DevCluster {
    /// Starts the cluster in `dir`, creating it if needed. If given, `nodes`, `shards` and `factor`
    /// must match the existing cluster.
    pub fn start(
        dir: &Path,
        nodes: Option<u16>,
        shards: Option<u16>,
        factor: Option<u8>,
        timing: Timing,
    ) -> BoxFuture<Result<DevCluster, ServerError>> {
        let dir = dir.to_path_buf();
        Box::pin(async move {
            let ticket = dir.join("ticket");
            let bound = if ticket.exists() {
                reopen(&dir, nodes, shards).await?
            } else {
                let factor = factor.unwrap_or(REPLICATION_FACTOR_DEFAULT);
                let nodes = nodes.unwrap_or(1);
                create(&dir, nodes, shards.unwrap_or(SHARDS_DEFAULT), factor).await?
            };
            let mut cluster = DevCluster { servers: vec![], ticket };
            // Stop any started nodes on failure, because a running node holds its port and files.
            match cluster.serve(bound, timing).await.and_then(|()| cluster.same_factor(factor)) {
                Ok(()) => Ok(cluster),
                Err(error) => {
                    cluster.stop().await;
                    Err(error)
                }
            }
        })
    }

    async fn serve(&mut self, bound: Vec<BoundServer>, timing: Timing) -> Result<(), ServerError> {
        let mut bound = bound.into_iter();
        while let Some(next) = bound.next() {
            match next.serve(timing).await {
                Ok(server) => self.servers.push(server),
                Err(error) => {
                    for rest in bound {
                        rest.close().await;
                    }
                    return Err(error);
                }
            }
        }
        let member = |server: &Server| (server.node().id(), server.address());
        let members: Vec<(NodeId, PeerAddr)> = self.servers.iter().map(member).collect();
        // This step is idempotent. Repeat it in case the first startup was interrupted before
        // reaching it.
        if let Some(first) = self.servers.first() {
            first.node().initialize(&members).await?;
        }
        for server in &self.servers {
            server.node().wait_until_ready().await;
        }
        Ok(())
    }

    /// Checks that `wanted`, if given, is the replication factor in the placement map.
    fn same_factor(&self, wanted: Option<u8>) -> Result<(), ServerError> {
        let maps = self.servers.iter().map(|server| server.node().map());
        let map = maps.filter(|map| map.epoch > 0).max_by_key(|map| map.epoch);
        let Some((has, wanted)) = map.map(|it| it.placement.factor).zip(wanted) else {
            return Ok(());
        };
        let reason = format!(
            "the cluster has {has} replicas, not {wanted}: start it without --replicas, then run \
             `aspen cluster replicas {wanted}`"
        );
        ensure!(has == wanted, MismatchSnafu { reason });
        Ok(())
    }

    /// Returns the path of the ticket file.
    pub fn ticket(&self) -> &Path {
        &self.ticket
    }

    /// Returns the nodes.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// Returns the nodes, to be stopped one by one.
    pub fn into_servers(self) -> Vec<Server> {
        self.servers
    }

    /// Stops all nodes gracefully, at the same time.
    pub async fn stop(self) {
        let mut stops = tokio::task::JoinSet::new();
        for server in self.servers {
            stops.spawn(server.stop());
        }
        while stops.join_next().await.is_some() {}
    }
}

fn directory(dir: &Path, node: usize) -> PathBuf {
    dir.join(format!("node-{node}"))
}

async fn create(
    dir: &Path,
    nodes: u16,
    shards: u16,
    factor: u8,
) -> Result<Vec<BoundServer>, ServerError> {
    check_layout(shards, factor)?;
    let count = format!("a development cluster must have 1 to {DEV_NODES_MAX} nodes, not {nodes}");
    ensure!((1..=DEV_NODES_MAX).contains(&nodes), LayoutSnafu { reason: count });
    let half = format!("{} is only partially initialized; delete it and try again", dir.display());
    let is_half = directory(dir, 1).join("node.json").exists();
    ensure!(!is_half, MismatchSnafu { reason: half });
    let bound = bind_all(dir, nodes.into()).await?;
    let client = secret_file(&dir.join("client.key"))?;
    let cluster = random_cluster();
    let peers = bound.iter().map(BoundServer::address);
    let peers: Vec<PeerAddr> = peers.collect();
    for (at, bound) in bound.iter().enumerate() {
        let node = NodeId::new(at as u64 + 1);
        let mut identity = bound.identity(cluster, node, shards);
        identity.factor = factor;
        identity.peers.clone_from(&peers);
        identity.clients.push(client.public());
        bound.directory().create(&identity)?;
    }
    let ticket = Ticket::new(cluster, peers, Some(client))?;
    write_ticket(&dir.join("ticket"), &ticket)?;
    Ok(bound)
}

async fn reopen(
    dir: &Path,
    nodes: Option<u16>,
    shards: Option<u16>,
) -> Result<Vec<BoundServer>, ServerError> {
    let has = (1..).take_while(|node| directory(dir, *node).exists()).count();
    if let Some(wanted) = nodes.filter(|wanted| usize::from(*wanted) != has) {
        let reason = format!("{} has {has} nodes, not {wanted}", dir.display());
        return MismatchSnafu { reason }.fail();
    }
    let made = Directory::open(directory(dir, 1))?.identity()?;
    same_shards(dir, made.shards, shards)?;
    bind_all(dir, has).await
}

async fn bind_all(dir: &Path, nodes: usize) -> Result<Vec<BoundServer>, ServerError> {
    let mut bound = vec![];
    for node in 1..=nodes {
        bound
            .push(BoundServer::open(&directory(dir, node), (Ipv4Addr::LOCALHOST, 0).into()).await?);
    }
    Ok(bound)
}
