//! Cluster discovery with hedged requests.
//!
//! A new client contacts up to [`FAN_OUT_MAX`] nodes at once, so it is already connected to the
//! leaders when it learns who they are. Further nodes, and nodes on this machine, are tried in
//! turn. Guarantees that a dead node delays a new client by at most [`HEDGE_DELAY`]. Out of scope:
//! requests to a shard (`link.rs`).

use std::sync::Weak;
use std::time::Duration;

use aspen_core::ids::ShardId;
use aspen_net::{Backoff, PeerAddr, Purpose};
use aspen_protocol::{ClusterInfo, Request, Response, request};
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::nearest::is_loopback;
use super::routing::Target;
use super::{Attempt, AttemptLimit, Link, PAUSE_MAX, PAUSE_MIN};
use crate::error::{Error, ErrorKind};

/// Delay before also trying the next node. It is longer than a healthy nearby node's response time.
const HEDGE_DELAY: Duration = Duration::from_millis(100);

/// Maximum number of nodes that a new client contacts at once. Each costs a handshake.
const FAN_OUT_MAX: usize = 5;

/// How often a client fetches the map without being redirected. It is several times the keep-alive
/// interval, to limit the cost of idle clients.
pub(super) const SYNC_INTERVAL: Duration = Duration::from_secs(10);

/// The pending replies to a request that was sent before discovery.
#[derive(Default)]
pub struct EarlyReplies(FuturesUnordered<JoinHandle<Option<Bytes>>>);

impl Link {
    /// Sends a read to the nodes that discovery will contact at once.
    pub fn send_early(&self, request: &Request) -> EarlyReplies {
        let nodes = self.table().nodes_from_current();
        let body = self.encode(request);
        let replies = FuturesUnordered::new();
        for node in nodes.iter().take(fan_out(&nodes)) {
            let reply = self.transport.request(node, Purpose::Client, body.clone(), self.attempt);
            replies.push(tokio::spawn(async { reply.await.ok() }));
        }
        EarlyReplies(replies)
    }

    /// Returns the first early reply that is not an error.
    pub async fn first_success(&self, mut replies: EarlyReplies) -> Option<Response> {
        while let Some(reply) = replies.0.next().await {
            let Ok(Some(bytes)) = reply else { continue };
            let Ok(mut responses) = self.decode(&bytes) else { continue };
            match responses.pop() {
                None | Some(Response::Error(_)) => {}
                response => return response,
            }
        }
        None
    }

    /// Returns cluster information from the first node to respond, and keeps using that node.
    pub async fn discover(&self) -> Result<ClusterInfo, Error> {
        let end = Instant::now() + self.timeout;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut before = None;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let nodes = self.table().nodes_from_current();
            let at_once = fan_out(&nodes).max(1);
            let error = match self.discover_hedged(&nodes, at_once, left.min(self.attempt)).await {
                Err(error) if error.kind() == ErrorKind::Unavailable => error,
                done => return done,
            };
            // An attempt cut short by the deadline is less informative than the previous failure.
            let error = match before {
                Some(before) if Instant::now() >= end => before,
                _ => error,
            };
            if Instant::now() + backoff.peek() >= end {
                return Err(error);
            }
            before = Some(error);
            sleep(backoff.pause().mul_f64(rand::random_range(0.5..1.5))).await;
        }
    }

    /// Fetches the map after a redirect to an unknown node. A client that only followed redirects
    /// would have no node left to ask once the members that it knows had all been replaced.
    pub(super) async fn discover_new_members(&self, shard: ShardId) {
        let Some(new) = self.table().unlisted(shard) else { return };
        if let Ok(_guard) = self.leader_lookup.try_lock() {
            let nodes = [vec![new], self.table().nodes_from_current()].concat();
            // The next redirect repeats a failed lookup.
            let _ = self.discover_hedged(&nodes, 1, self.attempt / 4).await;
        }
    }

    /// Fetches the map periodically until the link is closed or dropped. Watches, stale reads and
    /// idle clients are never redirected, so they would not learn of nodes to fail over to.
    pub async fn sync_members(link: Weak<Link>) {
        let mut pause = SYNC_INTERVAL;
        loop {
            sleep(pause).await;
            let Some(link) = link.upgrade().filter(|link| !link.is_closed()) else { return };
            let reply = link.fetch_map().await;
            // Back off so that a client with a revoked key does not fill the audit log.
            let is_denied = reply.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
            pause = if is_denied { pause.saturating_mul(2) } else { SYNC_INTERVAL };
        }
    }

    /// Asks each node in turn until one is available. During a rolling replacement, the last known
    /// node may be gone before the next [`SYNC_INTERVAL`] ends.
    async fn fetch_map(&self) -> Result<(), Error> {
        let nodes = self.table().nodes_from_current();
        let mut result = Ok(());
        for node in nodes {
            match self.send_to_node(&node, request::Cluster).await {
                Ok(info) => {
                    self.table().learn_if_newer(&info);
                    self.learn_layouts(&info);
                    return Ok(());
                }
                Err(error) => {
                    self.table().evict(Target::AnyNode, &node);
                    if error.kind() != ErrorKind::Unavailable || self.is_closed() {
                        return Err(error);
                    }
                    result = Err(error);
                }
            }
        }
        result
    }

    /// Asks the first `at_once` nodes, and then the others in turn, until one responds.
    pub(super) async fn discover_hedged(
        &self,
        nodes: &[PeerAddr],
        at_once: usize,
        attempt: Duration,
    ) -> Result<ClusterInfo, Error> {
        let limit = AttemptLimit { idle: attempt, total: attempt };
        let mut requests = FuturesUnordered::new();
        for (position, node) in nodes.iter().enumerate() {
            requests.push(async move {
                if position >= at_once {
                    sleep(HEDGE_DELAY * (position + 1 - at_once) as u32).await;
                }
                let body = self.encode(&Request::Cluster);
                (*node, self.attempt(Target::AnyNode, node, body, limit).await)
            });
        }

        let mut failed = None;
        let mut last = String::new();
        while let Some((node, response)) = requests.next().await {
            match response {
                Attempt::Done(Response::Cluster(info)) => {
                    self.learn_layouts(&info);
                    let mut table = self.table();
                    table.learn(&info);
                    table.prefer(&node);
                    return Ok(info);
                }
                Attempt::Done(_) => failed = Some(Error::protocol()),
                // A denial applies only to that node.
                Attempt::Denied(reason) => failed = Some(Error::denied(&reason)),
                Attempt::Fail(error) => failed = Some(error),
                Attempt::Throttled { refused, .. } => failed = Some(refused.into()),
                Attempt::Retry { reason, .. } | Attempt::Ambiguous { reason } => {
                    last = reason.text;
                }
            }
        }
        Err(failed.unwrap_or_else(|| Error::timed_out(self.timeout, &last)))
    }
}

/// Returns the number of nodes that are worth contacting speculatively.
fn fan_out(nodes: &[PeerAddr]) -> usize {
    if nodes.iter().all(is_loopback) { 0 } else { FAN_OUT_MAX }
}
