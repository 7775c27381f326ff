//! A networked node: combines the data directory, iroh, storage, functions and the node itself.
//!
//! Guarantees that a ready server responds to requests, that stopping it leaves nothing running,
//! and that an interrupted server can restart from its directory. Out of scope: maintaining cluster
//! membership at run time (`member.rs`).

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use aspen_core::ids::NodeId;
use aspen_core::limits::REPLICATION_FACTORS;
use aspen_core::placement::ShardRouter;
use aspen_functions::{CodeCache, CompileCheck};
use aspen_net::{
    BoxFuture, CongestionControl, IrohConfig, IrohTransport, NetError, PeerAddr, Relay, Secret,
    Ticket, Transport,
};
use aspen_node::{Clock, Timing, WasmFunctions};
use aspen_node::{
    Directory, DirectoryError, Identity, NodeConfig, NodeError, NodeHandler, NodeOptions,
    ShardedRaftNode,
};
use snafu::{ResultExt, Snafu};

use crate::discovery::DeploymentError;
use crate::listen_config::{ListenConfig, candidate_ports};

/// Number of free ports that a new node tries before it lets the kernel choose.
const BIND_ATTEMPTS_MAX: usize = 8;

/// How long a starting node waits for a new relay before it fails.
const RELAY_WAIT: Duration = Duration::from_secs(10);

/// How long the probe for a duplicate waits for the relay. A node must restart without its relay.
const PROBE_RELAY_WAIT: Duration = Duration::from_secs(4);

/// The check that test-compiles uploads in a child process. Shared by all servers in this process.
static COMPILE_CHECK: OnceLock<CompileCheck> = OnceLock::new();

/// Makes servers started after this call test-compile uploads in a child process. Only the binary
/// that implements the child process's command calls this function; servers in tests compile
/// in-process.
pub fn compile_in_subprocess(check: CompileCheck) {
    // Repeated calls supply the same check and can be ignored.
    let _ = COMPILE_CHECK.set(check);
}

/// A server failed to start.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum ServerError {
    /// The directory cannot be used.
    #[snafu(display("{source}"), context(false))]
    Directory { source: DirectoryError },
    /// The socket cannot be bound. A node's port must be free every time the node starts.
    #[snafu(display("{source}"), context(false))]
    Net { source: NetError },
    /// The node failed to start.
    #[snafu(display("{source}"), context(false))]
    Node {
        #[snafu(source(from(NodeError, Box::new)))]
        source: Box<NodeError>,
    },
    /// The function engine failed to start.
    #[snafu(display("cannot start the function engine"))]
    Engine { source: aspen_functions::EngineError },
    /// The ticket cannot be used.
    #[snafu(display("invalid ticket: {source}"), context(false))]
    Ticket { source: aspen_net::TicketError },
    /// The node's name, its peers or their secret cannot be used.
    #[snafu(display("{source}"), context(false))]
    Deployment { source: DeploymentError },
    /// The cluster to join cannot be reached, or rejected the request.
    #[snafu(display("cannot join: {source}"), context(false))]
    Join { source: aspen_client::Error },
    /// The node in the data directory conflicts with the specified options.
    #[snafu(display("{reason}"))]
    Mismatch { reason: String },
    /// The number of nodes, shards or replicas is not supported.
    #[snafu(display("{reason}"))]
    Layout { reason: String },
}

/// A directory and a bound socket whose node has not started yet. The cluster must agree on the
/// address before the node exists.
pub struct BoundServer {
    directory: Directory,
    transport: Arc<IrohTransport>,
    address: PeerAddr,
    /// The listen address, if it differs from the advertised address.
    listen: Option<SocketAddr>,
    functions: aspen_functions::Options,
    is_restoring: bool,
    options: NodeOptions,
}

/// A serving node.
pub struct Server {
    directory: Directory,
    transport: Arc<IrohTransport>,
    address: PeerAddr,
    node: Arc<ShardedRaftNode>,
    /// A previous address of this node that was probed at startup and did not respond.
    unresponsive: Option<PeerAddr>,
}

impl BoundServer {
    /// Opens the directory and binds its socket.
    pub async fn open(dir: &Path, listen_config: ListenConfig) -> Result<BoundServer, ServerError> {
        Self::bind(Directory::open(dir)?, listen_config).await
    }

    /// Binds the socket to the address in `listen_config`, or to the node's previous address.
    pub async fn bind(
        directory: Directory,
        listen_config: ListenConfig,
    ) -> Result<BoundServer, ServerError> {
        let known = if directory.is_occupied() { Some(directory.identity()?) } else { None };
        let chosen = listen_config.choose(known.as_ref());
        let chosen = chosen.or_else(|reason| MismatchSnafu { reason }.fail())?;
        let secret = directory.secret()?;
        let relay = listen_config.choose_relay(known.as_ref());
        // With a relay, two machines can have the same address. Probe before connecting to the
        // relay, because a second connection with the node's key displaces the first.
        if let Some(known) = known.as_ref().filter(|known| known.relay.is_some()) {
            ensure_not_running(known.node, known.address, known.relay.clone()).await?;
        }
        let is_new_relay = relay.as_ref() != known.as_ref().and_then(|it| it.relay.as_ref());
        // A copy may predate the original's change of relay.
        if let Some(known) = known.as_ref().filter(|_| is_new_relay && relay.is_some()) {
            ensure_not_running(known.node, known.address, relay.clone()).await?;
        }
        let transport = bind_socket(secret, chosen.bind, relay, listen_config.congestion).await?;
        if is_new_relay {
            transport.wait_for_relay(RELAY_WAIT).await;
            if let Some(reason) = transport.relay_error() {
                transport.close().await;
                return MismatchSnafu { reason }.fail();
            }
        }
        let PeerAddr { id, addr: bound } = transport.local();
        let address = PeerAddr { id, addr: chosen.address(bound) };
        let listen = bound.socket().filter(|_| chosen.advertise.is_some());
        let check = COMPILE_CHECK.get().cloned();
        let cache = Some(CodeCache::for_node(directory.path()));
        let functions = aspen_functions::Options { cache, check, ..Default::default() };
        let is_restoring = false;
        let options = listen_config.options;
        Ok(BoundServer { directory, transport, address, listen, functions, is_restoring, options })
    }

    /// Creates the identity of `node` at this server's address.
    pub fn identity(&self, cluster: u128, node: NodeId, shards: u16) -> Identity {
        let identity = Identity::new(cluster, node, shards, self.address);
        let relay = self.transport.relay().cloned();
        Identity { listen: self.listen, relay, is_restoring: self.is_restoring, ..identity }
    }

    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Returns the public key and address that peers use to reach this node.
    pub fn address(&self) -> PeerAddr {
        self.address
    }

    /// Sets how this node compiles components and where it caches their code.
    pub fn compiling_with(self, functions: aspen_functions::Options) -> BoundServer {
        BoundServer { functions, ..self }
    }

    /// Marks the bootstrap node as a restore target. It cannot be restarted until the restore
    /// completes.
    pub fn to_be_restored(self) -> BoundServer {
        BoundServer { is_restoring: true, ..self }
    }

    /// Starts the directory's node and serves it.
    pub fn serve(self, timing: Timing) -> BoxFuture<Result<Server, ServerError>> {
        // Box the future so that it is compiled once in this crate, not in every binary.
        Box::pin(async move {
            let server = self.start(timing).await?;
            server.transport.serve(Arc::new(NodeHandler(server.node.clone())));
            Ok(server)
        })
    }

    /// Starts the node without accepting connections. Closes the socket on failure.
    pub async fn start(self, timing: Timing) -> Result<Server, ServerError> {
        let transport = self.transport.clone();
        let started = self.start_node(timing).await;
        if started.is_err() {
            transport.close().await;
        }
        started
    }

    async fn start_node(self, timing: Timing) -> Result<Server, ServerError> {
        let BoundServer { directory, transport, address, listen, functions, options, .. } = self;
        let log = if self.is_restoring {
            directory.open_log_to_restore()?
        } else {
            directory.open_log()?
        };
        let known = directory.identity()?;
        let relay = transport.relay().cloned();
        let identity = Identity { address, listen, relay, ..known.clone() };
        // The `rescuer` key is valid only for this run, not after a restart.
        let rescued = Identity { rescuer: None, ..identity.clone() };
        let path = directory.path().to_path_buf();
        let functions = Arc::new(WasmFunctions::new(functions).context(EngineSnafu)?);
        let clock = Clock::system();
        let is_moved = identity != known;
        let config =
            NodeConfig { identity: identity.clone(), states: path, timing, clock, options };
        let node = ShardedRaftNode::start(config, log, transport.clone(), functions).await?;
        let joined_at = known.peers.iter().find(|peer| peer.id == address.id).copied();
        let before = if is_moved { known.address } else { joined_at.unwrap_or(address) };
        let checked = ensure_no_duplicate(&node, address, before, None).await;
        let checked = checked.and_then(|unresponsive| {
            // A failed start leaves the directory unchanged.
            let saved = if rescued != known { directory.save(&rescued) } else { Ok(()) };
            saved.map(|()| unresponsive).map_err(ServerError::from)
        });
        match checked {
            Ok(unresponsive) => Ok(Server { directory, transport, address, node, unresponsive }),
            Err(error) => {
                node.stop().await;
                Err(error)
            }
        }
    }

    /// Closes the socket.
    pub async fn close(self) {
        self.transport.close().await;
    }
}

impl Server {
    pub fn node(&self) -> &Arc<ShardedRaftNode> {
        &self.node
    }

    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Returns the node's key and advertised address.
    pub fn address(&self) -> PeerAddr {
        self.address
    }

    /// Returns the previous address of this node that was probed at startup and did not respond, if
    /// any.
    pub fn unresponsive(&self) -> Option<PeerAddr> {
        self.unresponsive
    }

    /// Returns the relay that the node uses.
    pub fn relay(&self) -> Option<&Relay> {
        self.transport.relay()
    }

    /// Stops gracefully.
    pub fn stop(self) -> BoxFuture<()> {
        Box::pin(async move {
            self.node.stop().await;
            self.transport.close().await;
        })
    }
}

/// Binds a node's socket. Port 0 selects the first free port in [`candidate_ports`].
async fn bind_socket(
    secret: Secret,
    bind: SocketAddr,
    relay: Option<Relay>,
    congestion: CongestionControl,
) -> Result<Arc<IrohTransport>, NetError> {
    let open = |bind| {
        let config = IrohConfig { secret: secret.clone(), bind };
        IrohTransport::bind_node(config, relay.clone(), congestion)
    };
    let is_taken = |bind| UdpSocket::bind(bind).is_err_and(|it| it.kind() == ErrorKind::AddrInUse);
    if bind.port() == 0 {
        let ports = candidate_ports(UNIX_EPOCH.elapsed().unwrap_or_default());
        let free = ports.map(|port| SocketAddr::new(bind.ip(), port)).filter(|it| !is_taken(*it));
        for bind in free.take(BIND_ATTEMPTS_MAX) {
            // Another process may have taken the port in the meantime.
            if let Ok(bound) = open(bind).await {
                return Ok(bound);
            }
        }
    }
    open(bind).await
}

/// Checks that no other process is running as the same node, which would be unsafe. Two processes
/// cannot share an address, so a duplicate is possible only if the cluster knows the node by a
/// different address. That address is probed, and any response is an error. A node without a
/// placement map probes `before` instead. Returns the probed address. The probe is skipped if the
/// address equals `unresponsive`.
pub(crate) async fn ensure_no_duplicate(
    node: &ShardedRaftNode,
    own: PeerAddr,
    before: PeerAddr,
    unresponsive: Option<PeerAddr>,
) -> Result<Option<PeerAddr>, ServerError> {
    let id = node.id();
    let known = node.map().placement.address(id).and_then(|address| address.parse().ok());
    let known: PeerAddr = known.unwrap_or(before);
    if known == own {
        return Ok(None);
    }
    if unresponsive == Some(known) {
        return Ok(unresponsive);
    }
    // A probe through the relay would reach this process.
    ensure_not_running(id, known, None).await?;
    Ok(Some(known))
}

/// Fails if a process with the node's key responds at `known` or through `relay`.
async fn ensure_not_running(
    id: NodeId,
    known: PeerAddr,
    relay: Option<Relay>,
) -> Result<(), ServerError> {
    let secret = Secret::generate();
    let bind = SocketAddr::from((std::net::Ipv4Addr::UNSPECIFIED, 0));
    let outsider = IrohTransport::bind_with_relay(IrohConfig { secret, bind }, relay).await?;
    outsider.wait_for_relay(PROBE_RELAY_WAIT).await;
    let responses = aspen_node::is_running(&known, &*outsider).await;
    outsider.close().await;
    let reason = format!(
        "another process is running as node {id} at {}: this directory is a copy and must not be \
         used; join with an empty directory",
        known.addr
    );
    snafu::ensure!(!responses, MismatchSnafu { reason });
    Ok(())
}

/// Checks that a new cluster has 1 to 256 shards, each with 1, 3 or 5 replicas.
pub(crate) fn check_layout(shards: u16, factor: u8) -> Result<(), ServerError> {
    ShardRouter::new(shards).map_err(|error| ServerError::Layout { reason: error.to_string() })?;
    let reason = format!("replication factor must be 1, 3 or 5, not {factor}");
    snafu::ensure!(REPLICATION_FACTORS.contains(&factor), LayoutSnafu { reason });
    Ok(())
}

/// Checks that the requested shard count `wanted`, if any, equals `made`, the count that `dir` was
/// created with.
pub fn same_shards(dir: &Path, made: u16, wanted: Option<u16>) -> Result<(), ServerError> {
    let Some(wanted) = wanted.filter(|wanted| *wanted != made) else { return Ok(()) };
    let reason = format!(
        "{} was created with {made} shards, not {wanted}: start it without --shards, then run \
         `aspen cluster reshard {wanted}`",
        dir.display()
    );
    MismatchSnafu { reason }.fail()
}

/// Writes a ticket to `path`, readable only by its owner.
pub fn write_ticket(path: &Path, ticket: &Ticket) -> Result<(), ServerError> {
    Ok(aspen_node::replace_file(path, ticket.to_string().as_bytes())?)
}
