//! The simulated network, which implements [`Transport`] using madsim's message passing.
//!
//! Upholds the trait's authentication and deadline guarantees. Unlike the real transport, it may
//! deliver a request twice, which must be harmless. A lost request or response is detected only
//! when the deadline passes, so the sender cannot know whether the request arrived. Bodies are sent
//! unchanged. Admission is checked per request, which is stricter than per connection. Out of
//! scope: connections and connection resets.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Error, ErrorKind};
use aspen_net::limits::BODY_BYTES_MAX;
use aspen_net::{BoxFuture, Handler, NetError, PeerAddr, PeerId, Purpose, Transport};
use aspen_protocol::Response;
use aspen_protocol::batch::{decode_requests, decode_responses};
use bytes::Bytes;
use futures::future::{Either, select};
use madsim::net::Endpoint;
use madsim::net::rpc::Request;
use madsim::time::{sleep, timeout};
use serde::{Deserialize, Serialize};

use super::network::Network;
use super::trace::Trace;

/// The socket of one simulated machine.
pub struct SimTransport {
    endpoint: Endpoint,
    local: PeerAddr,
    network: Network,
    trace: Trace,
}

/// A request on the wire.
#[derive(Serialize, Deserialize)]
struct WireRequest {
    from: PeerAddr,
    to: PeerId,
    purpose: u8,
    body: Bytes,
}

/// A reply on the wire.
#[derive(Serialize, Deserialize)]
enum WireReply {
    Answered(Bytes),
    Refused(String),
    /// The connection closed before the response.
    Dismissed,
    /// The request was addressed to a different peer key.
    OtherPeer,
}

impl Request for WireRequest {
    type Response = WireReply;
    const ID: u64 = 1;
}

impl SimTransport {
    /// Binds `local` on the calling machine.
    pub async fn bind(local: PeerAddr, network: Network, trace: Trace) -> io::Result<Arc<Self>> {
        let endpoint = Endpoint::bind(socket_of(&local)).await?;
        Ok(Arc::new(Self { endpoint, local, network, trace }))
    }

    /// Answers requests with `handler` until this machine stops.
    pub fn serve(&self, handler: Arc<dyn Handler>) {
        let (local, trace) = (self.local, self.trace.clone());
        self.endpoint.add_rpc_handler(move |ask: WireRequest| {
            let (handler, trace) = (handler.clone(), trace.clone());
            async move {
                let from = ask.from;
                let purpose = Purpose::from_byte(ask.purpose).expect("the sender had a purpose");
                let reply = answer(&*handler, local, purpose, ask).await;
                if let WireReply::Answered(body) = &reply {
                    trace.message(&local, &from, purpose, body);
                }
                reply
            }
        });
    }
}

async fn pass(delay: Duration) {
    if !delay.is_zero() {
        sleep(delay).await;
    }
}

/// Returns the socket address of a simulated machine. The simulation does not use host names.
pub fn socket_of(peer: &PeerAddr) -> SocketAddr {
    peer.addr.socket().expect("machines have IP addresses")
}

async fn answer(
    handler: &dyn Handler,
    local: PeerAddr,
    purpose: Purpose,
    ask: WireRequest,
) -> WireReply {
    if ask.to != local.id {
        return WireReply::OtherPeer;
    }
    match handler.admit(ask.from.id.into(), purpose) {
        Ok(()) => {
            let dismissed = handler.dismissed(ask.from.id, purpose);
            let handled = handler.handle(ask.from.id.into(), purpose, ask.body);
            match select(handled, dismissed).await {
                Either::Left((answer, _)) => WireReply::Answered(answer),
                Either::Right(_) => WireReply::Dismissed,
            }
        }
        Err(reason) => WireReply::Refused(reason),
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
        let (endpoint, trace) = (self.endpoint.clone(), self.trace.clone());
        let network = self.network.clone();
        let (from, peer) = (self.local, *to);
        Box::pin(async move {
            trace.message(&from, &peer, purpose, &body);
            let ask = || WireRequest {
                from,
                to: peer.id,
                purpose: purpose.to_byte(),
                body: body.clone(),
            };
            let is_duplicated = network.duplicates();
            if is_duplicated {
                let (endpoint, again) = (endpoint.clone(), ask());
                // The reply to the duplicate request is discarded.
                drop(madsim::task::spawn(async move {
                    let _ = timeout(deadline, endpoint.call(socket_of(&peer), again)).await;
                }));
            }
            let (there, back) = (socket_of(&from).ip(), socket_of(&peer).ip());
            let travel = async {
                pass(network.delay(there, back)).await;
                let answered = endpoint.call(socket_of(&peer), ask()).await;
                pass(network.delay(back, there)).await;
                answered
            };
            match timeout(deadline, travel).await {
                // A real transport delivers at most once, so a rejection proves that a write was
                // not applied. Here the duplicate may still succeed, so the rejection is withheld.
                Ok(Ok(WireReply::Answered(reply)))
                    if is_duplicated
                        && purpose == Purpose::Client
                        && rejects_write(&body, &reply) =>
                {
                    let source = Arc::new(io::Error::other("the request was duplicated"));
                    Err(NetError::ConnectionLost { peer, sent: true, source })
                }
                Ok(Ok(WireReply::Answered(body))) => Ok(body),
                Ok(Ok(WireReply::Refused(reason))) => Err(NetError::Refused { peer, reason }),
                Ok(Ok(WireReply::Dismissed)) => {
                    let source = Arc::new(io::Error::other("the peer closed the connection"));
                    Err(NetError::ConnectionLost { peer, sent: true, source })
                }
                Ok(Ok(WireReply::OtherPeer)) => {
                    let source = Arc::new(io::Error::other("a different peer has this address"));
                    Err(NetError::Unreachable { peer, source })
                }
                Ok(Err(error)) => {
                    let source = Arc::new(error);
                    Err(NetError::ConnectionLost { peer, sent: true, source })
                }
                Err(_) => Err(NetError::Deadline { peer, after: deadline, sent: true }),
            }
        })
    }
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
