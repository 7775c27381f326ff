//! The socket transport: QUIC via iroh, with UDP sockets that all connections share.
//!
//! ```text
//! request -> links (per peer, address, purpose) -> link: pending calls, outbox -> writer ~~~>
//!                                                                                           |
//! reply <- caller <- pending calls <- reader <~~~ writer <- outbox <- task per request <- reader
//! ```
//!
//! Provides the guarantees of [`Transport`]. `close` leaves no task, socket or connection behind.
//! Discovery and port mapping are disabled, so packets are sent only to explicitly named peers and
//! to the relay, if there is one. Every task belongs to a set that terminates with its owner.
//!
//! `dial` and `link` implement the client side, `accept` and `serve` the server side, and
//! `endpoint` the configuration. The transport runs only on real tokio, never in the simulator.

mod close;
mod traversal;
mod wake;
mod congestion;
mod endpoint;

mod outbox;
mod reader;

mod dial;
mod link;
mod links;

mod accept;
mod serve;
mod stalled_dials;

use std::{
    fmt,
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use aspen_core::sync::Mutex;
use bytes::Bytes;
use iroh::endpoint::QuicTransportConfig;
use snafu::ensure;
use tokio_real::{
    runtime::Handle,
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};

use accept::Server;
pub use close::CloseCode;
pub use congestion::CongestionControl;
pub use endpoint::IrohConfig;
use endpoint::{Endpoints, Families};
use links::{LinkEntry, Links};
use traversal::Traversal;

use crate::error::{NetError, TooLargeSnafu};
use crate::limits::{BODY_BYTES_MAX, DEADLINE_MAX};
use crate::peer::{PeerAddr, PeerId};
use crate::relay::Relay;
use crate::transport::{BoxFuture, Handler, NetworkPath, Purpose, Transport};

/// Grace period for tasks to exit when the transport closes, after which they are aborted.
const CLOSE_GRACE: Duration = Duration::from_secs(1);

/// How often `close` checks whether the socket is released, which usually takes under 1 ms.
const SOCKET_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Aspen's transport on UDP sockets.
pub struct IrohTransport {
    local: PeerAddr,
    /// The sockets that must be free before the process may bind the same address again.
    sockets: Vec<SocketAddr>,
    server: Arc<Server>,
    core: Arc<Core>,
}

/// Client-side state, shared with in-flight requests.
struct Core {
    links: Arc<Links>,
    dial_config: QuicTransportConfig,
    traversal: Arc<Traversal>,
    running: Mutex<Option<LiveSocket>>,
}

/// The resources that `close` releases.
struct LiveSocket {
    endpoints: Arc<Endpoints>,
    tasks: JoinSet<()>,
    runtime: Handle,
}

impl IrohTransport {
    /// Binds the socket. Incoming connections are refused until [`serve`](Self::serve) is called.
    ///
    /// Must be called within a tokio runtime; all tasks of the transport run there.
    pub fn bind(config: IrohConfig) -> BoxFuture<Result<Arc<Self>, NetError>> {
        Self::bind_with_relay(config, None)
    }

    /// Like [`bind`](Self::bind), but also dials and accepts peers through `relay`.
    pub fn bind_with_relay(
        config: IrohConfig,
        relay: Option<Relay>,
    ) -> BoxFuture<Result<Arc<Self>, NetError>> {
        Self::bind_node(config, relay, CongestionControl::default())
    }

    /// Like [`bind_with_relay`](Self::bind_with_relay), with a choice of congestion control.
    pub fn bind_node(
        config: IrohConfig,
        relay: Option<Relay>,
        congestion: CongestionControl,
    ) -> BoxFuture<Result<Arc<Self>, NetError>> {
        let dial_config = endpoint::node_dial_config(congestion);
        let families = Families::of_node(config.bind.ip(), relay.is_some());
        let traversal = Traversal { relay, ..Traversal::default() };
        // Box the future so that it is compiled once in this crate, not in every binary.
        Box::pin(Self::bind_endpoint(config, traversal, congestion, families, dial_config))
    }

    /// Like [`bind`](Self::bind), but idle connections send fewer keep-alive packets, so that a
    /// node can serve many such peers.
    pub fn bind_client(config: IrohConfig) -> BoxFuture<Result<Arc<Self>, NetError>> {
        Self::bind_client_with_relay(config, None)
    }

    /// Like [`bind_client`](Self::bind_client), but also dials peers through `relay`. Any number of
    /// processes may do so with the same key.
    pub fn bind_client_with_relay(
        mut config: IrohConfig,
        relay: Option<Relay>,
    ) -> BoxFuture<Result<Arc<Self>, NetError>> {
        let traversal = Traversal::of_client(&mut config.secret, relay);
        let congestion = CongestionControl::default();
        let dial_config = endpoint::client_dial_config(congestion);
        // Hole punching may succeed in only one of the families.
        let families = if traversal.relay.is_some() { Families::Both } else { Families::OnDemand };
        Box::pin(Self::bind_endpoint(config, traversal, congestion, families, dial_config))
    }

    async fn bind_endpoint(
        config: IrohConfig,
        traversal: Traversal,
        congestion: CongestionControl,
        families: Families,
        dial_config: QuicTransportConfig,
    ) -> Result<Arc<Self>, NetError> {
        let endpoints = Arc::new(Endpoints::bind(&config, &traversal, congestion, families).await?);
        let mut sockets = endpoints.primary.bound_sockets();
        let is_asked = |addr: &&SocketAddr| addr.is_ipv4() == config.bind.is_ipv4();
        let bound = sockets.iter().find(is_asked).copied().unwrap_or(config.bind);
        sockets.retain(|addr| addr.port() == bound.port());
        let local = PeerAddr { id: config.secret.public(), addr: bound.into() };
        let links = Arc::<Links>::default();
        let server = Arc::new(Server::new(links.stalled_dials.clone()));
        let mut tasks = JoinSet::new();
        tasks.spawn(accept::run(endpoints.primary.clone(), server.clone()));
        let running = Mutex::new(Some(LiveSocket { endpoints, tasks, runtime: Handle::current() }));
        let core = Arc::new(Core { links, dial_config, traversal: traversal.into(), running });
        Ok(Arc::new(Self { local, sockets, server, core }))
    }

    /// Returns the relay that this transport uses.
    pub fn relay(&self) -> Option<&Relay> {
        self.core.traversal.relay.as_ref()
    }

    /// Waits up to `limit` for the connection to the relay. Returns immediately without a relay.
    pub async fn wait_for_relay(&self, limit: Duration) {
        let endpoint = self.core.running.lock().as_ref().map(|it| it.endpoints.primary.clone());
        if let Some(endpoint) = endpoint.filter(|_| self.core.traversal.relay.is_some()) {
            // `relay_error` reports a failure.
            let _ = timeout(limit, endpoint.online()).await;
        }
    }

    /// Accepts peers and passes their requests to `handler`. Does nothing if the transport is
    /// closed.
    ///
    /// Panics if called more than once.
    pub fn serve(&self, handler: Arc<dyn Handler>) {
        let running = self.core.running.lock();
        if running.is_some() {
            let before = self.server.handler.lock().replace(handler);
            assert!(before.is_none(), "a handler is already installed");
        }
    }

    /// Stops accepting, closes all connections, stops all tasks and releases the socket.
    ///
    /// In-flight requests fail with `ConnectionLost`, and later requests fail with `Closed`.
    pub fn close(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.close_endpoint())
    }

    /// Like [`close`](Self::close), but returns once the peers that this process dialed have been
    /// sent a close frame. The socket may stay bound, so the process should exit.
    pub async fn close_for_exit(&self) {
        let links = self.core.links.established();
        let mut closed = self.close();
        while timeout(SOCKET_POLL_INTERVAL, &mut closed).await.is_err()
            && !links.iter().all(|link| link.has_sent_close())
        {}
    }

    async fn close_endpoint(&self) {
        let running = self.core.running.lock().take();
        *self.server.handler.lock() = None;
        let Some(LiveSocket { endpoints, mut tasks, .. }) = running else {
            return;
        };
        // Closes every connection, which stops the tasks waiting on it.
        endpoints.close().await;
        let ended = async { while tasks.join_next().await.is_some() {} };
        // The remaining tasks are not yet connected or are stuck in a handler.
        let _ = timeout(CLOSE_GRACE, ended).await;
        tasks.shutdown().await;
        drop(endpoints);
        for addr in &self.sockets {
            let _ = timeout(CLOSE_GRACE, socket_freed(*addr)).await;
        }
    }
}

impl Transport for IrohTransport {
    fn local(&self) -> PeerAddr {
        self.local
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        let core = self.core.clone();
        let peer = *to;
        Box::pin(async move {
            let bytes = body.len();
            ensure!(bytes <= BODY_BYTES_MAX, TooLargeSnafu { bytes, limit: BODY_BYTES_MAX });
            let after = deadline.min(DEADLINE_MAX);
            let deadline = Instant::now() + after;
            let link = match core.links.usable(peer, purpose) {
                Some(link) => link,
                None => {
                    let link = core.links.get((peer, purpose), |entry| core.dial(entry));
                    let link = timeout_at(deadline, Box::pin(link)).await;
                    link.map_err(|_| NetError::Deadline { peer, after, sent: false })??
                }
            };
            link.call(body, deadline, after).await
        })
    }

    fn connect(&self, to: &PeerAddr, purpose: Purpose) -> BoxFuture<Result<(), NetError>> {
        let core = self.core.clone();
        let key = (*to, purpose);
        Box::pin(async move { core.links.get(key, |entry| core.dial(entry)).await.map(drop) })
    }

    fn path(&self, peer: PeerId) -> Option<NetworkPath> {
        self.core.links.path(peer)
    }

    fn relay_error(&self) -> Option<String> {
        self.core.traversal.error(&self.core.running.lock().as_ref()?.endpoints.primary)
    }

    fn left(&self) -> Vec<PeerAddr> {
        self.core.links.take_departed()
    }

    fn is_connected(&self, peer: &PeerAddr, purpose: Purpose) -> bool {
        self.core.links.usable(*peer, purpose).is_some()
    }

    fn packets_from(&self, peer: &PeerAddr, purpose: Purpose) -> u64 {
        self.core.links.live(*peer, purpose).map_or(0, |link| link.packets())
    }

    fn round_trip(&self, peer: &PeerAddr, purpose: Purpose) -> Duration {
        self.core.links.live(*peer, purpose).map_or(Duration::ZERO, |link| link.round_trip())
    }
}

impl fmt::Debug for IrohTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IrohTransport").field("local", &self.local).finish_non_exhaustive()
    }
}

impl Core {
    /// Starts the task that dials and then runs a link, unless the transport is closed.
    fn dial(&self, entry: LinkEntry) {
        if let Some(LiveSocket { endpoints, tasks, runtime }) = &mut *self.running.lock() {
            while tasks.try_join_next().is_some() {}
            tasks.spawn_on(
                entry.run(endpoints.clone(), self.traversal.clone(), self.dial_config.clone()),
                runtime,
            );
        }
    }
}

/// Waits until `addr` can be bound again. iroh releases its socket in a separate task, shortly
/// after the last handle is dropped. Without this wait, a restart could fail because the old socket
/// is still bound.
async fn socket_freed(addr: SocketAddr) {
    while UdpSocket::bind(addr).is_err() {
        sleep(SOCKET_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::Secret;

    #[tokio_real::test(crate = "tokio_real")]
    async fn client_starts_with_one_socket() {
        let bind = "127.0.0.1:0".parse().unwrap();
        let config = IrohConfig { secret: Secret::generate(), bind };
        let client = IrohTransport::bind_client(config).await.unwrap();
        let running = client.core.running.lock();
        assert_eq!(running.as_ref().unwrap().endpoints.primary.bound_sockets().len(), 1);
    }
}
