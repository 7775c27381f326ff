//! Accepts incoming connections: handshake, admission, hello, and then `serve`.
//!
//! Until it is admitted, a peer is limited to a small receive window and one hello frame, which it
//! must send within a few seconds. Node and client connections are counted separately, so neither
//! can exhaust the other's slots, and each tenant has a share of the client slots. An unauthorized
//! peer is rejected as soon as its key is known. Senders with unvalidated addresses get at most
//! half of the handshake slots.
//!
//! Also defines `HandlerSlot`, which holds the handler only while the transport is serving.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};

use aspen_core::ids::Owner;
use iroh::{
    Endpoint,
    endpoint::{Connection, Incoming, IncomingAddr, RecvStream, SendStream, VarInt},
};
use snafu::{OptionExt, ensure};
use tokio_real::{
    io::AsyncReadExt,
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::timeout,
};
use tracing::debug;

use super::{
    close::CloseCode,
    lock::lock,
    serve::{self, InFlight},
    silent_dials::SilentDials,
};
use crate::frame::{
    Frame, FrameDecoder, FrameError, FrameKind, OutOfPlaceSnafu, PurposeSnafu, encode_frames,
};
use crate::limits::{
    CLIENT_CONNECTIONS_MAX, FRAME_BYTES_MAX, HANDSHAKES_MAX, HELLO_BYTES_MAX, HELLO_TIMEOUT,
    NODE_CONNECTIONS_MAX, REASON_BYTES_MAX, RECEIVE_WINDOW_BYTES,
};
use crate::peer::PeerId;
use crate::pool::{PoolSlot, SharedPool};
use crate::transport::{Handler, Origin, Purpose};

/// The slots available for incoming connections.
#[derive(Debug)]
struct Places {
    handshakes: Arc<Semaphore>,
    nodes: SharedPool,
    clients: SharedPool,
    /// The in-flight request limits shared by all of a tenant's connections.
    tenants: Mutex<BTreeMap<Owner, Weak<InFlight>>>,
}

/// The close code and reason for a rejected connection.
struct Rejection(CloseCode, String);

/// Accepts connections until the endpoint closes or the task is aborted. All accepted connections
/// are closed when the task ends.
pub(super) async fn run(endpoint: Endpoint, handler: Arc<HandlerSlot>, silent_dials: SilentDials) {
    let places = Arc::new(Places::new());
    let mut connections = JoinSet::new();
    while let Some(incoming) = endpoint.accept().await {
        while connections.try_join_next().is_some() {}
        let is_crowded = places.handshakes.available_permits() <= HANDSHAKES_MAX / 2;
        if is_crowded && !incoming.remote_addr_validated() {
            // Request address validation (RFC 9000, section 8.1.2). This fails only if the address
            // is already validated.
            let _ = incoming.retry();
            continue;
        }
        let place = places.handshakes.clone().try_acquire_owned();
        match (handler.get(), place) {
            (Some(handler), Ok(place)) => {
                connections.spawn(connection(
                    incoming,
                    handler,
                    places.clone(),
                    place,
                    silent_dials.clone(),
                ));
            }
            // The transport is not serving or is overloaded. In both cases the peer should retry.
            _ => incoming.refuse(),
        }
    }
    connections.join_all().await;
}

/// Handles one connection from its first packet until it closes.
async fn connection(
    incoming: Incoming,
    handler: Arc<dyn Handler>,
    places: Arc<Places>,
    handshake: OwnedSemaphorePermit,
    silent_dials: SilentDials,
) {
    let ip = match incoming.remote_addr() {
        IncomingAddr::Ip(socket) => Some(socket.ip().to_canonical()),
        _ => None,
    };
    let Ok(connecting) = incoming.accept() else {
        return;
    };
    let Ok(Ok(connection)) = timeout(HELLO_TIMEOUT, connecting).await else {
        return;
    };
    let from = Origin { id: PeerId::from_bytes(*connection.remote_id().as_bytes()), ip };
    let mut streams = None;
    // From this point on, the connection counts against the peer's own share, no matter how long
    // its hello takes.
    let slot = places.take(&connection, from, &*handler);
    drop(handshake);
    let welcomed = async {
        let slot = slot?;
        welcome(&connection, &mut streams, from, &*handler).await.map(|it| (it, slot))
    };
    match (timeout(HELLO_TIMEOUT, welcomed).await, streams) {
        (Ok(Ok(((purpose, decoder), slot))), Some((send, recv))) => {
            let tenant = places.in_flight(slot.owner());
            let stream = serve::Stream { purpose, send, recv, decoder, tenant };
            serve::run(connection, stream, from, handler, silent_dials).await;
        }
        (admission, streams) => {
            let no_hello = || Rejection(CloseCode::Busy, "no hello frame received".to_owned());
            let turned = admission.ok().and_then(Result::err).unwrap_or_else(no_hello);
            let Rejection(code, reason) = turned;
            debug!(from = %from.id, ?code, reason, "connection rejected");
            connection.close(code.to_varint(), shorten(&reason).as_bytes());
            // Drop the streams last: if a stream closes before its connection, the peer does not
            // receive the close reason.
            drop(streams);
        }
    }
}

/// Reads the hello frame and replies with a welcome frame. The caller keeps the streams even on
/// failure.
async fn welcome(
    connection: &Connection,
    streams: &mut Option<(SendStream, RecvStream)>,
    from: Origin,
    handler: &dyn Handler,
) -> Result<(Purpose, FrameDecoder), Rejection> {
    let accepted = connection.accept_bi().await.map_err(|_| Rejection::gone())?;
    let (send, recv) = streams.insert(accepted);
    let mut decoder = FrameDecoder::new(HELLO_BYTES_MAX);
    let purpose = read_hello(recv, &mut decoder, connection.alpn()).await?;
    if purpose == Purpose::Snapshot {
        handler.admit(from, purpose).map_err(Rejection::refused)?;
    }
    connection.set_receive_window(VarInt::from_u32(RECEIVE_WINDOW_BYTES));
    decoder.set_limit(FRAME_BYTES_MAX);
    let welcome = Frame { id: 0, kind: FrameKind::Welcome, body: Default::default() };
    let welcome = &mut encode_frames([welcome]);
    send.write_all_chunks(welcome).await.map_err(|_| Rejection::gone())?;
    Ok((purpose, decoder))
}

async fn read_hello(
    recv: &mut RecvStream,
    decoder: &mut FrameDecoder,
    alpn: &[u8],
) -> Result<Purpose, Rejection> {
    loop {
        if let Some(frame) = decoder.next()? {
            return Ok(purpose_of(&frame, alpn)?);
        }
        match recv.read_buf(decoder.space()).await {
            Ok(0) | Err(_) => return Err(Rejection::gone()),
            Ok(_) => {}
        }
    }
}

/// Returns the purpose requested in a hello, if the negotiated protocol supports it.
fn purpose_of(frame: &Frame, alpn: &[u8]) -> Result<Purpose, FrameError> {
    let kind = frame.kind;
    ensure!(kind == FrameKind::Hello, OutOfPlaceSnafu { kind });
    let named = frame.body.first().copied().and_then(Purpose::from_byte);
    named.filter(|purpose| purpose.alpn() == alpn).context(PurposeSnafu)
}

/// Truncates a reason at a character boundary so that it fits in one packet.
fn shorten(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)]
}

impl Places {
    fn new() -> Self {
        Self {
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            nodes: SharedPool::new(NODE_CONNECTIONS_MAX),
            clients: SharedPool::new(CLIENT_CONNECTIONS_MAX),
            tenants: Mutex::default(),
        }
    }

    /// Runs the handler's admission check and acquires a connection slot for the peer.
    fn take(
        &self,
        connection: &Connection,
        from: Origin,
        handler: &dyn Handler,
    ) -> Result<PoolSlot, Rejection> {
        let is_client = connection.alpn() == Purpose::Client.alpn();
        let purpose = if is_client { Purpose::Client } else { Purpose::Raft };
        handler.admit(from, purpose).map_err(Rejection::refused)?;
        let owner = if is_client { handler.owner(from.id) } else { Owner::ADMIN };
        let slot = if is_client { &self.clients } else { &self.nodes }.take(owner);
        let whose = if owner.is_admin() { "" } else { " for this principal" };
        slot.ok_or_else(|| Rejection(CloseCode::Busy, format!("too many connections{whose}")))
    }

    /// Returns a tenant's in-flight request limits, or `None` for administrators and nodes.
    fn in_flight(&self, owner: Owner) -> Option<Arc<InFlight>> {
        if owner.is_admin() {
            return None;
        }
        let mut tenants = lock(&self.tenants);
        tenants.retain(|_, bounds| bounds.strong_count() > 0);
        let known = tenants.get(&owner).and_then(Weak::upgrade);
        let bounds = known.unwrap_or_else(|| Arc::new(InFlight::of_tenant()));
        tenants.insert(owner, Arc::downgrade(&bounds));
        Some(bounds)
    }
}

impl Rejection {
    fn refused(reason: String) -> Self {
        Self(CloseCode::Refused, reason)
    }

    /// Returns the rejection for a peer that has already disconnected and will never receive it.
    fn gone() -> Self {
        Self(CloseCode::Closing, "gone".to_owned())
    }
}

impl From<FrameError> for Rejection {
    fn from(error: FrameError) -> Self {
        Self(CloseCode::Malformed, error.to_string())
    }
}

/// The handler of a transport. `close` empties the slot, because a handler often holds a reference
/// to the transport, which forms a cycle.
#[derive(Default)]
pub(super) struct HandlerSlot(Mutex<Option<Arc<dyn Handler>>>);

impl HandlerSlot {
    /// Returns the handler, or `None` if the transport is not serving.
    pub fn get(&self) -> Option<Arc<dyn Handler>> {
        lock(&self.0).clone()
    }

    /// Installs the handler. Installing a second one is a bug.
    pub fn set(&self, handler: Arc<dyn Handler>) {
        let before = lock(&self.0).replace(handler);
        assert!(before.is_none(), "a handler is already installed");
    }

    /// Takes the handler out and drops it.
    pub fn empty(&self) {
        drop(lock(&self.0).take());
    }
}

impl fmt::Debug for HandlerSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.get().is_some() { "serving" } else { "not serving" })
    }
}
