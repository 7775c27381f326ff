//! Opens a stream to a peer: resolves its name, connects, sends a hello and awaits the welcome.
//!
//! Guarantees that no request is sent before the welcome frame arrives, so a request that fails
//! here was never executed.

use std::{io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use iroh::{
    Endpoint, EndpointAddr, EndpointId,
    endpoint::{Connection, ConnectionError, RecvStream, SendStream, VarInt},
};
use tokio_real::{
    io::AsyncReadExt,
    net::lookup_host,
    time::{Instant, timeout},
};

use super::{
    close::{CloseCode, ConnectionEnd, cause_of},
    link::{Link, WelcomedStream},
    links::LinkEntry,
};
use crate::address::Address;
use crate::error::{Cause, NetError};
use crate::frame::{Frame, FrameDecoder, FrameKind, encode_frames};
use crate::limits::{
    DIAL_TIMEOUT, FRAME_HEADER_BYTES, HELLO_BYTES_MAX, IDLE_TIMEOUT, RECEIVE_WINDOW_BYTES,
    REPLY_BYTES_MAX,
};
use crate::peer::PeerAddr;
use crate::transport::Purpose;

/// Runs one link: dials, notifies waiting callers, and transfers data until the link closes.
pub(super) async fn run(endpoint: Endpoint, to: PeerAddr, purpose: Purpose, entry: LinkEntry) {
    let begun = Instant::now();
    let opened = match timeout(DIAL_TIMEOUT, open(&endpoint, to, purpose)).await {
        Ok(opened) => opened,
        Err(_) => Err(unreachable(to, Arc::new(ConnectionEnd::Timeout))),
    };
    if opened.is_err() && begun.elapsed() >= IDLE_TIMEOUT {
        entry.record_unanswered_dial(begun);
    }
    // A link must not keep the socket alive, because `close` waits for this task and then releases
    // the socket.
    drop(endpoint);
    match opened {
        Ok(opened) => {
            let link = Arc::new(Link::new(to, opened.connection.clone()));
            entry.report(Ok(link.clone()));
            link.clone().run(opened).await;
            if link.was_closed_by_peer() {
                entry.record_departure();
            }
        }
        Err(error) => entry.report(Err(error)),
    }
}

async fn open(
    endpoint: &Endpoint,
    to: PeerAddr,
    purpose: Purpose,
) -> Result<WelcomedStream, NetError> {
    let id = EndpointId::from_bytes(to.id.as_bytes());
    let id = id.map_err(|error| unreachable(to, Arc::new(error)))?;
    let sockets = resolve(to.addr).await.map_err(|error| unreachable(to, Arc::new(error)))?;
    let addr = sockets.into_iter().fold(EndpointAddr::new(id), EndpointAddr::with_ip_addr);
    let connection = endpoint.connect(addr, purpose.alpn()).await;
    let connection = connection.map_err(|error| unreachable(to, Arc::new(error)))?;
    match greet(&connection, purpose).await {
        Ok((send, recv, decoder)) => {
            connection.set_receive_window(VarInt::from_u32(RECEIVE_WINDOW_BYTES));
            Ok(WelcomedStream { connection, send, recv, decoder })
        }
        Err(cause) => {
            connection.close(CloseCode::Closing.to_varint(), b"");
            Err(refused_or_unreachable(to, cause))
        }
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
) -> Result<(SendStream, RecvStream, FrameDecoder), Cause> {
    let lost = || cause_of(connection);
    let (mut send, mut recv) = connection.open_bi().await.map_err(|_| lost())?;
    let body = Bytes::copy_from_slice(&[purpose.to_byte()]);
    let hello = Frame { id: 0, kind: FrameKind::Hello, body };
    send.write_all_chunks(&mut encode_frames([hello])).await.map_err(|_| lost())?;
    let mut decoder = FrameDecoder::new(HELLO_BYTES_MAX);
    loop {
        if let Some(frame) = decoder.next().map_err(|error| Arc::new(error) as Cause)? {
            if frame.kind != FrameKind::Welcome {
                return Err(Arc::new(ConnectionEnd::Unwelcome));
            }
            decoder.set_limit(FRAME_HEADER_BYTES + REPLY_BYTES_MAX);
            return Ok((send, recv, decoder));
        }
        let read = recv.read_buf(decoder.space()).await.map_err(|_| lost())?;
        if read == 0 {
            return Err(lost());
        }
    }
}

fn refused_or_unreachable(peer: PeerAddr, cause: Cause) -> NetError {
    let closed = cause.downcast_ref::<ConnectionError>().and_then(CloseCode::of);
    match closed {
        Some((CloseCode::Refused, reason)) => NetError::Refused { peer, reason },
        _ => unreachable(peer, cause),
    }
}

fn unreachable(peer: PeerAddr, source: Cause) -> NetError {
    NetError::Unreachable { peer, source }
}
