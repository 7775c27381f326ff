//! Starts a node that is given only its name, its peers' names and their secret.
//!
//! Guarantees that a node reports its key only once the key is durable, and reports itself as empty
//! only while it has locked a directory without a node. Out of scope: the protocol
//! (`discovery.rs`), and joining itself (`join.rs`).

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Client, ErrorKind, Options};
use aspen_core::ids::NodeId;
use aspen_net::{Address, IrohConfig, IrohTransport, PeerAddr, Ticket};
use aspen_node::{Directory, NodeOptions};
use tokio::time::sleep;

use crate::discovery::{
    BootstrapRecord, ClusterSecret, Deployment, DiscoveryEndpoint, Found, Layout, discovery_port,
    former_node, search,
};
use crate::join::{join, resume};
use crate::listen_config::ListenConfig;
use crate::server::{MismatchSnafu, Server, ServerError, check_layout, write_ticket};

/// The pause after a failed attempt to join.
const JOIN_PAUSE: Duration = Duration::from_secs(1);

/// What the operator can do if the cluster has no quorum to admit a node.
const QUORUM_REMEDY: &str = "a majority of the members must be running with their data. Start \
    them; if their disks are lost, stop all nodes and recover with `aspen backup from-node` or \
    `aspen backup restore`";

/// The discovery socket of a node, which stays open while the node waits, runs and restarts.
pub struct DeclaredNode {
    deployment: Deployment,
    layout: Layout,
    listen_config: ListenConfig,
    endpoint: Arc<DiscoveryEndpoint>,
    socket: Arc<IrohTransport>,
}

impl DeclaredNode {
    /// Binds the discovery socket. `layout` applies only if this node bootstraps a cluster.
    ///
    /// # Errors
    /// Fails if the layout or the port is invalid, or if the port is in use.
    pub async fn bind(
        deployment: Deployment,
        layout: Layout,
        mut listen_config: ListenConfig,
    ) -> Result<DeclaredNode, ServerError> {
        check_layout(layout.shards, layout.factor)?;
        let name = deployment.name();
        let listen = listen_config.listen.unwrap_or_else(|| default_listen(name));
        listen_config.listen = Some(listen);
        listen_config.advertise = Some(name);
        listen_config.options.admin_key = Some(deployment.secret().admin_key().public());

        let bind = SocketAddr::new(listen.ip(), discovery_port(listen.port())?);
        let secret = deployment.secret().discovery_key(name);
        let socket = IrohTransport::bind(IrohConfig { secret, bind }).await?;
        let endpoint = DiscoveryEndpoint::new(deployment.secret());
        socket.serve(endpoint.clone());
        Ok(DeclaredNode { deployment, layout, listen_config, endpoint, socket })
    }

    pub fn endpoint(&self) -> &DiscoveryEndpoint {
        &self.endpoint
    }

    /// Returns the options with which the node must be restarted.
    pub fn options(&self) -> NodeOptions {
        self.listen_config.options
    }

    /// Starts the node in `dir`. If there is none, first waits until the peers can form a cluster
    /// or admit a node. `options` has the timeouts of one attempt to join.
    ///
    /// # Errors
    /// Fails if the directory or a socket cannot be used, or if the node was removed.
    pub async fn start(&self, dir: &Path, options: Options) -> Result<Server, ServerError> {
        let mut has_tried_to_join = false;
        loop {
            let directory = Directory::open(dir)?;
            if directory.is_occupied() {
                self.endpoint.set_member(&directory.identity()?);
                return resume(directory, self.listen_config.clone()).await;
            }

            directory.ensure_unused()?;
            let own = PeerAddr { id: directory.secret()?.public(), addr: self.deployment.name() };
            // The peers may record the key as soon as they see it.
            directory.keep();
            if let Found::Bootstrap(record, node) = self.search(own).await? {
                self.create(&directory, &record, node, own)?;
                continue;
            }

            drop(directory);
            if !has_tried_to_join {
                // Without a quorum, an attempt takes long to fail.
                let reason = "joining the existing cluster, which needs a quorum of its members";
                self.endpoint.set_reason(reason.into());
                has_tried_to_join = true;
            }
            let reason = match Box::pin(self.join(dir, own, options)).await {
                Ok(server) => {
                    self.endpoint.set_member(&server.directory().identity()?);
                    return Ok(server);
                }
                Err(ServerError::Join { source }) if is_unavailable(source.kind()) => {
                    format!("{QUORUM_REMEDY} ({source})")
                }
                Err(ServerError::Join { source }) => source.to_string(),
                Err(ServerError::Mismatch { reason }) => reason,
                Err(error) => return Err(error),
            };
            self.endpoint.set_reason(format!("waiting to join the existing cluster: {reason}"));
            sleep(JOIN_PAUSE).await;
        }
    }

    /// Closes the discovery socket.
    pub async fn close(self) {
        self.socket.close().await;
    }

    async fn search(&self, own: PeerAddr) -> Result<Found, ServerError> {
        let listen = self.listen_config.listen.unwrap_or_else(|| default_listen(own.addr));
        let socket = probe_socket(self.deployment.secret(), listen.ip()).await?;
        let found = search(&self.deployment, own.id, self.layout, &self.endpoint, &*socket).await;
        socket.close().await;
        Ok(found)
    }

    /// Makes the directory that of a bootstrap node.
    fn create(
        &self,
        directory: &Directory,
        record: &BootstrapRecord,
        node: NodeId,
        own: PeerAddr,
    ) -> Result<(), ServerError> {
        let secret = self.deployment.secret();
        let ticket = Ticket::new(record.cluster, record.nodes.clone(), Some(secret.root_key()))?;
        write_ticket(&directory.path().join("ticket"), &ticket)?;

        let mut identity = record.identity(node, own, secret);
        identity.listen = self.listen_config.listen;
        directory.create(&identity)?;
        tracing::info!("bootstrapping cluster {:032x} as node {node}", record.cluster);
        Ok(())
    }

    async fn join(
        &self,
        dir: &Path,
        own: PeerAddr,
        options: Options,
    ) -> Result<Server, ServerError> {
        let ticket = self.deployment.ticket();
        let client = Client::connect_with(ticket, options).await?;
        let replaced = former_node(&client, own).await;
        client.close().await;

        let replaced = replaced.or_else(|reason| MismatchSnafu { reason }.fail())?;
        join(dir, self.listen_config.clone(), ticket, options, replaced).await
    }
}

/// Returns the address on which the node `name` listens without `--listen`.
pub fn default_listen(name: Address) -> SocketAddr {
    name.socket().unwrap_or((Ipv4Addr::UNSPECIFIED, name.port()).into())
}

/// Binds a socket on `ip` from which probes can be sent.
///
/// # Errors
/// Fails if no socket can be bound.
pub async fn probe_socket(
    secret: &ClusterSecret,
    ip: IpAddr,
) -> Result<Arc<IrohTransport>, ServerError> {
    let bind = SocketAddr::new(ip, 0);
    // A node's connections time out sooner than a client's, so a restarted peer is found sooner.
    Ok(IrohTransport::bind(IrohConfig { secret: secret.admin_key(), bind }).await?)
}

fn is_unavailable(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Unavailable | ErrorKind::OutcomeUnknown)
}
