//! The iroh endpoints of a transport, and their settings.
//!
//! Guarantees that both IPv4 and IPv6 peers are reachable, except from a node that listens on one
//! address of a network interface. Address lookup, port mapping and datagrams are disabled. Each
//! connection has one main stream, and one bulk stream in each direction.
//!
//! One iroh feature cannot be disabled: connected peers exchange their socket addresses and try
//! those too. Traffic may therefore use an address other than the one dialed. Each extra path also
//! makes a node examine every connection that shares the client's key, so a client does not bind a
//! socket in a second address family until it needs one.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Once},
    time::Duration,
};

use iroh::{
    Endpoint, RelayMode, SecretKey,
    endpoint::{BindOpts, QuicTransportConfig, VarInt, presets},
};
use tokio_real::{join, sync::OnceCell, task::JoinSet};

use super::congestion::CongestionControl;
use super::traversal::{DELEGATED_ALPN, Traversal};
use crate::error::{Cause, NetError};
use crate::limits::{
    CLIENT_IDLE_TIMEOUT, IDLE_TIMEOUT, KEEP_ALIVE_INTERVAL, RECEIVE_WINDOW_BYTES,
    UNADMITTED_WINDOW_BYTES,
};
use crate::secret::Secret;
use crate::transport::Purpose;

/// Maximum number of bytes that QUIC buffers for retransmission per connection. Writers block when
/// the buffer is full.
const SEND_WINDOW_BYTES: u64 = 4 << 20;

/// Initial round-trip estimate, which determines when the first packets are retransmitted.
const INITIAL_RTT: Duration = Duration::from_millis(100);

/// Interval between keep-alive packets from a client with no request in flight. At
/// `KEEP_ALIVE_INTERVAL`, a thousand idle clients would use a third of a core on each node.
const CLIENT_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);

/// The identity of this process and the address that it listens on.
#[derive(Clone, Debug)]
pub struct IrohConfig {
    /// The secret key that proves the identity.
    pub secret: Secret,
    /// Address of the UDP socket; port 0 selects a free port.
    pub bind: SocketAddr,
}

/// The address families in which an endpoint has a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Families {
    /// Only the family of [`IrohConfig::bind`].
    Single,
    /// That family, until a peer needs the other one.
    OnDemand,
    Both,
}

impl Families {
    /// Returns the families of a node. Each of its sockets accepts connections, and a socket in the
    /// other family could not be restricted to the network of a specific address.
    pub fn of_node(bind: IpAddr, has_relay: bool) -> Self {
        if bind.is_unspecified() || bind.is_loopback() || has_relay {
            Families::Both
        } else {
            Families::Single
        }
    }
}

/// A transport's endpoints. iroh cannot add a socket to an existing endpoint.
pub(super) struct Endpoints {
    pub primary: Endpoint,
    families: Families,
    config: IrohConfig,
    /// The endpoint for peers that the primary one cannot reach, and the task that refuses
    /// connections to it. Holds `None` if the transport was closed before it needed one.
    dual_stack: OnceCell<Option<(Endpoint, JoinSet<()>)>>,
    /// Limits the warnings about peers in the other family to one.
    warning: Once,
}

impl Endpoints {
    pub async fn bind(
        config: &IrohConfig,
        traversal: &Traversal,
        congestion: CongestionControl,
        families: Families,
    ) -> Result<Self, NetError> {
        let primary = open(config, traversal, congestion, families).await?;
        Ok(Self {
            primary,
            families,
            config: config.clone(),
            dual_stack: OnceCell::new(),
            warning: Once::new(),
        })
    }

    /// Returns an endpoint for a peer, and removes the addresses that it cannot dial.
    pub async fn for_peer(&self, addresses: &mut Vec<SocketAddr>) -> Result<&Endpoint, Cause> {
        let IrohConfig { secret, bind } = &self.config;
        let is_same_family =
            |addr: &SocketAddr| addr.ip().to_canonical().is_ipv4() == bind.is_ipv4();
        if self.families == Families::Both || addresses.iter().all(is_same_family) {
            return Ok(&self.primary);
        }
        if self.families == Families::Single {
            addresses.retain(is_same_family);
            if !addresses.is_empty() {
                return Ok(&self.primary);
            }
            let reason = format!(
                "this node listens on {}, and cannot reach peers in the other address family; to \
                 mix IPv4 and IPv6, listen on a wildcard address and use --advertise",
                bind.ip()
            );
            self.warning.call_once(|| tracing::warn!("{reason}"));
            return Err(Arc::new(io::Error::new(io::ErrorKind::NetworkUnreachable, reason)));
        }
        let bound = self.dual_stack.get_or_try_init(|| async {
            let config = IrohConfig { secret: secret.clone(), bind: (bind.ip(), 0).into() };
            let (traversal, congestion) = Default::default();
            // Box this future because it is large and rarely needed.
            let endpoint = Box::pin(open(&config, &traversal, congestion, Families::Both)).await?;
            let listener = endpoint.clone();
            let mut task = JoinSet::new();
            task.spawn(async move {
                while let Some(incoming) = listener.accept().await {
                    incoming.refuse();
                }
            });
            Ok::<_, NetError>(Some((endpoint, task)))
        });
        let bound = bound.await.and_then(|it| it.as_ref().ok_or(NetError::Closed));
        bound.map(|(endpoint, _)| endpoint).map_err(|error| Arc::new(error) as _)
    }

    /// Closes every connection, and prevents new ones.
    pub async fn close(&self) {
        join!(self.primary.close(), async {
            if let Some((endpoint, _)) = self.dual_stack.get_or_init(|| async { None }).await {
                endpoint.close().await;
            }
        });
    }
}

async fn open(
    config: &IrohConfig,
    traversal: &Traversal,
    congestion: CongestionControl,
    families: Families,
) -> Result<Endpoint, NetError> {
    let addr = config.bind;
    let failed = |source: Cause| NetError::Bind { addr, source };
    let mut builder = Endpoint::builder(presets::Minimal)
        .relay_mode(RelayMode::Disabled)
        .clear_ip_transports()
        .bind_addr(addr)
        .map_err(|error| failed(Arc::new(error)))?
        .secret_key(SecretKey::from_bytes(&config.secret.to_bytes()))
        .alpns(vec![
            Purpose::Raft.alpn().to_vec(),
            Purpose::Client.alpn().to_vec(),
            DELEGATED_ALPN.to_vec(),
        ])
        // The dialing peer sends the keep-alive packets, and may negotiate a shorter timeout.
        .transport_config(transport_config(CLIENT_IDLE_TIMEOUT, CLIENT_IDLE_TIMEOUT, congestion));
    if families == Families::Both {
        // A machine may not support both address families.
        builder = builder
            .bind_addr_with_opts(of_other_family(addr), BindOpts::default().set_is_required(false))
            .map_err(|error| failed(Arc::new(error)))?;
    }
    let builder = traversal.configure(builder).map_err(failed)?;
    builder.bind().await.map_err(|error| failed(Arc::new(error)))
}

/// Returns the bind address for the other address family. It is a loopback address if `addr` is a
/// loopback address, and uses the same port if `addr` is a wildcard address.
fn of_other_family(addr: SocketAddr) -> SocketAddr {
    let ip = addr.ip();
    let is_loopback = addr.ip().is_loopback();
    let other: IpAddr = match (ip, is_loopback) {
        (IpAddr::V4(_), true) => Ipv6Addr::LOCALHOST.into(),
        (IpAddr::V4(_), false) => Ipv6Addr::UNSPECIFIED.into(),
        (IpAddr::V6(_), true) => Ipv4Addr::LOCALHOST.into(),
        (IpAddr::V6(_), false) => Ipv4Addr::UNSPECIFIED.into(),
    };
    (other, if ip.is_unspecified() { addr.port() } else { 0 }).into()
}

/// Returns the settings of the connections that a node opens.
pub(super) fn node_dial_config(congestion: CongestionControl) -> QuicTransportConfig {
    transport_config(IDLE_TIMEOUT, KEEP_ALIVE_INTERVAL, congestion)
}

/// Returns the settings of the connections that a client opens.
pub(super) fn client_dial_config(congestion: CongestionControl) -> QuicTransportConfig {
    transport_config(CLIENT_IDLE_TIMEOUT, CLIENT_KEEP_ALIVE_INTERVAL, congestion)
}

fn transport_config(
    idle: Duration,
    keep_alive: Duration,
    congestion: CongestionControl,
) -> QuicTransportConfig {
    let idle = idle.try_into().expect("the timeout is within QUIC's range");
    QuicTransportConfig::builder()
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(1))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(VarInt::from_u32(RECEIVE_WINDOW_BYTES))
        // `admitted` enlarges this window once the peer is identified.
        .receive_window(VarInt::from_u32(UNADMITTED_WINDOW_BYTES))
        .send_window(SEND_WINDOW_BYTES)
        .congestion_controller_factory(Arc::new(congestion))
        .initial_rtt(INITIAL_RTT)
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(keep_alive)
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio_real::test(crate = "tokio_real")]
    async fn node_with_a_specific_address_opens_no_other_socket() {
        let families = |ip: &str, has_relay| Families::of_node(ip.parse().unwrap(), has_relay);
        for ip in ["0.0.0.0", "::", "127.0.0.1", "::1"] {
            assert_eq!(families(ip, false), Families::Both);
        }
        assert_eq!(families("10.0.0.1", true), Families::Both);

        let [ipv4, ipv6] = ["127.0.0.1:0", "[::1]:0"].map(|it| it.parse().unwrap());
        let config = IrohConfig { secret: Secret::generate(), bind: ipv4 };
        let (traversal, congestion) = Default::default();
        let bound = Endpoints::bind(&config, &traversal, congestion, families("10.0.0.1", false));
        let endpoints = bound.await.unwrap();
        let mut addresses = vec![ipv6, ipv4];
        assert_eq!(endpoints.for_peer(&mut addresses).await.unwrap().bound_sockets().len(), 1);
        assert_eq!(addresses, [ipv4]);
        let error = endpoints.for_peer(&mut vec![ipv6]).await.unwrap_err();
        assert!(error.to_string().contains("wildcard address"), "{error}");
        endpoints.close().await;
    }
}
