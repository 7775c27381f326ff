//! The [`Transport`] of a simulated machine, on either of the networks in `network.rs`.
//!
//! Upholds the trait's authentication and deadline guarantees. Unlike the real transport, datagrams
//! may deliver a request twice, which must be harmless. A lost datagram is detected only by a
//! timeout, so the sender cannot know whether the request arrived. Bodies are sent
//! unchanged. Admission is checked per request, which is stricter than per connection.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aspen_client::{Error, ErrorKind};
use aspen_net::limits::BODY_BYTES_MAX;
use aspen_net::{BoxFuture, Handler, NetError, NetworkPath, PeerAddr, PeerId, Purpose, Transport};
use aspen_protocol::batch::{decode_requests, decode_responses};
use aspen_protocol::{Response, forward};
use bytes::Bytes;
use futures::future::{Either, select};
use madsim::net::Endpoint;
use madsim::net::rpc::Request;
use madsim::time::{Instant, sleep, timeout};
use tokio::sync::mpsc::unbounded_channel;

use super::addresses::{node_address, socket_of};
use super::connection::Connection;
use super::network::{Network, WireReply, WireRequest};
use super::proposals::Resend;
use super::trace::Trace;

/// How long a replayed request waits for its response.
const RESEND_WAIT: Duration = Duration::from_secs(1);

/// A lost datagram fails its request after two such intervals. Bulk writes rely on that, because
/// QUIC either delivers a message or ends the connection. It does so sooner, within `SILENCE_MAX`.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(11);

const STALL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The socket of one simulated machine.
#[derive(Clone)]
pub struct SimTransport {
    endpoint: Endpoint,
    local: PeerAddr,
    network: Network,
    connections: Arc<Mutex<Connections>>,
    trace: Trace,
}

type Connections = BTreeMap<(PeerAddr, Purpose), Arc<Connection>>;

impl Request for WireRequest {
    type Response = WireReply;
    const ID: u64 = 1;
}

impl SimTransport {
    /// Binds `local` on the calling machine.
    pub async fn bind(local: PeerAddr, network: Network, trace: Trace) -> io::Result<Arc<Self>> {
        let endpoint = Endpoint::bind(socket_of(&local)).await?;
        Ok(Arc::new(Self { endpoint, local, network, connections: Arc::default(), trace }))
    }

    /// Answers requests with `handler` until this machine stops.
    pub fn serve(&self, handler: Arc<dyn Handler>) {
        let (local, trace) = (self.local, self.trace.clone());
        let serve = move |ask| respond(handler.clone(), local, trace.clone(), ask);
        if self.network.links().wide_area.is_none() {
            return self.endpoint.add_rpc_handler(serve);
        }
        let (listener, mut requests) = unbounded_channel();
        self.network.listeners().insert(socket_of(&local), listener);
        madsim::task::spawn(async move {
            while let Some((ask, reply)) = requests.recv().await {
                let responded = serve(ask);
                madsim::task::spawn(async move { reply(responded.await) });
            }
        });
    }

    /// Returns the connection to a peer, dialing if necessary, or `None` if the run uses datagrams.
    fn connection(&self, peer: PeerAddr, purpose: Purpose) -> Option<Arc<Connection>> {
        self.network.links().wide_area?;
        let dial = || Connection::dial(&self.network, &self.local, peer);
        let mut connections = self.connections();
        let connection = connections.entry((peer, purpose)).or_insert_with(dial);
        if connection.has_ended() {
            *connection = dial();
        }
        Some(connection.clone())
    }

    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a function that delivers a copy of a request, whether or not its sender still runs.
    fn resender(&self, ask: &WireRequest) -> Resend {
        let (machine, ask) = (self.network.machine.clone(), ask.clone());
        Arc::new(move |number| {
            let to = node_address(number);
            let ask = WireRequest { to: to.id, ..ask.clone() };
            let sent = machine.spawn(async move {
                let endpoint = Endpoint::bind("0.0.0.0:0").await.expect("a port is free");
                // Nobody waits for the response.
                let _ = timeout(RESEND_WAIT, endpoint.call(socket_of(&to), ask)).await;
            });
            Box::pin(async { sent.await.expect("the network does not stop") })
        })
    }

    /// Waits while a request would replicate to or from a stalled replica. Returns false if that
    /// outlasts its deadline.
    async fn pass_stalls(&self, peer: &PeerAddr, ask: &WireRequest, deadline: Duration) -> bool {
        if ask.purpose == Purpose::Client.to_byte() || self.network.links().stalled.is_empty() {
            return true;
        }
        let Some(shard) = aspen_node::replicated_shard(&ask.body) else { return true };
        let ends = [&self.local, peer].map(|end| (socket_of(end).ip(), shard));
        let until = Instant::now() + deadline;
        while ends.iter().any(|end| self.network.links().stalled.contains(end)) {
            if Instant::now() >= until {
                return false;
            }
            sleep(STALL_POLL_INTERVAL).await;
        }
        true
    }

    /// Fails if the request or its reply has been lost, but waits for a slow handler.
    async fn call(&self, peer: PeerAddr, mut ask: WireRequest) -> io::Result<WireReply> {
        ask.in_flight = Arc::default();
        let in_flight = Arc::downgrade(&ask.in_flight);
        let mut call = std::pin::pin!(self.endpoint.call(socket_of(&peer), ask));
        loop {
            let is_gone = in_flight.strong_count() == 0;
            match timeout(LOSS_CHECK_INTERVAL, &mut call).await {
                Ok(reply) => return reply,
                Err(_) if is_gone => return Err(io::ErrorKind::ConnectionReset.into()),
                Err(_) => {}
            }
        }
    }

    async fn send_datagram(
        &self,
        peer: PeerAddr,
        ask: WireRequest,
        deadline: Duration,
    ) -> Result<WireReply, NetError> {
        let (is_client, body) = (ask.purpose == Purpose::Client.to_byte(), ask.body.clone());
        let is_forwarded = || is_client && forward::decode_request(&body).is_some();
        let is_duplicated = self.network.duplicates() && !is_forwarded();
        if is_duplicated {
            let (endpoint, again) = (self.endpoint.clone(), ask.clone());
            // The reply to the duplicate request is discarded.
            drop(madsim::task::spawn(async move {
                let _ = timeout(deadline, endpoint.call(socket_of(&peer), again)).await;
            }));
        }
        let (from, to) = (socket_of(&self.local).ip(), socket_of(&peer).ip());
        let delay = |route| self.network.links().delay(route);
        let travel = async {
            pass(delay((from, to))).await;
            let responded = self.call(peer, ask).await;
            pass(delay((to, from))).await;
            responded
        };
        match timeout(deadline, travel).await {
            // A real transport delivers at most once, so a rejection proves that a write was not
            // applied. Here the duplicate may still succeed, so the rejection is withheld.
            Ok(Ok(WireReply::Responded(reply)))
                if is_duplicated && is_client && rejects_write(&body, &reply) =>
            {
                Ok(WireReply::Dismissed)
            }
            Ok(reply) => Ok(reply.unwrap_or(WireReply::Dismissed)),
            Err(_) => Err(NetError::Deadline { peer, after: deadline, sent: true }),
        }
    }
}

impl Transport for SimTransport {
    fn local(&self) -> PeerAddr {
        self.local
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        let (bytes, limit) = (body.len(), BODY_BYTES_MAX);
        if bytes > limit {
            return Box::pin(async move { Err(NetError::TooLarge { bytes, limit }) });
        }
        let (socket, from, peer) = (self.clone(), self.local, *to);
        Box::pin(async move {
            socket.trace.message(&from, &peer, purpose, &body);
            socket.network.elections.check(&from, purpose, &body);
            let in_flight = Arc::default();
            let ask =
                WireRequest { from, to: peer.id, purpose: purpose.to_byte(), body, in_flight };
            let resend = || socket.resender(&ask);
            if !socket.network.proposals.pass(purpose, &ask.body, deadline, resend).await {
                return Err(NetError::Deadline { peer, after: deadline, sent: true });
            }
            if !socket.pass_stalls(&peer, &ask, deadline).await {
                return Err(NetError::Deadline { peer, after: deadline, sent: true });
            }
            let reply = match socket.connection(peer, purpose) {
                Some(connection) => connection.call(ask, deadline).await?,
                None => socket.send_datagram(peer, ask, deadline).await?,
            };
            match reply {
                WireReply::Responded(body) => Ok(body),
                WireReply::Refused(reason) => Err(NetError::Refused { peer, reason }),
                WireReply::Dismissed => {
                    let source = Arc::new(io::Error::other("the connection was closed"));
                    Err(NetError::ConnectionLost { peer, sent: true, source })
                }
                WireReply::OtherPeer => {
                    let source = Arc::new(io::Error::other("a different peer has this address"));
                    Err(NetError::Unreachable { peer, source })
                }
            }
        })
    }

    fn connect(&self, to: &PeerAddr, purpose: Purpose) -> BoxFuture<Result<(), NetError>> {
        let connection = self.connection(*to, purpose);
        Box::pin(async move {
            let Some(connection) = connection else { return Ok(()) };
            connection.established().await
        })
    }

    fn path(&self, peer: PeerId) -> Option<NetworkPath> {
        let all = self.connections();
        let is_live = all.iter().any(|((to, _), it)| to.id == peer && it.round_trip().is_some());
        is_live.then_some(NetworkPath::Direct)
    }

    fn packets_from(&self, peer: &PeerAddr, purpose: Purpose) -> u64 {
        self.connections().get(&(*peer, purpose)).map_or(0, |it| it.packets())
    }

    fn round_trip(&self, peer: &PeerAddr, purpose: Purpose) -> Duration {
        self.connections().get(&(*peer, purpose)).and_then(|it| it.round_trip()).unwrap_or_default()
    }
}

async fn pass(delay: Duration) {
    if !delay.is_zero() {
        sleep(delay).await;
    }
}

async fn respond(
    handler: Arc<dyn Handler>,
    local: PeerAddr,
    trace: Trace,
    ask: WireRequest,
) -> WireReply {
    let purpose = Purpose::from_byte(ask.purpose).expect("the sender had a purpose");
    if ask.to != local.id {
        return WireReply::OtherPeer;
    }
    if let Err(reason) = handler.admit(ask.from.id.into(), purpose) {
        return WireReply::Refused(reason);
    }
    let dismissed = handler.dismissed(ask.from.id, purpose);
    let handled = handler.handle(ask.from.id.into(), purpose, ask.body);
    let Either::Left((body, _)) = select(handled, dismissed).await else {
        return WireReply::Dismissed;
    };
    trace.message(&local, &ask.from, purpose, &body);
    WireReply::Responded(body)
}

/// Returns true if `request` holds writes and `reply` rejects any of them for a temporary reason.
fn rejects_write(request: &[u8], reply: &[u8]) -> bool {
    let is_temporary = |response| match response {
        Response::Error(error) => Error::from(error).kind() == ErrorKind::Unavailable,
        _ => false,
    };
    decode_requests(request).is_ok_and(|it| it.message[0].0.is_mutation())
        && decode_responses(reply).is_ok_and(|it| it.message.into_iter().any(is_temporary))
}
