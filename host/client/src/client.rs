//! The client: connects to a cluster and holds the state that all requests share.
//!
//! [`Client`] methods are grouped by topic. Requests to shards are in `client/requests.rs`, and
//! each feature has its own module. Clones share one link and its sessions.

mod paths;
pub(crate) mod layouts;
pub(crate) mod requests;
mod routes;
pub(crate) mod idempotency;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use aspen_core::access::is_audit_range;
use aspen_core::error_text::text_of;
use aspen_core::ids::{LeaseId, ShardId};
use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::SHARDS_MAX;
use aspen_core::placement::{ShardRouter, is_table_key};
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_core::transaction::Fingerprint;
use aspen_net::{IrohConfig, IrohTransport, PeerAddr, Relay, Ticket, Transport};
use tokio::time::timeout;

use self::routes::Routes;
use crate::error::{Error, ErrorKind};
use crate::feeds::Feeds;
use crate::forwarding::Forwarding;
use crate::link::Link;
use crate::options::Options;
use crate::session::Sessions;

/// Maximum timeout. Longer timeouts are clamped to this value so that deadlines do not overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// How long a client that failed to connect waits for its connections to close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// Closes a socket, finishing in the background if necessary, because an unresponsive node delays
/// closing by a second.
async fn close_socket(socket: Arc<IrohTransport>) {
    let closed = tokio::spawn(async move { socket.close().await });
    let _ = timeout(CLOSE_TIMEOUT, closed).await;
}

/// A connection to a cluster, or to an embedded node. Cheap to clone; clones share sessions.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// True if this client may write the keys of tables.
    is_forced: bool,
    /// The idempotency key of writes, and its retention in milliseconds.
    idempotency: Option<Arc<(Fingerprint, u64)>>,
    /// The layout that this handle keeps after a reshard.
    pinned: Option<ShardRouter>,
}

struct Inner {
    link: Arc<Link>,
    forwarding: Forwarding,
    feeds: Arc<Feeds>,
    cluster: u128,
    routes: Routes,
    /// The sessions of each possible shard, and then those of the system group.
    sessions: Vec<Sessions>,
    /// The shards of the leases that a reshard has moved.
    moved_leases: Mutex<BTreeMap<LeaseId, ShardId>>,
    /// The socket that this client owns. It is closed when the client is closed.
    socket: Option<Arc<IrohTransport>>,
}

impl Client {
    /// Connects with a ticket string, as written by `aspen dev` and `aspen node`.
    ///
    /// # Errors
    /// `InvalidArgument` if the ticket is invalid, `Unavailable` if no node responds,
    /// `PermissionDenied` if the nodes reject its key, and `FailedPrecondition` if they belong to
    /// another cluster.
    pub async fn connect(ticket: &str) -> Result<Client, Error> {
        let ticket: Ticket = ticket.trim().parse()?;
        Self::connect_with(&ticket, Options::default()).await
    }

    /// Connects with a ticket and custom timeouts.
    ///
    /// # Errors
    /// `InvalidArgument` if the ticket is invalid, `Unavailable` if no node responds,
    /// `PermissionDenied` if the nodes reject its key, and `FailedPrecondition` if they belong to
    /// another cluster.
    pub async fn connect_with(ticket: &Ticket, options: Options) -> Result<Client, Error> {
        Self::connect_early(ticket, options, &mut |_| {}).await
    }

    /// Like [`Self::connect_with`], but lets `early` send requests before discovery.
    pub(crate) async fn connect_early(
        ticket: &Ticket,
        options: Options,
        early: &mut (dyn FnMut(&Link) + Send),
    ) -> Result<Client, Error> {
        let secret = ticket.secret().cloned();
        let secret = secret.ok_or_else(|| Error::invalid("ticket has no secret key"))?;
        let bind = bind_address(ticket);
        let relay = ticket.relay().cloned();
        let socket =
            IrohTransport::bind_client_with_relay(IrohConfig { secret, bind }, relay).await;
        let hint = if bind.is_ipv6() { "; the ticket has only IPv6 addresses" } else { "" };
        let socket =
            socket.map_err(|it| Error::new(ErrorKind::Unavailable, text_of(&it) + hint))?;
        let connected = Self::new(
            socket.clone(),
            Some(socket.clone()),
            ticket.nodes().to_vec(),
            options,
            early,
        );
        let found = match connected.await {
            Ok(client) if ticket.is_for(client.inner.cluster) => {
                tokio::spawn(Link::sync_members(Arc::downgrade(client.link())));
                return Ok(client);
            }
            Ok(client) => client.inner.cluster,
            Err(error) => {
                let relay = socket.relay_error().filter(|_| error.kind() == ErrorKind::Unavailable);
                close_socket(socket).await;
                // Such a ticket derives the nodes' keys from their secret.
                let may_be_outdated = error.kind() == ErrorKind::Unavailable
                    && ticket.cluster() == Ticket::ANY_CLUSTER;
                return Err(match relay {
                    Some(relay) => Error::new(error.kind(), format!("{error}; {relay}")),
                    None if may_be_outdated => {
                        error.with_suffix("; if their secret has changed, make a new ticket")
                    }
                    None => error,
                });
            }
        };
        close_socket(socket).await;
        let expected = ticket.cluster();
        Err(Error::precondition(format!(
            "ticket is for cluster {expected:032x}, but the nodes belong to cluster {found:032x}"
        )))
    }

    /// Connects over a custom transport, for an embedded node or a simulation. `nodes` must not be
    /// empty.
    ///
    /// # Errors
    /// `Unavailable` if no node responds.
    pub async fn with_transport(
        transport: Arc<dyn Transport>,
        nodes: Vec<PeerAddr>,
        options: Options,
    ) -> Result<Client, Error> {
        Self::new(transport, None, nodes, options, &mut |_| {}).await
    }

    async fn new(
        transport: Arc<dyn Transport>,
        socket: Option<Arc<IrohTransport>>,
        nodes: Vec<PeerAddr>,
        options: Options,
        early: &mut (dyn FnMut(&Link) + Send),
    ) -> Result<Client, Error> {
        if nodes.is_empty() {
            return Err(Error::invalid("at least one node address is required"));
        }
        let forwarding = Forwarding::new(transport);
        let transport = Arc::new(forwarding.clone());
        let attempt = options.attempt_timeout.min(TIMEOUT_MAX);
        let link = Link::new(transport, nodes, options.timeout.min(TIMEOUT_MAX), attempt);
        early(&link);
        let info = link.discover().await.map_err(|error| match error.kind() {
            ErrorKind::Unavailable => error
                .context("cannot reach the cluster")
                .with_suffix("; check that its nodes are running, and that UDP reaches them"),
            _ => error,
        })?;
        info.placement.router().ok_or_else(Error::protocol)?;
        let sessions = (0..=SHARDS_MAX).map(|_| Sessions::default()).collect();
        Ok(Client {
            is_forced: false,
            idempotency: None,
            pinned: None,
            inner: Arc::new(Inner {
                link: link.into(),
                forwarding,
                feeds: Arc::default(),
                moved_leases: Mutex::default(),
                cluster: info.cluster,
                routes: Routes::default(),
                sessions,
                socket,
            }),
        })
    }

    /// Returns the node that forwards this client's requests to `node`, or `None` if the client
    /// does not use a forwarder for it.
    pub fn forwarder(&self, node: &PeerAddr) -> Option<PeerAddr> {
        self.inner.forwarding.forwarder(node)
    }

    /// Returns true if a node answers without a forwarder.
    pub(crate) async fn can_dial(&self, node: PeerAddr) -> bool {
        let dialed = self.inner.forwarding.dial(node).await;
        matches!(dialed, Ok(()) | Err(aspen_net::NetError::Refused { .. }))
    }

    /// Returns the relay of the ticket that this client connected with.
    pub fn relay(&self) -> Option<&Relay> {
        self.inner.socket.as_ref()?.relay()
    }

    pub(crate) fn routes(&self) -> &Routes {
        &self.inner.routes
    }

    /// Closes the connection. Writes that were already sent fail with `OutcomeUnknown`, and all
    /// other requests with `Closed`.
    pub async fn close(&self) {
        self.inner.link.close();
        self.inner.feeds.close();
        if let Some(socket) = &self.inner.socket {
            socket.close().await;
        }
    }

    /// Like [`Self::close`], for a process that is about to exit. Notifies the nodes, but saves a
    /// round trip by not waiting for their acknowledgements.
    pub async fn close_for_exit(&self) {
        self.inner.link.close();
        self.inner.feeds.close();
        if let Some(socket) = &self.inner.socket {
            socket.close_for_exit().await;
        }
    }

    /// Returns a client on the same connection that may write the keys of tables directly. Such
    /// writes bypass schemas and indexes, so check the table afterwards.
    #[must_use]
    pub fn forced(&self) -> Client {
        Client { is_forced: true, ..self.clone() }
    }

    /// Rejects a direct write to a table's key, unless the client is forced.
    pub(crate) fn check_writable(&self, key: &Key) -> Result<(), Error> {
        if self.is_forced || !is_table_key(key.as_bytes()) {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "key {key} is reserved for tables: use a function or `aspen table`, or force the write"
        )))
    }

    pub(crate) fn has_idempotency_key(&self) -> bool {
        self.idempotency.is_some()
    }

    pub(crate) fn cluster_id(&self) -> u128 {
        self.inner.cluster
    }

    pub(crate) fn moved_leases(&self) -> MutexGuard<'_, BTreeMap<LeaseId, ShardId>> {
        self.inner.moved_leases.lock()
    }

    /// Returns the shards that may hold keys in a range.
    pub(crate) fn shards_of(&self, range: &KeyRange) -> Vec<ShardId> {
        match self.router().range_shard(range) {
            _ if is_audit_range(range) => vec![ShardId::SYSTEM],
            Some(shard) => vec![shard],
            None => self.router().all().collect(),
        }
    }

    pub(crate) fn feeds(&self) -> &Arc<Feeds> {
        &self.inner.feeds
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        &self.inner.link
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("cluster", &self.inner.cluster).finish_non_exhaustive()
    }
}

/// Returns the local address for a client's socket, in the address family that the nodes use.
fn bind_address(ticket: &Ticket) -> SocketAddr {
    let all_nodes = |test: fn(&IpAddr) -> bool| {
        let passes = |node: &PeerAddr| node.addr.socket().is_some_and(|at| test(&at.ip()));
        ticket.relay().is_none() && ticket.nodes().iter().all(passes)
    };
    let is_ipv6 = all_nodes(|ip| ip.to_canonical().is_ipv6());
    match (is_ipv6, all_nodes(IpAddr::is_loopback)) {
        (false, false) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        (false, true) => (Ipv4Addr::LOCALHOST, 0).into(),
        (true, false) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        (true, true) => (Ipv6Addr::LOCALHOST, 0).into(),
    }
}
