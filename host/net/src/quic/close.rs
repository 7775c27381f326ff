//! The reasons for closing a connection, as seen from either end.

use std::sync::Arc;

use iroh::endpoint::{Connection, ConnectionError, VarInt};
use snafu::Snafu;

use crate::error::Cause;
use crate::frame::FrameError;
use crate::limits::REASON_BYTES_MAX;

/// The code in the last packet of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum CloseCode {
    /// The transport is shutting down.
    Closing = 1,
    /// The peer is not admitted; the text gives the reason.
    Refused = 2,
    /// The peer sent invalid frames; the message describes the error.
    Malformed = 3,
    /// Too many connections exist, or the peer's hello took too long. The peer should retry later.
    Busy = 4,
    /// The peer stopped reading for too long.
    Stalled = 5,
    /// The peer must reconnect and pass the admission check again.
    Dismissed = 6,
}

/// The reason that this process stops using a connection.
#[derive(Debug, Snafu)]
pub(super) enum ConnectionEnd {
    /// The peer accepted no data for `WRITE_STALL_MAX`.
    #[snafu(display("peer stopped reading"))]
    Stalled,
    /// No packet arrived, although QUIC's idle timer has not expired.
    #[snafu(display("peer stopped responding"))]
    Unresponsive,
    /// A read or write failed, because the stream or the whole connection is closed.
    #[snafu(display("peer closed the stream"))]
    Lost,
    /// The handshake or admission took too long.
    #[snafu(display("connection attempt timed out"))]
    Timeout,
    #[snafu(display("{source}"), context(false))]
    Malformed { source: FrameError },
    /// The server does not admit the peer, or no longer does.
    #[snafu(display("{reason}"))]
    Rejected { code: CloseCode, reason: String },
}

impl ConnectionEnd {
    /// Closes the connection and sends this reason to the peer. Returns the underlying error.
    pub fn close(self, connection: &Connection) -> Cause {
        let reason = self.to_string();
        let (code, cause): (_, Cause) = match self {
            Self::Malformed { source } => (CloseCode::Malformed, Arc::new(source)),
            Self::Rejected { code, .. } => (code, Arc::new(self)),
            Self::Stalled => (CloseCode::Stalled, Arc::new(self)),
            Self::Lost if let Some(error) = connection.close_reason() => return Arc::new(error),
            Self::Lost | Self::Unresponsive | Self::Timeout => (CloseCode::Closing, Arc::new(self)),
        };
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        connection.close(code.to_varint(), reason.as_bytes());
        cause
    }
}

/// Returns true if the peer closed the connection because its transport is shutting down.
pub(super) fn is_graceful_close(cause: &Cause) -> bool {
    // The code is 0 if iroh closed the connection before the serving task did.
    let codes = [VarInt::from_u32(0), CloseCode::Closing.to_varint()];
    match cause.downcast_ref::<ConnectionError>() {
        Some(ConnectionError::ApplicationClosed(close)) => codes.contains(&close.error_code),
        _ => false,
    }
}

impl CloseCode {
    /// Returns a rejection with this code.
    pub(super) fn because(self, reason: impl Into<String>) -> ConnectionEnd {
        ConnectionEnd::Rejected { code: self, reason: reason.into() }
    }

    /// Returns the code as a QUIC variable-length integer.
    pub fn to_varint(self) -> VarInt {
        VarInt::from_u32(u32::from(self as u8))
    }

    /// Returns the peer's close code and reason, or `None` if the connection was closed locally or
    /// the code is unknown.
    pub fn of(error: &ConnectionError) -> Option<(Self, String)> {
        use CloseCode::*;
        const CODES: [CloseCode; 6] = [Closing, Refused, Malformed, Busy, Stalled, Dismissed];
        let ConnectionError::ApplicationClosed(close) = error else {
            return None;
        };
        let code = CODES.into_iter().find(|code| code.to_varint() == close.error_code)?;
        Some((code, String::from_utf8_lossy(&close.reason).into_owned()))
    }
}
