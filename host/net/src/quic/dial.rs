//! Opens a stream to a peer: resolves its name, connects and sends a hello.
//!
//! Guarantees that a request that fails here was never sent. Requests follow the hello without
//! waiting for the welcome, which saves a round trip, so a link may still be rejected (`link.rs`).

use std::{io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use iroh::{
    EndpointAddr, EndpointId,
    endpoint::{
        ConnectOptions, ConnectingError, Connection, ConnectionError, QuicTransportConfig,
        SendStream, TransportErrorCode, VarInt,
    },
};
use tokio_real::{net::lookup_host, time::timeout};

use super::close::{CloseCode, ConnectionEnd};
use super::endpoint::Endpoints;
use super::reader::FrameReader;
use super::traversal::Traversal;
use crate::address::Address;
use crate::error::{Cause, NetError};
use crate::frame::{Frame, FrameKind, encode_frames};
use crate::limits::{
    CONNECTION_WINDOW_BYTES, DIAL_TIMEOUT, FRAME_HEADER_BYTES, IDLE_TIMEOUT, SMALL_BODY_BYTES_MAX,
};
use crate::peer::PeerAddr;
use crate::transport::Purpose;

/// Returns a connection and its stream. The peer has not admitted this process yet.
pub(super) async fn open(
    endpoints: &Endpoints,
    traversal: &Traversal,
    config: QuicTransportConfig,
    to: PeerAddr,
    purpose: Purpose,
) -> Result<(Connection, SendStream, FrameReader), NetError> {
    let id = EndpointId::from_bytes(to.id.as_bytes());
    let id = id.map_err(|error| unreachable(to, Arc::new(error)))?;
    let mut sockets = match resolve(to.addr).await {
        Ok(sockets) => sockets,
        // The name may be known only inside the peer's own network.
        Err(_) if traversal.relay.is_some() => vec![],
        Err(error) => return Err(unreachable(to, Arc::new(error))),
    };
    let endpoint =
        endpoints.for_peer(&mut sockets).await.map_err(|cause| unreachable(to, cause))?;
    let addr = sockets.into_iter().fold(EndpointAddr::new(id), EndpointAddr::with_ip_addr);
    let addr = traversal.with_relay(addr);
    let alpn = traversal.alpn(purpose);
    let options = ConnectOptions::new().with_transport_config(config);
    let connecting = endpoint.connect_with_opts(addr, alpn, options).await;
    let connecting = connecting.map_err(|error| unreachable(to, Arc::new(error)))?;
    // A client's idle timeout is too long for skipping a dead node.
    let limit = if purpose == Purpose::Client { IDLE_TIMEOUT } else { DIAL_TIMEOUT };
    let connection = timeout(limit, connecting).await;
    let connection = connection.map_err(|_| unreachable(to, Arc::new(ConnectionEnd::Timeout)))?;
    let connection = connection.map_err(|error| unreachable(to, handshake_failure(error)))?;
    match greet(&connection, &traversal.delegation, purpose).await {
        Ok((send, frames)) => Ok((connection, send, frames)),
        Err(end) => Err(refused_or_unreachable(to, end.close(&connection))),
    }
}

/// Reports QUIC's `CONNECTION_REFUSED` as the corresponding I/O error.
fn handshake_failure(error: ConnectingError) -> Cause {
    match error {
        ConnectingError::ConnectionError {
            source: ConnectionError::ConnectionClosed(close),
            ..
        } if close.error_code == TransportErrorCode::CONNECTION_REFUSED => {
            let reason = "connection refused; the node is starting or overloaded";
            Arc::new(io::Error::new(io::ErrorKind::ConnectionRefused, reason))
        }
        error => Arc::new(error),
    }
}

/// Resolves an address to socket addresses, which are all tried concurrently.
async fn resolve(addr: Address) -> io::Result<Vec<SocketAddr>> {
    match addr {
        // A node with a wildcard address is reachable only through the relay.
        Address::Ip(addr) if addr.ip().is_unspecified() => Ok(vec![]),
        Address::Ip(addr) => Ok(vec![addr]),
        Address::Name(name, port) => Ok(lookup_host((name.as_str(), port)).await?.collect()),
    }
}

/// Sends the stream's purpose.
async fn greet(
    connection: &Connection,
    delegation: &[u8],
    purpose: Purpose,
) -> Result<(SendStream, FrameReader), ConnectionEnd> {
    let (mut send, recv) = connection.open_bi().await.map_err(|_| ConnectionEnd::Lost)?;
    send.write_all(delegation).await.map_err(|_| ConnectionEnd::Lost)?;
    let body = Bytes::copy_from_slice(&[purpose.to_byte()]);
    let hello = Frame { id: 0, kind: FrameKind::Hello, body };
    send.write_all_chunks(&mut encode_frames([hello])).await.map_err(|_| ConnectionEnd::Lost)?;
    Ok((send, FrameReader::new(recv)))
}

/// Waits for the welcome, and then lifts the limits of the handshake.
pub(super) async fn admitted(
    connection: &Connection,
    frames: &mut FrameReader,
) -> Result<(), ConnectionEnd> {
    frames.next(&[FrameKind::Welcome]).await?;
    frames.decoder.set_limit(FRAME_HEADER_BYTES + SMALL_BODY_BYTES_MAX);
    connection.set_receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES));
    Ok(())
}

fn refused_or_unreachable(peer: PeerAddr, cause: Cause) -> NetError {
    rejection(peer, &cause).unwrap_or_else(|| unreachable(peer, cause))
}

/// Returns an error if the peer closed the connection without admitting this process, and therefore
/// without executing any request.
pub(super) fn rejection(peer: PeerAddr, cause: &Cause) -> Option<NetError> {
    match cause.downcast_ref::<ConnectionError>().and_then(CloseCode::of)? {
        (CloseCode::Refused, reason) => Some(NetError::Refused { peer, reason }),
        (CloseCode::Busy, _) => Some(unreachable(peer, cause.clone())),
        _ => None,
    }
}

pub(super) fn unreachable(peer: PeerAddr, source: Cause) -> NetError {
    NetError::Unreachable { peer, source }
}
