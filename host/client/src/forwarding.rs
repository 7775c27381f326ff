//! A transport that reaches a node through another node when it cannot connect to it.
//!
//! ```text
//! dial n2 ........................................... no answer
//!          `- 100 ms: probe n2 through n1 -> answered -> send the request through n1
//! ```
//!
//! Guarantees that a request takes exactly one route, which is chosen before it is sent. A node is
//! used as a forwarder only after the destination has answered through it, so a request to a dead
//! node is never forwarded. A direct connection replaces the forwarder as soon as there is one.
//! Out of scope: retries (`link.rs`).

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::Caller;
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_net::limits::{DEADLINE_MAX, IDLE_TIMEOUT};
use aspen_net::{BoxFuture, Cause, NetError, PeerAddr, PeerId, Purpose, Transport};
use aspen_protocol::forward::{Forwarded, Hop, decode_reply, encode_request};
use bytes::Bytes;
use futures::future::{Either, FutureExt, Shared, select};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout};

/// How long a dial runs before the search for a forwarder starts.
const SEARCH_DELAY: Duration = Duration::from_millis(100);

/// How long after the start of a failed dial a request waits for the search. A dial to a dead node
/// takes at least this long, so the search does not delay failover.
const SEARCH_WAIT: Duration = Duration::from_millis(1_500);

/// Timeout for a probe, which includes the forwarder's dial.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of nodes that one search probes through.
const PROBES_MAX: usize = 3;

/// Minimum interval between dials to a node whose requests are forwarded.
const REDIAL_INTERVAL: Duration = Duration::from_secs(10);

/// Adds forwarding to a client's transport. Clones share their routes.
#[derive(Clone)]
pub struct Forwarding {
    wire: Arc<dyn Transport>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The nodes that answered their latest dial.
    reachable: BTreeMap<PeerId, PeerAddr>,
    routes: BTreeMap<PeerId, Route>,
    /// The searches in progress, each shared by all requests to a node.
    searches: BTreeMap<PeerId, Search>,
}

struct Route {
    via: PeerAddr,
    /// When the destination was last dialed.
    dialed: Instant,
}

type Search = Shared<BoxFuture<Found>>;

/// The result of a search.
#[derive(Clone)]
enum Found {
    Forwarder(PeerAddr),
    /// Every candidate refused this client, for example because its key was revoked.
    Refusal(NetError),
    Nothing,
}

impl State {
    /// Returns true if the last dial of a node succeeded, and no other node forwards to it.
    fn is_direct(&self, node: &PeerAddr) -> bool {
        !self.routes.contains_key(&node.id) && self.reachable.get(&node.id) == Some(node)
    }
}

impl Forwarding {
    pub fn new(wire: Arc<dyn Transport>) -> Forwarding {
        Forwarding { wire, state: Arc::default() }
    }

    /// Returns the node that currently forwards requests to `to`.
    pub fn forwarder(&self, to: &PeerAddr) -> Option<PeerAddr> {
        let mut state = self.state();
        let route = state.routes.get_mut(&to.id)?;
        if self.wire.path(to.id).is_some() || route.dialed.elapsed() >= REDIAL_INTERVAL {
            route.dialed = Instant::now();
            // If there is no connection, this starts a dial in the background.
            if let Some(Ok(())) = self.wire.connect(to, Purpose::Client).now_or_never() {
                state.routes.remove(&to.id);
                return None;
            }
        }
        Some(route.via)
    }

    /// Waits for a route to a node. Returns the forwarder, or `None` for a direct connection.
    async fn route(&self, to: PeerAddr) -> Result<Option<PeerAddr>, NetError> {
        if let Some(via) = self.forwarder(&to) {
            return Ok(Some(via));
        }
        let started = Instant::now();
        let mut dial = pin!(self.dial(to));
        let (dialed, search) = match timeout(SEARCH_DELAY, &mut dial).await {
            Ok(dialed) => (dialed, None),
            Err(_) => {
                let search = self.search(to);
                match select(dial, search.clone()).await {
                    Either::Left((dialed, _)) => (dialed, Some(search)),
                    Either::Right((Found::Forwarder(via), _)) => return Ok(Some(via)),
                    Either::Right((_, dial)) => (dial.await, Some(search)),
                }
            }
        };
        let Err(error @ NetError::Unreachable { .. }) = dialed else {
            return dialed.map(|()| None);
        };
        let search = search.unwrap_or_else(|| self.search(to));
        match timeout(SEARCH_WAIT.saturating_sub(started.elapsed()), search).await {
            Ok(Found::Forwarder(via)) => Ok(Some(via)),
            Ok(Found::Refusal(refusal)) => Err(refusal),
            Ok(Found::Nothing) | Err(_) => Err(error),
        }
    }

    /// Connects to a node directly.
    pub async fn dial(&self, to: PeerAddr) -> Result<(), NetError> {
        let dialed = self.wire.connect(&to, Purpose::Client).await;
        let reachable = &mut self.state().reachable;
        if matches!(dialed, Ok(()) | Err(NetError::Refused { .. })) {
            reachable.insert(to.id, to);
        } else {
            reachable.retain(|_, node| *node != to);
        }
        dialed
    }

    /// Starts or joins the search for a forwarder. It runs in a task, so that it completes even if
    /// every request has a shorter deadline.
    fn search(&self, to: PeerAddr) -> Search {
        let start = || {
            let this = self.clone();
            let task = tokio::spawn(async move {
                let found = this.probe(to).await;
                let mut state = this.state();
                state.searches.remove(&to.id);
                if let Found::Forwarder(via) = found {
                    state.routes.insert(to.id, Route { via, dialed: Instant::now() });
                }
                found
            });
            task.map(|found| found.unwrap_or(Found::Nothing)).boxed().shared()
        };
        self.state().searches.entry(to.id).or_insert_with(start).clone()
    }

    /// Returns the first node through which `to` responds to an empty batch.
    async fn probe(&self, to: PeerAddr) -> Found {
        let mut nodes: Vec<PeerAddr> = self.state().reachable.values().copied().collect();
        nodes.retain(|node| *node != to);
        // Prefer connected nodes, and vary the choice in case some of them are partitioned.
        nodes.sort_by_cached_key(|node| (self.wire.path(node.id).is_none(), rand::random::<u8>()));
        let mut probes = FuturesUnordered::new();
        for via in nodes.into_iter().take(PROBES_MAX) {
            let probe = envelope(to, &[], PROBE_TIMEOUT);
            let reply = self.wire.request(&via, Purpose::Client, probe, PROBE_TIMEOUT);
            probes.push(reply.map(move |reply| (via, reply)));
        }
        let mut failure = None;
        while let Some((via, reply)) = probes.next().await {
            failure = match reply.map(|reply| decode_reply(&reply).0) {
                Ok(Forwarded::Responded | Forwarded::Refused) => return Found::Forwarder(via),
                Err(error @ NetError::Refused { .. }) => failure.or(Some(Found::Refusal(error))),
                _ => Some(Found::Nothing),
            };
        }
        failure.unwrap_or(Found::Nothing)
    }

    /// Sends a batch through `via`. A failure of either hop discards the route.
    async fn forward(
        &self,
        via: PeerAddr,
        peer: PeerAddr,
        batch: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, NetError> {
        let cause = || -> Cause { Arc::new(io::Error::other(format!("reported by {}", via.addr))) };
        // Only the forwarder sees the progress of a slow second hop, so leave the deadline to it if
        // the connection would detect the forwarder's failure in time.
        let is_monitored = deadline > IDLE_TIMEOUT && self.wire.path(via.id).is_some();
        let first_hop = if is_monitored { DEADLINE_MAX } else { deadline };
        let body = envelope(peer, &batch, deadline);
        let reply = self.wire.request(&via, Purpose::Client, body, first_hop).await;
        let error = match reply.map(|reply| decode_reply(&reply)) {
            Ok((Forwarded::Responded, reply)) => return Ok(reply),
            Ok((Forwarded::Refused, reason)) => {
                NetError::Refused { peer, reason: String::from_utf8_lossy(&reason).into() }
            }
            Ok((Forwarded::NotDelivered | Forwarded::Busy, _)) => {
                NetError::Unreachable { peer, source: cause() }
            }
            Ok((Forwarded::Lost, _)) => {
                NetError::ConnectionLost { peer, sent: true, source: cause() }
            }
            Err(error) => error,
        };
        self.state().routes.remove(&peer.id);
        Err(error)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Transport for Forwarding {
    fn local(&self) -> PeerAddr {
        self.wire.local()
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        after: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        if self.state().is_direct(to) && self.wire.is_connected(to, purpose) {
            return self.wire.request(to, purpose, body, after);
        }
        let this = self.clone();
        let peer = *to;
        Box::pin(async move {
            let mut route = pin!(this.route(peer));
            let mut left = after;
            let via = match route.as_mut().now_or_never() {
                Some(via) => via?,
                None => {
                    let started = Instant::now();
                    let via = timeout(after, route).await;
                    left = after.saturating_sub(started.elapsed());
                    via.map_err(|_| NetError::Deadline { peer, after, sent: false })??
                }
            };
            match via {
                None => this.wire.request(&peer, purpose, body, left).await,
                Some(via) => this.forward(via, peer, body, left).await,
            }
        })
    }

    fn left(&self) -> Vec<PeerAddr> {
        self.wire.left()
    }

    // A forwarder's packets do not count, because they do not show that the destination is alive.
    fn packets_from(&self, peer: &PeerAddr, purpose: Purpose) -> u64 {
        self.wire.packets_from(peer, purpose)
    }

    fn round_trip(&self, peer: &PeerAddr, purpose: Purpose) -> Duration {
        match self.forwarder(peer) {
            // The second hop is not measured; assume that it is as long as the first.
            Some(via) => 2 * self.wire.round_trip(&via, purpose),
            None => self.wire.round_trip(peer, purpose),
        }
    }
}

fn envelope(to: PeerAddr, batch: &[u8], deadline: Duration) -> Bytes {
    let deadline_ms = deadline.as_millis().try_into().unwrap_or(u32::MAX);
    encode_request(Hop::To { node: Caller::new(*to.id.as_bytes()), deadline_ms }, batch)
}

#[cfg(test)]
mod tests {
    use aspen_protocol::forward::{decode_request, encode_reply};
    use tokio::time::sleep;

    use super::*;

    /// Node 1 is reachable and forwards to node 2, which only it can reach. Node 3 is dead.
    #[derive(Default)]
    struct Wire {
        is_firewall_open: Mutex<bool>,
    }

    fn node(id: u8) -> PeerAddr {
        PeerAddr { id: PeerId::from_bytes([id; 32]), addr: "n:1".parse().unwrap() }
    }

    impl Transport for Wire {
        fn local(&self) -> PeerAddr {
            node(0)
        }

        fn connect(&self, &peer: &PeerAddr, _: Purpose) -> BoxFuture<Result<(), NetError>> {
            if peer == node(1) || *self.is_firewall_open.lock() {
                return Box::pin(async { Ok(()) });
            }
            let error = NetError::Unreachable { peer, source: Arc::new(NetError::Closed) };
            Box::pin(sleep(SEARCH_WAIT).map(|()| Err(error)))
        }

        fn is_connected(&self, peer: &PeerAddr, purpose: Purpose) -> bool {
            self.connect(peer, purpose).now_or_never().is_some()
        }

        fn request(
            &self,
            _: &PeerAddr,
            _: Purpose,
            body: Bytes,
            _: Duration,
        ) -> BoxFuture<Result<Bytes, NetError>> {
            Box::pin(async move {
                Ok(match decode_request(&body) {
                    None => "direct".into(),
                    Some((Hop::To { node, .. }, _)) if node.as_bytes()[0] == 3 => {
                        std::future::pending().await
                    }
                    Some((_, batch)) if batch == "lose" => encode_reply(Forwarded::Lost, &[]),
                    Some(_) => encode_reply(Forwarded::Responded, b"forwarded"),
                })
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_live_node_without_a_connection_is_forwarded_to() {
        let wire = Arc::new(Wire::default());
        let transport = Forwarding::new(wire.clone());
        let send = async |to, body: &'static str| {
            let started = Instant::now();
            let limit = Duration::from_secs(60);
            let reply = transport.request(&node(to), Purpose::Client, body.into(), limit).await;
            (reply.map_err(|error| error.is_ambiguous()), started.elapsed())
        };
        for _ in 0..2 {
            assert_eq!(send(1, "").await, (Ok("direct".into()), Duration::ZERO));
        }
        assert_eq!(send(2, "").await, (Ok("forwarded".into()), SEARCH_DELAY));
        assert_eq!(send(2, "lose").await, (Err(true), Duration::ZERO));
        assert_eq!(send(2, "").await, (Ok("forwarded".into()), SEARCH_DELAY));
        assert_eq!(send(3, "").await, (Err(false), SEARCH_WAIT));
        *wire.is_firewall_open.lock() = true;
        tokio::time::advance(REDIAL_INTERVAL).await;
        assert_eq!(send(2, "").await, (Ok("direct".into()), Duration::ZERO));
    }
}
