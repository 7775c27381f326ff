//! Network errors.
//!
//! Guarantees that every error reports whether the peer may have executed the request:
//! [`NetError::is_ambiguous`]. A request that definitely did not execute can be retried anywhere.
//! Otherwise, retry only with the same session and sequence number, or after a read has shown
//! whether the request took effect. Messages identify a peer by its address, which is more readable
//! than its 64-digit key.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use snafu::Snafu;

use crate::frame::FrameError;
use crate::peer::PeerAddr;

/// The underlying error, shared by all requests that failed because of it.
pub type Cause = Arc<dyn std::error::Error + Send + Sync>;

/// A request, or binding the socket, failed.
#[derive(Debug, Snafu, Clone)]
#[snafu(visibility(pub(crate)))]
pub enum NetError {
    /// The socket could not be bound.
    #[snafu(display("cannot bind {addr}"))]
    Bind {
        /// The requested address.
        addr: SocketAddr,
        source: Cause,
    },
    /// Could not connect: the peer is down, has moved, is busy, or is not serving yet.
    #[snafu(display("peer {} is unreachable", peer.addr))]
    Unreachable { peer: PeerAddr, source: Cause },
    /// The peer is reachable but refused to admit this process for this purpose.
    #[snafu(display("peer {} refused the connection: {reason}", peer.addr))]
    Refused {
        peer: PeerAddr,
        /// The reason given by the peer.
        reason: String,
    },
    /// No reply arrived before the deadline.
    #[snafu(display("no reply from {} after {after:.1?}", peer.addr))]
    Deadline {
        peer: PeerAddr,
        /// The deadline.
        after: Duration,
        /// True if the request had left this process.
        sent: bool,
    },
    /// The connection was lost before the reply arrived.
    #[snafu(display("connection to {} was lost", peer.addr))]
    ConnectionLost {
        peer: PeerAddr,
        /// True if the request had left this process.
        sent: bool,
        source: Cause,
    },
    /// The peer sent a malformed frame, and the connection was closed.
    #[snafu(display("peer {} violated the protocol", peer.addr))]
    Malformed {
        peer: PeerAddr,
        /// True if the request had left this process.
        sent: bool,
        /// The decoding error.
        source: FrameError,
    },
    /// The peer accepted the request but reported that it cannot reply.
    #[snafu(display("peer {} did not reply: {cause}", peer.addr))]
    Unanswered { peer: PeerAddr, cause: NoReplyCause },
    /// The request exceeds the maximum frame size.
    #[snafu(display("request is {bytes} bytes; the limit is {limit}"))]
    TooLarge {
        /// Body size in bytes.
        bytes: usize,
        /// [`BODY_BYTES_MAX`](crate::limits::BODY_BYTES_MAX).
        limit: usize,
    },
    /// This transport is closed.
    #[snafu(display("transport is closed"))]
    Closed,
    /// An embedded store has closed itself. The request was not delivered.
    #[snafu(display("the store closed after an internal error (a panic); open it again"))]
    Panicked,
}

/// The reason a peer did not reply to a request that it accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoReplyCause {
    /// The reply exceeds the maximum frame size.
    ReplyTooLarge,
    /// The handler exited without replying.
    HandlerFailed,
}

impl NetError {
    /// Returns true if a process at the peer's address declined the handshake, because it is not
    /// serving yet or is overloaded. The process is not authenticated.
    pub fn is_declined(&self) -> bool {
        let Self::Unreachable { source, .. } = self else { return false };
        let error = source.downcast_ref::<std::io::Error>();
        error.is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
    }

    /// Returns true if the peer may have executed the request. If the result is false, the request
    /// has not been executed and never will be.
    pub fn is_ambiguous(&self) -> bool {
        match self {
            Self::Bind { .. } | Self::Unreachable { .. } | Self::Refused { .. } => false,
            Self::TooLarge { .. } | Self::Closed | Self::Panicked => false,
            Self::Unanswered { .. } => true,
            Self::Deadline { sent, .. }
            | Self::ConnectionLost { sent, .. }
            | Self::Malformed { sent, .. } => *sent,
        }
    }
}

#[cfg_attr(madsim, expect(dead_code, reason = "only the QUIC transport sends this value"))]
impl NoReplyCause {
    pub(crate) const fn to_byte(self) -> u8 {
        match self {
            Self::ReplyTooLarge => 1,
            Self::HandlerFailed => 2,
        }
    }

    /// Unknown codes from newer versions are treated as `HandlerFailed`.
    pub(crate) fn from_body(body: &[u8]) -> Self {
        match body {
            [1] => Self::ReplyTooLarge,
            _ => Self::HandlerFailed,
        }
    }
}

impl fmt::Display for NoReplyCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ReplyTooLarge => "the reply exceeds the frame size limit",
            Self::HandlerFailed => "the request handler exited unexpectedly",
        })
    }
}
