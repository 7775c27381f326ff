//! Accepts incoming connections: handshake, admission, hello, and then `serve`.
//!
//! Until it is admitted, a peer is limited to a small receive window and one hello frame, which it
//! must send within a few seconds. Node and client connections are counted separately, so neither
//! can exhaust the other's slots, and each tenant has a share of the client slots. An unauthorized
//! peer is rejected as soon as its key is known. Senders with unvalidated addresses get at most
//! half of the handshake slots.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::ids::Owner;
use aspen_core::sync::Mutex;
use iroh::{
    Endpoint,
    endpoint::{Connection, Incoming, IncomingAddr, SendStream, VarInt},
};
use tokio_real::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::timeout,
};
use tracing::debug;

use super::{
    close::{CloseCode, ConnectionEnd},
    reader::FrameReader,
    serve::{self, InFlight},
    stalled_dials::StalledDials,
    traversal::{DELEGATED_ALPN, protocol, read_delegation},
};
use crate::frame::{Frame, FrameError, FrameKind, encode_frames};
use crate::limits::{
    CLIENT_CONNECTIONS_MAX, CONNECTION_WINDOW_BYTES, FRAME_HEADER_BYTES, NODE_CONNECTIONS_MAX,
    SMALL_BODY_BYTES_MAX, TENANT_BYTES_MAX, TENANT_REQUESTS_MAX,
};
use crate::peer::PeerId;
use crate::pool::{PoolSlot, SharedPool};
use crate::transport::{Handler, Origin, Purpose};

/// Maximum number of concurrent handshakes. Further connections are refused, and the peers retry.
const HANDSHAKES_MAX: usize = 256;

/// Time allowed between a peer's first packet and its complete hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The server side of a transport: its handler, and the slots for incoming connections.
pub(super) struct Server {
    /// Set while the transport is serving. `close` removes the handler, which often holds a
    /// reference to the transport and so forms a cycle.
    pub handler: Mutex<Option<Arc<dyn Handler>>>,
    stalled_dials: StalledDials,
    handshakes: Arc<Semaphore>,
    /// The slots for connections that have yet to send their delegation.
    delegations: Arc<Semaphore>,
    nodes: SharedPool,
    clients: SharedPool,
    /// The in-flight request limits shared by all of a tenant's connections.
    tenants: Mutex<BTreeMap<Owner, Weak<InFlight>>>,
}

/// Accepts connections until the endpoint closes or the task is aborted. All accepted connections
/// are closed when the task ends.
pub(super) async fn run(endpoint: Endpoint, server: Arc<Server>) {
    let mut connections = JoinSet::new();
    while let Some(incoming) = endpoint.accept().await {
        while connections.try_join_next().is_some() {}
        let is_crowded = server.handshakes.available_permits() <= HANDSHAKES_MAX / 2;
        if is_crowded && !incoming.remote_addr_validated() {
            // Request address validation (RFC 9000, section 8.1.2). This fails only if the address
            // is already validated.
            let _ = incoming.retry();
            continue;
        }
        let permit = server.handshakes.clone().try_acquire_owned();
        let handler = server.handler.lock().clone();
        match (handler, permit) {
            (Some(handler), Ok(permit)) => {
                connections.spawn(connection(incoming, handler, server.clone(), permit));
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
    server: Arc<Server>,
    mut handshake: OwnedSemaphorePermit,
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
    if connection.alpn() == DELEGATED_ALPN {
        // A peer that withholds its delegation must not block the handshakes of others.
        let Ok(slot) = server.delegations.clone().try_acquire_owned() else {
            CloseCode::Busy.because("too many connections").close(&connection);
            return;
        };
        drop(std::mem::replace(&mut handshake, slot));
    }
    let mut streams = None;
    let identified = timeout(HELLO_TIMEOUT, identify(&connection, &mut streams)).await;
    let from = match identified.unwrap_or(Err(ConnectionEnd::Timeout)) {
        Ok(id) => Origin { id, ip },
        Err(reason) => {
            reason.close(&connection);
            return;
        }
    };
    // From this point on, the connection counts against the peer's own share, no matter how long
    // its hello takes.
    let slot = server.take(&connection, from, &*handler);
    drop(handshake);
    let welcomed = async {
        let slot = slot?;
        welcome(&connection, &mut streams, from, &*handler).await.map(|it| (it, slot))
    };
    match (timeout(HELLO_TIMEOUT, welcomed).await, streams) {
        (Ok(Ok((purpose, slot))), Some(streams)) => {
            let tenant = server.in_flight(slot.owner());
            let stalled_dials = &server.stalled_dials;
            serve::run(connection, streams, from, purpose, handler, tenant, stalled_dials).await;
        }
        (admission, streams) => {
            let no_hello = || CloseCode::Busy.because("no hello frame received");
            let reason = admission.ok().and_then(Result::err).unwrap_or_else(no_hello);
            debug!(from = %from.id, %reason, "connection rejected");
            reason.close(&connection);
            // Drop the streams last: if a stream closes before its connection, the peer does not
            // receive the close reason.
            drop(streams);
        }
    }
}

/// Returns the key that a peer acts as: its own, or the key that signed its delegation.
async fn identify(
    connection: &Connection,
    streams: &mut Option<(SendStream, FrameReader)>,
) -> Result<PeerId, ConnectionEnd> {
    let own = PeerId::from_bytes(*connection.remote_id().as_bytes());
    if connection.alpn() != DELEGATED_ALPN {
        return Ok(own);
    }
    let (send, mut recv) = connection.accept_bi().await.map_err(|_| ConnectionEnd::Lost)?;
    let principal = read_delegation(&mut recv, own).await;
    *streams = Some((send, FrameReader::new(recv)));
    principal
}

/// Reads the hello frame and replies with a welcome frame. The caller keeps the streams even on
/// failure.
async fn welcome(
    connection: &Connection,
    streams: &mut Option<(SendStream, FrameReader)>,
    from: Origin,
    handler: &dyn Handler,
) -> Result<Purpose, ConnectionEnd> {
    let (send, frames) = match streams {
        Some(streams) => streams,
        None => {
            let (send, recv) = connection.accept_bi().await.map_err(|_| ConnectionEnd::Lost)?;
            streams.insert((send, FrameReader::new(recv)))
        }
    };
    let hello = frames.next(&[FrameKind::Hello]).await?;
    let purpose = hello.body.first().copied().and_then(Purpose::from_byte);
    let purpose =
        purpose.filter(|it| it.alpn() == protocol(connection)).ok_or(FrameError::Purpose)?;
    if matches!(purpose, Purpose::Data | Purpose::Snapshot) {
        handler.admit(from, purpose).map_err(|reason| CloseCode::Refused.because(reason))?;
    }
    connection.set_receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES));
    frames.decoder.set_limit(FRAME_HEADER_BYTES + SMALL_BODY_BYTES_MAX);
    let welcome = Frame { id: 0, kind: FrameKind::Welcome, body: Default::default() };
    let welcome = &mut encode_frames([welcome]);
    send.write_all_chunks(welcome).await.map_err(|_| ConnectionEnd::Lost)?;
    Ok(purpose)
}

impl Server {
    pub fn new(stalled_dials: StalledDials) -> Self {
        Self {
            handler: Mutex::default(),
            stalled_dials,
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            delegations: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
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
    ) -> Result<PoolSlot, ConnectionEnd> {
        let is_client = protocol(connection) == Purpose::Client.alpn();
        let purpose = if is_client { Purpose::Client } else { Purpose::Raft };
        handler.admit(from, purpose).map_err(|reason| CloseCode::Refused.because(reason))?;
        let owner = if is_client { handler.owner(from.id) } else { Owner::ADMIN };
        let slot = if is_client { &self.clients } else { &self.nodes }.take(owner);
        let whose = if owner.is_admin() { "" } else { " for this principal" };
        slot.ok_or_else(|| CloseCode::Busy.because(format!("too many connections{whose}")))
    }

    /// Returns a tenant's in-flight request limits, or `None` for administrators and nodes.
    fn in_flight(&self, owner: Owner) -> Option<Arc<InFlight>> {
        if owner.is_admin() {
            return None;
        }
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, bounds| bounds.strong_count() > 0);
        let known = tenants.get(&owner).and_then(Weak::upgrade);
        let new = || Arc::new(InFlight::new(TENANT_REQUESTS_MAX, TENANT_BYTES_MAX));
        let bounds = known.unwrap_or_else(new);
        tenants.insert(owner, Arc::downgrade(&bounds));
        Some(bounds)
    }
}
