//! The reasons for closing a connection, as seen from either end.

use std::sync::Arc;

use iroh::endpoint::{Connection, ConnectionError, VarInt};
use snafu::Snafu;

use crate::error::Cause;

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
    /// The peer stopped reading its replies for too long.
    Stalled = 5,
    /// The peer must reconnect and pass the admission check again.
    Dismissed = 6,
}

/// A connection failure that has no corresponding QUIC error.
#[derive(Debug, Snafu)]
pub(super) enum ConnectionEnd {
    /// The peer accepted no data for `WRITE_STALL_MAX`.
    #[snafu(display("peer stopped reading"))]
    Stalled,
    /// No packet arrived, although QUIC's idle timer has not expired.
    #[snafu(display("peer stopped responding"))]
    Silent,
    /// The peer finished its stream and left the connection open.
    #[snafu(display("peer closed the stream"))]
    Stream,
    /// Connecting and being admitted took longer than `DIAL_TIMEOUT`.
    #[snafu(display("connection attempt timed out"))]
    Timeout,
    /// The first frame was not a welcome frame.
    #[snafu(display("peer did not complete the handshake"))]
    Unwelcome,
}

/// Returns the cause of a failed read or write on a connection.
pub(super) fn cause_of(connection: &Connection) -> Cause {
    match connection.close_reason() {
        Some(error) => Arc::new(error),
        None => Arc::new(ConnectionEnd::Stream),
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
    /// Returns the code as a QUIC variable-length integer.
    pub fn to_varint(self) -> VarInt {
        VarInt::from_u32(u32::from(self as u8))
    }

    /// Returns the peer's close code and reason, or `None` if the connection was closed locally or
    /// the code is unknown.
    pub fn of(error: &ConnectionError) -> Option<(Self, String)> {
        const CODES: [CloseCode; 6] = [
            CloseCode::Closing,
            CloseCode::Refused,
            CloseCode::Malformed,
            CloseCode::Busy,
            CloseCode::Stalled,
            CloseCode::Dismissed,
        ];
        let ConnectionError::ApplicationClosed(close) = error else {
            return None;
        };
        let code = CODES.into_iter().find(|code| code.to_varint() == close.error_code)?;
        Some((code, String::from_utf8_lossy(&close.reason).into_owned()))
    }
}
