//! The network interface of nodes and clients: sending and handling requests.
//!
//! Implementations in this repository: [`IrohTransport`](crate::IrohTransport) on real sockets, the
//! embedded node's inside one process, and the simulator's in the tests package. The node's
//! `MemberTransport` wraps one of them and looks up the addresses of members. All promise the same.
//! A request is delivered at most once, to the holder of the key. Replies come in any order. No
//! caller waits longer than the deadline. [`NetError::is_ambiguous`](crate::NetError::is_ambiguous)
//! is false only when certain.

use std::{net::IpAddr, pin::Pin, time::Duration};

use aspen_core::ids::Owner;
use bytes::Bytes;

use crate::error::NetError;
use crate::peer::{PeerAddr, PeerId};

/// A future that is `'static`, boxed and may change threads.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Sends requests to peers.
pub trait Transport: Send + Sync + 'static {
    /// Returns this process's identity and the address that its socket is bound to.
    fn local(&self) -> PeerAddr;

    /// Asks `to` and waits for its reply, connecting first if need be.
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

    /// Returns the peers that have closed a connection gracefully since the last call. They are
    /// shutting down, so requests to them would time out. Empty for a connectionless transport.
    fn left(&self) -> Vec<PeerAddr>;

    /// Returns a number that grows with each packet from a peer, acknowledgements included: a peer
    /// that lives sends one at least every
    /// [`KEEP_ALIVE_INTERVAL`](crate::limits::KEEP_ALIVE_INTERVAL). Always 0 for a transport that
    /// does not count.
    fn packets_from(&self, _peer: &PeerAddr, _purpose: Purpose) -> u64 {
        0
    }

    /// Returns the smoothed time from a packet to its acknowledgement (RFC 9002, section 5.3);
    /// queues at both ends count. Zero without a connection, and for a transport that does not
    /// measure.
    fn round_trip(&self, _peer: &PeerAddr, _purpose: Purpose) -> Duration {
        Duration::ZERO
    }
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The key that the peer has proved.
    pub id: PeerId,
    /// The address from which the connection began; `None` without a socket.
    pub ip: Option<IpAddr>,
}

impl From<PeerId> for Origin {
    fn from(id: PeerId) -> Origin {
        Origin { id, ip: None }
    }
}

/// Answers requests of peers.
pub trait Handler: Send + Sync + 'static {
    /// Decides if `from` may ask for this purpose; called right after the handshake. A connection
    /// for snapshots must be admitted for Raft first. The text gives the reason and is shown to the
    /// refused peer.
    fn admit(&self, from: Origin, purpose: Purpose) -> Result<(), String>;

    /// Returns the owner whose share the connections and requests of an admitted client count for.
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
    /// Each request runs as a task of its own. The task is dropped at its next await when the
    /// connection ends or the transport closes: work that must be finished belongs elsewhere. A
    /// panic is answered to the peer as [`NoReplyCause::HandlerFailed`](crate::NoReplyCause).
    fn handle(&self, from: Origin, purpose: Purpose, body: Bytes) -> BoxFuture<Bytes>;
}

/// The purpose of a stream. Each peer and purpose has its own connection with one stream, so bulk
/// traffic never delays other traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Purpose {
    /// Raft messages between nodes: small and urgent.
    Raft = 1,
    /// Snapshots between nodes: bulk.
    Snapshot = 2,
    /// Requests of clients, and of nodes that forward for them.
    Client = 3,
}

impl Purpose {
    /// Returns the protocol that carries this purpose, as negotiated in the handshake.
    pub const fn alpn(self) -> &'static [u8] {
        match self {
            Self::Raft | Self::Snapshot => b"aspen/raft/1",
            Self::Client => b"aspen/client/1",
        }
    }

    /// Returns the byte that stands for the purpose in a hello.
    pub const fn to_byte(self) -> u8 {
        self as u8
    }

    /// Reads the byte of a hello.
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Raft),
            2 => Some(Self::Snapshot),
            3 => Some(Self::Client),
            _ => None,
        }
    }
}
