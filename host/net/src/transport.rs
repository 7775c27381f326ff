//! The network interface of nodes and clients: sending and handling requests.
//!
//! This repository has three implementations: [`IrohTransport`](crate::IrohTransport) on real
//! sockets, an in-process transport for the embedded node, and a simulated transport in the tests
//! package. The node's `MemberTransport` wraps one of them and looks up member addresses. All
//! provide the same guarantees. A request is delivered at most once, and only to the holder of the
//! destination key. Requests and replies may arrive in any order.
//! [`NetError::is_ambiguous`](crate::NetError::is_ambiguous) is false only if the request was
//! definitely not executed.

use std::{net::IpAddr, pin::Pin, time::Duration};

use aspen_core::ids::Owner;
use bytes::Bytes;

use crate::error::NetError;
use crate::peer::{PeerAddr, PeerId};

/// A boxed `'static` future that can be sent between threads.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Sends requests to peers.
pub trait Transport: Send + Sync + 'static {
    /// Returns this process's identity and the address that its socket is bound to.
    fn local(&self) -> PeerAddr;

    /// Sends a request to `to` and waits for the reply, connecting first if necessary.
    ///
    /// `deadline` limits the time without progress. It restarts while the peer is receiving this
    /// request or an earlier one on the same connection, and while a large reply is arriving.
    ///
    /// Dropping the future cancels the request, but the peer may still execute it. The reply is a
    /// slice of a larger buffer, so copy a small reply before retaining it.
    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>>;

    /// Waits until there is a connection to a peer, without sending a request. Dropping the future
    /// does not cancel the dial. A connectionless transport succeeds immediately.
    fn connect(&self, _to: &PeerAddr, _purpose: Purpose) -> BoxFuture<Result<(), NetError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the path of this process's connections to a peer, or `None` if it has opened none.
    fn path(&self, _peer: PeerId) -> Option<NetworkPath> {
        None
    }

    /// Describes the failure if this transport has a relay but is not connected to it.
    fn relay_error(&self) -> Option<String> {
        None
    }

    /// Returns the peers that have closed a connection gracefully since the last call. They are
    /// shutting down, so requests to them would time out. The list is empty for a connectionless
    /// transport.
    fn left(&self) -> Vec<PeerAddr> {
        vec![]
    }

    /// Returns true if a request would use an established connection. Always false if the transport
    /// does not track connections.
    fn is_connected(&self, _peer: &PeerAddr, _purpose: Purpose) -> bool {
        false
    }

    /// Returns a counter that increases with every packet received from a peer, including
    /// acknowledgements. While a request is unanswered, a live peer sends at least one packet every
    /// [`KEEP_ALIVE_INTERVAL`](crate::limits::KEEP_ALIVE_INTERVAL). Always 0 if the transport does
    /// not count packets.
    fn packets_from(&self, _peer: &PeerAddr, _purpose: Purpose) -> u64 {
        0
    }

    /// Returns the smoothed round-trip time (RFC 9002, section 5.3), including queuing delay at
    /// both ends. Returns zero if there is no connection or the transport does not measure
    /// round-trip times.
    fn round_trip(&self, _peer: &PeerAddr, _purpose: Purpose) -> Duration {
        Duration::ZERO
    }
}

/// The way that packets travel to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkPath {
    /// Over UDP, possibly after hole punching.
    Direct,
    /// Through the relay server.
    Relayed,
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The peer's authenticated public key.
    pub id: PeerId,
    /// The connection's initial source address, or `None` if it is relayed or has no socket.
    pub ip: Option<IpAddr>,
}

impl From<PeerId> for Origin {
    fn from(id: PeerId) -> Origin {
        Origin { id, ip: None }
    }
}

/// Handles requests from peers.
pub trait Handler: Send + Sync + 'static {
    /// Decides whether `from` may send requests for this purpose. Called immediately after the
    /// handshake. A peer that opens a data or snapshot connection must first pass the check for
    /// Raft. On rejection, the error message is sent to the peer.
    fn admit(&self, from: Origin, purpose: Purpose) -> Result<(), String>;

    /// Returns the owner whose share is charged for an admitted client's connections and requests.
    fn owner(&self, _from: PeerId) -> Owner {
        Owner::ADMIN
    }

    /// Waits until an admitted peer must be disconnected, which cancels its requests in flight. If
    /// it reconnects, it must be admitted again.
    fn dismissed(&self, _from: PeerId, _purpose: Purpose) -> BoxFuture<()> {
        Box::pin(std::future::pending())
    }

    /// Answers one request.
    ///
    /// Each request runs in its own task. When the connection or the transport closes, the task is
    /// canceled at its next await point, so work that must run to completion should be spawned
    /// separately. The transport does not recover from a panic.
    fn handle(&self, from: Origin, purpose: Purpose, body: Bytes) -> BoxFuture<Bytes>;
}

/// The purpose of a connection. Each combination of peer and purpose has its own connection, with
/// its own queues and congestion window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Purpose {
    /// Heartbeats, votes and other small, latency-sensitive messages between nodes.
    Raft = 1,
    /// Bulk snapshot transfers between nodes.
    Snapshot = 2,
    /// Client requests, sent directly or forwarded by another node.
    Client = 3,
    /// Log entries and other messages between nodes that may be large.
    Data = 4,
}

impl Purpose {
    /// Returns the protocol that carries this purpose, as negotiated in the handshake.
    pub const fn alpn(self) -> &'static [u8] {
        match self {
            Self::Raft | Self::Data | Self::Snapshot => b"aspen/raft/1",
            Self::Client => b"aspen/client/1",
        }
    }

    /// Encodes the purpose as the byte sent in a hello frame.
    pub const fn to_byte(self) -> u8 {
        self as u8
    }

    /// Decodes the purpose byte of a hello frame.
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Raft),
            2 => Some(Self::Snapshot),
            3 => Some(Self::Client),
            4 => Some(Self::Data),
            _ => None,
        }
    }
}
