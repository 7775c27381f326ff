//! A node that serves on a socket: folder, iroh, storage, functions and node, joined.
//!
//! Promises that a server that reports ready answers requests, that stopping a server leaves nothing
//! running, and that an interrupted server can start again from its folder. Leaves out what a server does
//! about its cluster while it runs (`member.rs`).

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

use aspen_core::ids::NodeId;
use aspen_functions::CompileCheck;
use aspen_net::{
    BoxFuture, IrohConfig, IrohTransport, NetError, PeerAddr, Secret, Ticket, Transport,
};
use aspen_node::{Clock, Timing, WasmFunctions};
use aspen_node::{
    Folder, FolderError, Identity, NodeConfig, NodeError, NodeHandler, ShardedRaftNode,
};
use snafu::{ResultExt, Snafu};

use crate::reach::{Reach, candidate_ports};

/// Free ports that a new node tries before it leaves the choice, or the error, to the kernel.
const BIND_ATTEMPTS_MAX: usize = 8;

/// The check that compiles uploads in another process, for all servers of this process.
static COMPILE_CHECK: OnceLock<CompileCheck> = OnceLock::new();

/// Lets servers that start from now on compile uploads in another process first. Only the program that
/// understands the command calls this: tests, which run servers in their own process, compile there.
pub fn compile_apart(check: CompileCheck) {
    // A second call has the same check.
    let _ = COMPILE_CHECK.set(check);
}

/// Why a server does not start.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum ServerError {
    /// The folder cannot be used.
    #[snafu(display("{source}"), context(false))]
    Folder { source: FolderError },
    /// The socket cannot be bound: the port of a node must be free at every start.
    #[snafu(display("{source}"), context(false))]
    Net { source: NetError },
    /// The node does not start.
    #[snafu(display("{source}"), context(false))]
    Node {
        #[snafu(source(from(NodeError, Box::new)))]
        source: Box<NodeError>,
    },
    /// The engine of functions does not start.
    #[snafu(display("the function engine does not start"))]
    Engine { source: aspen_functions::EngineError },
    /// The ticket cannot be used.
    #[snafu(display("the ticket cannot be used: {source}"), context(false))]
    Ticket { source: aspen_net::TicketError },
    /// The cluster to join cannot be reached.
    #[snafu(display("cannot join: {source}"), context(false))]
    Connect { source: aspen_client::ConnectError },
    /// The cluster to join refused, once connected.
    #[snafu(display("cannot join: {source}"))]
    Join { source: aspen_client::RequestError },
    /// The folder does not fit the options.
    #[snafu(display("{reason}"))]
    Mismatch { reason: String },
}

/// A server whose node is not started yet: its folder and its bound socket. The cluster agrees on the
/// address of the socket before the node exists.
pub struct BoundServer {
    folder: Folder,
    transport: Arc<IrohTransport>,
    address: PeerAddr,
    /// The address of the socket, if others reach the node at another one.
    listen: Option<SocketAddr>,
    check: Option<CompileCheck>,
    is_restoring: bool,
}

/// A serving node.
pub struct Server {
    folder: Folder,
    transport: Arc<IrohTransport>,
    address: PeerAddr,
    node: Arc<ShardedRaftNode>,
    /// Another address of this node at which no process answered.
    silent: Option<PeerAddr>,
}

impl BoundServer {
    /// Opens the folder and binds its socket.
    pub async fn open(dir: &Path, reach: Reach) -> Result<BoundServer, ServerError> {
        Self::bind(Folder::open(dir)?, reach).await
    }

    /// Binds the socket of a folder, where `reach` says or where the folder's node had it.
    pub async fn bind(folder: Folder, reach: Reach) -> Result<BoundServer, ServerError> {
        let known = if folder.is_occupied() { Some(folder.identity()?) } else { None };
        let chosen = reach.choose(known.as_ref());
        let chosen = chosen.or_else(|reason| MismatchSnafu { reason }.fail())?;
        let secret = folder.secret()?;
        let transport = bind_socket(secret, chosen.bind).await?;
        let PeerAddr { id, addr: bound } = transport.local();
        let address = PeerAddr { id, addr: chosen.address(bound) };
        let listen = bound.socket().filter(|_| chosen.advertise.is_some());
        let check = COMPILE_CHECK.get().cloned();
        Ok(BoundServer { folder, transport, address, listen, check, is_restoring: false })
    }

    /// Makes the identity of the node `node` at this server's address.
    pub fn identity(&self, cluster: u128, node: NodeId, shards: u16) -> Identity {
        let identity = Identity::new(cluster, node, shards, self.address);
        Identity { listen: self.listen, is_restoring: self.is_restoring, ..identity }
    }

    pub fn folder(&self) -> &Folder {
        &self.folder
    }

    /// Returns the key and address that others use.
    pub fn address(&self) -> PeerAddr {
        self.address
    }

    /// Lets this node compile in a process of its own.
    pub fn compiling_in(self, check: CompileCheck) -> BoundServer {
        BoundServer { check: Some(check), ..self }
    }

    /// Lets the node that is founded here start only once, until a backup is restored.
    pub fn to_be_restored(self) -> BoundServer {
        BoundServer { is_restoring: true, ..self }
    }

    /// Starts the folder's node and serves it.
    pub fn serve(self, timing: Timing) -> BoxFuture<Result<Server, ServerError>> {
        // Boxed, so that this crate alone compiles it, and not each program again.
        Box::pin(async move {
            let server = self.start(timing).await?;
            server.serve();
            Ok(server)
        })
    }

    /// Starts the folder's node, which answers no request before [`Server::serve`]. A failure closes the
    /// socket.
    pub async fn start(self, timing: Timing) -> Result<Server, ServerError> {
        let transport = self.transport.clone();
        let started = self.start_node(timing).await;
        if started.is_err() {
            transport.close().await;
        }
        started
    }

    async fn start_node(self, timing: Timing) -> Result<Server, ServerError> {
        let BoundServer { folder, transport, address, listen, check, is_restoring } = self;
        let log = if is_restoring { folder.open_log_to_restore()? } else { folder.open_log()? };
        let known = folder.identity()?;
        let identity = Identity { address, listen, ..known.clone() };
        // Once: from the next start on the key is a stranger's.
        let rescued = Identity { rescuer: None, ..identity.clone() };
        let path = folder.path().to_path_buf();
        let cache = Some(path.join("modules"));
        let functions = aspen_functions::Options { cache, check, ..Default::default() };
        let functions = Arc::new(WasmFunctions::new(functions).context(EngineSnafu)?);
        let clock = Clock::system();
        let is_moved = identity != known;
        let config = NodeConfig { identity: identity.clone(), states: path, timing, clock };
        let node = ShardedRaftNode::start(config, log, transport.clone(), functions).await?;
        let joined_at = known.peers.iter().find(|peer| peer.id == address.id).copied();
        let before = if is_moved { known.address } else { joined_at.unwrap_or(address) };
        let checked = must_be_alone(&node, address, before, None).await;
        let checked = checked.and_then(|silent| {
            // A refused start leaves the folder as it was.
            let saved = if rescued != known { folder.save(&rescued) } else { Ok(()) };
            saved.map(|()| silent).map_err(ServerError::from)
        });
        match checked {
            Ok(silent) => Ok(Server { folder, transport, address, node, silent }),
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
    /// Lets others in. Called once.
    pub fn serve(&self) {
        self.transport.serve(Arc::new(NodeHandler(self.node.clone())));
    }

    pub fn node(&self) -> &Arc<ShardedRaftNode> {
        &self.node
    }

    pub fn folder(&self) -> &Folder {
        &self.folder
    }

    /// Its key and the address at which others reach it.
    pub fn address(&self) -> PeerAddr {
        self.address
    }

    /// Returns another address of this node at which no process answered when it started.
    pub fn silent(&self) -> Option<PeerAddr> {
        self.silent
    }

    /// Stops gracefully.
    pub fn stop(self) -> BoxFuture<()> {
        Box::pin(async move {
            self.node.stop().await;
            self.transport.close().await;
        })
    }
}

/// Binds the socket of a node. Port 0 stands for the first free one of [`candidate_ports`].
async fn bind_socket(secret: Secret, bind: SocketAddr) -> Result<Arc<IrohTransport>, NetError> {
    let is_taken = |bind| UdpSocket::bind(bind).is_err_and(|it| it.kind() == ErrorKind::AddrInUse);
    if bind.port() == 0 {
        let ports = candidate_ports(UNIX_EPOCH.elapsed().unwrap_or_default());
        let free = ports.map(|port| SocketAddr::new(bind.ip(), port)).filter(|it| !is_taken(*it));
        for bind in free.take(BIND_ATTEMPTS_MAX) {
            // Another process may have been faster.
            if let Ok(bound) =
                IrohTransport::bind(IrohConfig { secret: secret.clone(), bind }).await
            {
                return Ok(bound);
            }
        }
    }
    IrohTransport::bind(IrohConfig { secret, bind }).await
}

/// Checks that no other process runs as the same node: two would break the promises of each. They cannot
/// share an address. If the cluster knows the node at another address than this folder, no process may
/// answer there; a node without a map yet asks where it was `before`. Returns that address; does not ask
/// again at the one that was `silent`.
pub(crate) async fn must_be_alone(
    node: &ShardedRaftNode,
    own: PeerAddr,
    before: PeerAddr,
    silent: Option<PeerAddr>,
) -> Result<Option<PeerAddr>, ServerError> {
    let id = node.id();
    let known = node.map().placement.address(id).and_then(|address| address.parse().ok());
    let known: PeerAddr = known.unwrap_or(before);
    if known == own {
        return Ok(None);
    }
    if silent == Some(known) {
        return Ok(silent);
    }
    let secret = Secret::generate();
    let bind = SocketAddr::from((std::net::Ipv4Addr::UNSPECIFIED, 0));
    let stranger = IrohTransport::bind(IrohConfig { secret, bind }).await?;
    let answers = aspen_node::is_running(&known, &*stranger).await;
    stranger.close().await;
    let reason = format!(
        "another process runs as node {id} at {}: this folder is a copy and must not be used; \
         join with an empty one",
        known.addr
    );
    snafu::ensure!(!answers, MismatchSnafu { reason });
    Ok(Some(known))
}

/// Makes the first node of a new cluster in a bound folder; `client` is the key that tickets carry.
pub fn found(
    bound: &BoundServer,
    shards: u16,
    factor: u8,
    client: &Secret,
) -> Result<Identity, ServerError> {
    check_shards(shards)?;
    check_factor(factor)?;
    let cluster = random_cluster();
    let mut identity = bound.identity(cluster, NodeId::new(1), shards);
    identity.factor = factor;
    identity.peers.push(bound.address());
    identity.clients.push(client.public());
    bound.folder.create(&identity)?;
    Ok(identity)
}

/// Checks that a cluster has 1 to 256 shards.
pub fn check_shards(shards: u16) -> Result<(), ServerError> {
    match aspen_core::placement::ShardRouter::new(shards) {
        Ok(_) => Ok(()),
        Err(error) => MismatchSnafu { reason: error.to_string() }.fail(),
    }
}

/// Checks that a shard has 1, 3 or 5 replicas.
pub fn check_factor(factor: u8) -> Result<(), ServerError> {
    let reason = format!("a shard has 1, 3 or 5 replicas, not {factor}");
    let is_one = aspen_core::limits::REPLICATION_FACTORS.contains(&factor);
    snafu::ensure!(is_one, MismatchSnafu { reason });
    Ok(())
}

/// Checks that `wanted`, if given, is the number of shards that `dir` was `made` with: it never changes.
pub fn same_shards(dir: &Path, made: u16, wanted: Option<u16>) -> Result<(), ServerError> {
    let Some(wanted) = wanted.filter(|wanted| *wanted != made) else { return Ok(()) };
    let reason = format!("{} was made with {made} shards, not {wanted}", dir.display());
    MismatchSnafu { reason }.fail()
}

/// Draws a new cluster's id, so that no two clusters have the same.
pub fn random_cluster() -> u128 {
    let bytes = Secret::generate().to_bytes();
    u128::from_be_bytes(bytes[..16].try_into().expect("a secret has 32 bytes"))
}

/// Writes a ticket to `path`, readable by its owner alone.
pub fn write_ticket(path: &Path, ticket: &Ticket) -> Result<(), ServerError> {
    Ok(aspen_node::replace_file(path, ticket.to_string().as_bytes())?)
}
