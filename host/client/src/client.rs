//! The client: connecting to a cluster, and the parts that all its requests share.
//!
//! [`Client`] methods are grouped by topic. Single-shard requests are in `client/requests.rs` and
//! all-shard requests in `client/every_shard.rs`. Writes, reads, scans, transactions, leases,
//! functions and membership have their own modules. Clones share one link and its sessions.

mod every_shard;
pub(crate) mod requests;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use aspen_core::access::is_audit_range;
use aspen_core::ids::ShardId;
use aspen_core::key::KeyRange;
use aspen_core::placement::ShardRouter;
use aspen_net::{IrohConfig, IrohTransport, PeerAddr, Ticket, Transport};
use snafu::{OptionExt, ResultExt};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::error::*;
use crate::link::Link;
use crate::session::Session;

/// Client timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Timeout for an operation, including retries: 30 s. Finishing a large upload may take longer.
    pub limit: Duration,
    /// Timeout of the first attempt at one node: 5 s. It doubles after each attempt that times out.
    /// An upload, which is compiled first, gets at least 45 s.
    pub attempt: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { limit: Duration::from_secs(30), attempt: Duration::from_secs(5) }
    }
}

/// Longer timeouts are clamped to this, so that deadlines do not overflow.
const LIMIT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// How long a client that failed to connect waits for its connections to close.
const LEAVE_WAIT: Duration = Duration::from_millis(100);

/// Closes a socket, in the background if necessary: an unresponsive node would cost a second.
async fn leave(socket: Arc<IrohTransport>) {
    let closed = tokio::spawn(async move { socket.close().await });
    let _ = timeout(LEAVE_WAIT, closed).await;
}

/// A connection to a cluster, or to an embedded node. Cheap to clone; clones share sessions.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    link: Link,
    router: ShardRouter,
    cluster: u128,
    /// One lock per shard, so that opening a session does not block other shards.
    sessions: BTreeMap<ShardId, Mutex<Option<Arc<Session>>>>,
    /// The socket that this client owns, to be closed with it.
    socket: Option<Arc<IrohTransport>>,
}

impl Client {
    /// Connects with a ticket string, as written by `aspen dev` and `aspen node`.
    pub async fn connect(ticket: &str) -> Result<Client, ConnectError> {
        let ticket: Ticket = ticket.trim().parse().context(BadTicketSnafu)?;
        Self::connect_with(&ticket, Options::default()).await
    }

    /// Connects with a ticket and custom timeouts.
    pub async fn connect_with(ticket: &Ticket, options: Options) -> Result<Client, ConnectError> {
        let secret = ticket.secret().context(NoSecretSnafu)?.clone();
        let bind = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let is_here = |node: &PeerAddr| node.addr.socket().is_some_and(|at| at.ip().is_loopback());
        let local = ticket.nodes().iter().all(is_here);
        let bind = if local { SocketAddr::from((Ipv4Addr::LOCALHOST, 0)) } else { bind };
        let socket = IrohTransport::bind(IrohConfig { secret, bind }).await.context(BindSnafu)?;
        let made =
            Self::make(socket.clone(), Some(socket.clone()), ticket.nodes().to_vec(), options);
        let found = match made.await {
            Ok(client) if client.inner.cluster == ticket.cluster() => return Ok(client),
            Ok(client) => client.inner.cluster,
            Err(error) => {
                leave(socket).await;
                return Err(error);
            }
        };
        leave(socket).await;
        OtherClusterSnafu { expected: ticket.cluster(), found }.fail()
    }

    /// Connects over a custom transport, for an embedded node or a simulation. `nodes` must not be
    /// empty.
    pub async fn over(
        transport: Arc<dyn Transport>,
        nodes: Vec<PeerAddr>,
        options: Options,
    ) -> Result<Client, ConnectError> {
        Self::make(transport, None, nodes, options).await
    }

    async fn make(
        transport: Arc<dyn Transport>,
        socket: Option<Arc<IrohTransport>>,
        nodes: Vec<PeerAddr>,
        options: Options,
    ) -> Result<Client, ConnectError> {
        let (limit, attempt) = (options.limit.min(LIMIT_MAX), options.attempt.min(LIMIT_MAX));
        let link = Link::new(transport, nodes, limit, attempt);
        let info = link.find_cluster().await.context(RequestSnafu)?;
        let router = ShardRouter::new(info.shards).ok().context(ProtocolSnafu);
        let router = router.context(RequestSnafu)?;
        let shards = router.all().chain([ShardId::SYSTEM]);
        let sessions = shards.map(|shard| (shard, Mutex::new(None))).collect();
        Ok(Client {
            inner: Arc::new(Inner { link, router, cluster: info.cluster, sessions, socket }),
        })
    }

    /// Closes the connection. In-flight requests fail; later ones return [`RequestError::Closed`].
    pub async fn close(&self) {
        self.inner.link.close();
        if let Some(socket) = &self.inner.socket {
            socket.close().await;
        }
    }

    pub(crate) fn cluster_id(&self) -> u128 {
        self.inner.cluster
    }

    /// Returns the router that maps keys to this cluster's shards.
    pub fn router(&self) -> &ShardRouter {
        &self.inner.router
    }

    /// Returns the shards on which keys of a range may live.
    pub(crate) fn shards_of(&self, range: &KeyRange) -> Vec<ShardId> {
        match self.router().range_shard(range) {
            _ if is_audit_range(range) => vec![ShardId::SYSTEM],
            Some(shard) => vec![shard],
            None => self.router().all().collect(),
        }
    }

    pub(crate) fn link(&self) -> &Link {
        &self.inner.link
    }
}
