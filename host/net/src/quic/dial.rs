//! Opens a stream to a peer: resolves its name, connects, sends a hello and awaits the welcome.
//!
//! Guarantees that no request is sent before the welcome frame arrives, so a request that fails
//! here was never executed.

use std::{io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use iroh::{
    Endpoint, EndpointAddr, EndpointId,
    endpoint::{
        ConnectOptions, Connection, ConnectionError, QuicTransportConfig, SendStream, VarInt,
    },
};
use tokio_real::{net::lookup_host, time::timeout};

use super::close::{CloseCode, ConnectionEnd};
use super::reader::FrameReader;
use crate::address::Address;
use crate::error::{Cause, NetError};
use crate::frame::{Frame, FrameKind, encode_frames};
use crate::limits::{
    DIAL_TIMEOUT, FRAME_HEADER_BYTES, IDLE_TIMEOUT, RECEIVE_WINDOW_BYTES, REPLY_BYTES_MAX,
};
use crate::peer::PeerAddr;
use crate::transport::Purpose;

/// Returns a connection and its stream, once the peer has admitted this process.
pub(super) async fn open(
    endpoint: &Endpoint,
    config: QuicTransportConfig,
    to: PeerAddr,
    purpose: Purpose,
) -> Result<(Connection, SendStream, FrameReader), NetError> {
    let id = EndpointId::from_bytes(to.id.as_bytes());
    let id = id.map_err(|error| unreachable(to, Arc::new(error)))?;
    let sockets = resolve(to.addr).await.map_err(|error| unreachable(to, Arc::new(error)))?;
    let addr = sockets.into_iter().fold(EndpointAddr::new(id), EndpointAddr::with_ip_addr);
    let options = ConnectOptions::new().with_transport_config(config);
    let connecting = endpoint.connect_with_opts(addr, purpose.alpn(), options).await;
    let connecting = connecting.map_err(|error| unreachable(to, Arc::new(error)))?;
    // A client's idle timeout is too long for skipping a dead node.
    let limit = if purpose == Purpose::Client { IDLE_TIMEOUT } else { DIAL_TIMEOUT };
    let connection = timeout(limit, connecting).await;
    let connection = connection.map_err(|_| unreachable(to, Arc::new(ConnectionEnd::Timeout)))?;
    let connection = connection.map_err(|error| unreachable(to, Arc::new(error)))?;
    match greet(&connection, purpose).await {
        Ok((send, frames)) => Ok((connection, send, frames)),
        Err(end) => Err(refused_or_unreachable(to, end.close(&connection))),
    }
}

/// Resolves an address to socket addresses, which are all tried concurrently.
async fn resolve(addr: Address) -> io::Result<Vec<SocketAddr>> {
    match addr {
        Address::Ip(addr) => Ok(vec![addr]),
        Address::Name(name, port) => Ok(lookup_host((name.as_str(), port)).await?.collect()),
    }
}

/// Sends the stream's purpose and waits for the welcome.
async fn greet(
    connection: &Connection,
    purpose: Purpose,
) -> Result<(SendStream, FrameReader), ConnectionEnd> {
    let (mut send, recv) = connection.open_bi().await.map_err(|_| ConnectionEnd::Lost)?;
    let body = Bytes::copy_from_slice(&[purpose.to_byte()]);
    let hello = Frame { id: 0, kind: FrameKind::Hello, body };
    send.write_all_chunks(&mut encode_frames([hello])).await.map_err(|_| ConnectionEnd::Lost)?;
    let mut frames = FrameReader::new(recv);
    frames.next(&[FrameKind::Welcome]).await?;
    frames.decoder.set_limit(FRAME_HEADER_BYTES + REPLY_BYTES_MAX);
    connection.set_receive_window(VarInt::from_u32(RECEIVE_WINDOW_BYTES));
    Ok((send, frames))
}

fn refused_or_unreachable(peer: PeerAddr, cause: Cause) -> NetError {
    let closed = cause.downcast_ref::<ConnectionError>().and_then(CloseCode::of);
    match closed {
        Some((CloseCode::Refused, reason)) => NetError::Refused { peer, reason },
        _ => unreachable(peer, cause),
    }
}

pub(super) fn unreachable(peer: PeerAddr, source: Cause) -> NetError {
    NetError::Unreachable { peer, source }
}
