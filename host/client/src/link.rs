//! The link to a cluster: routes each request to a node that can serve it, within its timeout.
//!
//! Follows leader redirects. If a node does not respond, the link backs off with jitter, rotates
//! through the replicas, and refreshes the placement map. A node without a replica returns the
//! nodes that have one, so requests succeed even with a stale map. If one node denies a request,
//! others are tried. Retries are safe because reads have no effect and writes carry request ids.
//! See `link/routing.rs` for the routing table, `link/find.rs` for discovery, and
//! `link/successor.rs` for leader failover.

mod find;
mod routing;
mod successor;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::{CodecError, decode, encode};
use aspen_core::ids::{NodeId, ShardId, Timestamp};
use aspen_core::protocol::{
    ClusterInfo, ErrorReply, Outcome, OutcomeKind, Request, Response, Timed,
};
use aspen_net::limits::IDLE_TIMEOUT;
use aspen_net::{Backoff, NetError, PeerAddr, Purpose, Transport};
use bytes::Bytes;
use snafu::ensure;
use tokio::time::Instant;

use crate::error::{
    ClosedSnafu, DeniedSnafu, ProtocolSnafu, RefusedSnafu, RequestError, UnreachableSnafu,
};
use crate::link::routing::{RoutingTable, Target};

/// Initial retry backoff; doubles up to [`PAUSE_MAX`], with jitter.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// Longest pause between attempts: a leader election takes about a second.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Routes requests to the cluster.
pub struct Link {
    transport: Arc<dyn Transport>,
    table: Mutex<RoutingTable>,
    /// Held by the request that looks up the leader on behalf of all waiters.
    asks_who_leads: tokio::sync::Mutex<()>,
    /// The latest entry time seen in a response.
    time: AtomicU64,
    is_closed: AtomicBool,
    limit: Duration,
    attempt: Duration,
}

/// The result of one attempt.
enum Attempt {
    Done(Response),
    /// Retry, immediately if `pause` is false.
    Again {
        pause: bool,
        why: Reason,
    },
    /// Retry after the delay that the node specified.
    Later {
        wait: Duration,
        refused: ErrorReply,
    },
    /// Like `Again`, but the request may have been executed.
    Unsure {
        why: Reason,
    },
    Fail(RequestError),
}

/// The reason an attempt failed, for the final error.
struct Reason {
    text: String,
    /// True if a node reported the reason, which takes precedence over other nodes' timeouts.
    is_reported: bool,
}

/// A response from the cluster.
pub struct Delivery {
    pub response: Response,
    /// True if an earlier attempt may have been executed, and its response was lost.
    pub repeated: bool,
}

impl Link {
    /// Creates a link to `nodes`, which must not be empty.
    pub fn new(
        transport: Arc<dyn Transport>,
        nodes: Vec<PeerAddr>,
        limit: Duration,
        attempt: Duration,
    ) -> Self {
        let table = Mutex::new(RoutingTable::new(nodes));
        let (asks_who_leads, time, is_closed) = Default::default();
        Self { transport, table, asks_who_leads, time, is_closed, limit, attempt }
    }

    /// Makes all subsequent requests fail.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Encodes a request with the latest entry time that the client has seen.
    pub fn encode(&self, request: &Request) -> Bytes {
        encode(&Timed { time: self.latest_time(), message: request })
    }

    /// Returns the latest entry time seen in a response.
    pub fn latest_time(&self) -> Timestamp {
        Timestamp::new(self.time.load(Ordering::Relaxed))
    }

    fn decode(&self, bytes: &[u8]) -> Result<Response, CodecError> {
        let Timed { time, message } = decode::<Timed<Response>>(bytes)?;
        if is_injected(Bug::TimelessConflict)
            && matches!(&message, Response::Outcome(it) if Outcome::kind_of(it) == OutcomeKind::Conflict)
        {
            return Ok(message);
        }
        self.time.fetch_max(time.get(), Ordering::Relaxed);
        Ok(message)
    }

    /// Returns the time limit of one attempt.
    pub fn attempt_limit(&self) -> Duration {
        self.attempt
    }

    /// Sends a request to the leader of `shard`, retrying until the timeout. `body` is encoded per
    /// attempt.
    pub async fn ask_leader(
        &self,
        shard: ShardId,
        body: impl Fn() -> Bytes + Sync,
    ) -> Result<Delivery, RequestError> {
        self.ask(Target::Leader(shard), self.attempt, &body).await
    }

    /// Like [`Self::ask_leader`], for a request that may run for up to `takes`.
    pub async fn ask_leader_at_length(
        &self,
        shard: ShardId,
        takes: Duration,
        body: impl Fn() -> Bytes + Sync,
    ) -> Result<Delivery, RequestError> {
        self.ask(Target::Leader(shard), self.attempt.max(takes), &body).await
    }

    /// Sends a request to any replica of `shard`.
    pub async fn ask_replica(
        &self,
        shard: ShardId,
        request: &Request,
    ) -> Result<Response, RequestError> {
        self.ask_replica_at_length(shard, Duration::ZERO, request).await
    }

    /// Like [`Self::ask_replica`], for a request that may block on the node for this long.
    pub async fn ask_replica_at_length(
        &self,
        shard: ShardId,
        wait: Duration,
        request: &Request,
    ) -> Result<Response, RequestError> {
        let attempt = self.attempt + wait;
        Ok(self.ask(Target::Replica(shard), attempt, &|| self.encode(request)).await?.response)
    }

    /// Sends a request that may run for up to `takes` to any node.
    pub async fn ask_any_at_length(
        &self,
        takes: Duration,
        request: &Request,
    ) -> Result<Response, RequestError> {
        let attempt = self.attempt.max(takes);
        Ok(self.ask(Target::AnyNode, attempt, &|| self.encode(request)).await?.response)
    }

    /// Sends a request to one node, without retries.
    pub async fn ask_node(
        &self,
        node: &PeerAddr,
        request: &Request,
    ) -> Result<Response, RequestError> {
        match self.attempt(Target::AnyNode, node, self.encode(request), self.attempt).await {
            Attempt::Done(response) => Ok(response),
            Attempt::Fail(error) => Err(error),
            Attempt::Later { refused, .. } => RefusedSnafu { refused }.fail(),
            Attempt::Again { why, .. } | Attempt::Unsure { why } => {
                UnreachableSnafu { waited: self.attempt, last: why.text }.fail()
            }
        }
    }

    /// Returns the time limit of a whole operation.
    pub fn limit(&self) -> Duration {
        self.limit
    }

    /// Returns the last known nodes.
    pub fn nodes(&self) -> Vec<PeerAddr> {
        self.table().nodes().to_vec()
    }

    /// Records that this epoch exists, which makes older maps stale.
    pub fn must_know(&self, epoch: u64) {
        self.table().announce(epoch);
    }

    /// Returns the newest known epoch.
    pub fn known_epoch(&self) -> u64 {
        self.table().known_epoch()
    }

    /// Fetches and caches the placement map.
    pub async fn cluster(&self) -> Result<ClusterInfo, RequestError> {
        match self
            .ask(Target::AnyNode, self.attempt, &|| self.encode(&Request::Cluster))
            .await?
            .response
        {
            Response::Cluster(info) => {
                self.table().learn(&info);
                Ok(info)
            }
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Switches to another node for requests that any node can serve.
    ///
    /// A caller that polls only one node may never see a change, because that node may be
    /// partitioned or unaware that it was removed.
    pub fn turn_to_another(&self) {
        self.table().turn_to_another();
    }

    /// Boxed so that the request path is compiled once in this crate, not in every application.
    fn ask<'a>(
        &'a self,
        target: Target,
        attempt: Duration,
        body: &'a (dyn Fn() -> Bytes + Sync),
    ) -> Pin<Box<dyn Future<Output = Result<Delivery, RequestError>> + Send + 'a>> {
        Box::pin(self.ask_until_answered(target, attempt, body))
    }

    async fn ask_until_answered(
        &self,
        target: Target,
        mut attempt: Duration,
        body: &(dyn Fn() -> Bytes + Sync),
    ) -> Result<Delivery, RequestError> {
        let end = Instant::now() + self.limit.max(attempt);
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let (mut repeated, mut before) = (false, None::<Reason>);
        let (mut denied, mut tried) = (BTreeSet::new(), vec![]);
        loop {
            ensure!(!self.is_closed.load(Ordering::Relaxed), ClosedSnafu);
            for node in self.transport.left() {
                self.table().note_left(&node);
            }
            let node = match target {
                Target::Replica(_) => self.table().next_untried(target, &mut tried),
                Target::AnyNode | Target::Leader(_) => self.table().node_for(target),
            };
            let left = end.saturating_duration_since(Instant::now());
            let (body, deadline, sent) = (body(), left.min(attempt), Instant::now());
            let result = match target {
                Target::Leader(shard) => {
                    self.attempt_while_it_leads(shard, &node, body, deadline).await
                }
                _ => self.attempt(target, &node, body, deadline).await,
            };
            let (pause, why) = match result {
                Attempt::Done(response) => return Ok(Delivery { response, repeated }),
                // A denial applies only to that node, which may be new or in another cluster.
                Attempt::Fail(RequestError::Denied { reason })
                    if denied.insert(node) && denied.len() < self.table().nodes().len() =>
                {
                    self.table().forget(target, &node);
                    (false, Reason { text: reason, is_reported: true })
                }
                Attempt::Fail(error) => return Err(error),
                Attempt::Again { pause, why } => (pause, why),
                Attempt::Later { wait, refused } if Instant::now() + wait < end => {
                    tokio::time::sleep(wait).await;
                    (false, reported(&refused))
                }
                Attempt::Later { refused, .. } => return RefusedSnafu { refused }.fail(),
                Attempt::Unsure { why } => {
                    // Each retry adds load, so a fixed timeout that is too short would stay too
                    // short. Double it, as TCP does (RFC 6298, section 5.5).
                    if sent.elapsed() >= attempt {
                        attempt = attempt.saturating_mul(2);
                    }
                    repeated = true;
                    (true, why)
                }
            };
            // An attempt cut short by the deadline is less informative than the previous failure.
            let says_more = |before: &Reason| match before.is_reported == why.is_reported {
                true => Instant::now() >= end,
                false => before.is_reported,
            };
            let last = before.filter(says_more).unwrap_or(why);
            if Instant::now() + backoff.peek() >= end {
                return UnreachableSnafu { waited: self.limit, last: last.text }.fail();
            }
            before = Some(last);
            if pause {
                let pause = backoff.pause();
                tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.5))).await;
                Box::pin(self.refresh(target)).await;
            }
        }
    }

    /// Refreshes the map after a failure, to find a leader. Queries nodes concurrently, because the
    /// next node may be the one that failed.
    async fn refresh(&self, target: Target) {
        if target.shard().is_none_or(|shard| self.table().has_leader(shard)) {
            return;
        }
        // One request refreshes for all. If that fails, the next attempt uses the cached map.
        if let Ok(_asks_for_all) = self.asks_who_leads.try_lock() {
            let nodes = self.table().nodes_in_turn();
            let _ = self.ask_side_by_side(&nodes, self.attempt / 4).await;
        }
    }

    async fn attempt(
        &self,
        target: Target,
        node: &PeerAddr,
        body: Bytes,
        deadline: Duration,
    ) -> Attempt {
        let reply = self.transport.request(node, Purpose::Client, body, deadline).await;
        let response = match reply.map(|bytes| self.decode(&bytes)) {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => return Attempt::Fail(ProtocolSnafu.build()),
            Err(NetError::Refused { reason, .. }) => {
                return Attempt::Fail(DeniedSnafu { reason }.build());
            }
            Err(error) => return self.failed(target, node, &error),
        };
        match response {
            Response::Error(ErrorReply::NotLeader { leader }) => {
                self.redirected(target, node, leader)
            }
            Response::Error(refused @ ErrorReply::NotHere { .. }) => {
                self.misplaced(target, node, refused)
            }
            Response::Error(ErrorReply::OutcomeUnknown) => {
                self.table().forget(target, node);
                Attempt::Unsure { why: reported(&ErrorReply::OutcomeUnknown) }
            }
            Response::Error(
                refused @ (ErrorReply::Unavailable { .. } | ErrorReply::Failed { .. }),
            ) => {
                self.table().forget(target, node);
                Attempt::Again { pause: true, why: reported(&refused) }
            }
            Response::Error(refused @ ErrorReply::OverBudget { wait_ms }) => {
                Attempt::Later { wait: Duration::from_millis(wait_ms), refused }
            }
            Response::Error(refused) => Attempt::Fail(RefusedSnafu { refused }.build()),
            response => Attempt::Done(response),
        }
    }

    fn failed(&self, target: Target, node: &PeerAddr, error: &NetError) -> Attempt {
        self.table().note_failure(target, node);
        let text = match error {
            // A dead peer's connection would have timed out sooner.
            NetError::Deadline { sent: true, after, .. } if *after > IDLE_TIMEOUT => format!(
                "{} answers, but has no result after {after:?}: the request is slow, or no \
                 majority of the shard's replicas answers",
                node.addr
            ),
            error => error.to_string(),
        };
        match error {
            NetError::TooLarge { .. } => {
                let refused = ErrorReply::Invalid { reason: text };
                Attempt::Fail(RefusedSnafu { refused }.build())
            }
            error if error.is_ambiguous() => Attempt::Unsure { why: silent(text) },
            _ => Attempt::Again { pause: true, why: silent(text) },
        }
    }

    /// Handles a redirect by trying the indicated leader next.
    fn redirected(
        &self,
        target: Target,
        node: &PeerAddr,
        leader: Option<(NodeId, String)>,
    ) -> Attempt {
        let refused = ErrorReply::NotLeader { leader: leader.clone() };
        let why = Reason { is_reported: leader.is_none(), text: refused.to_string() };
        let leader = leader.and_then(|(_, address)| address.parse().ok());
        let is_news = self.table().note_leader(target, node, leader);
        Attempt::Again { pause: !is_news, why }
    }

    /// Handles a node without a replica by trying one of the replicas in its map next.
    fn misplaced(&self, target: Target, node: &PeerAddr, refused: ErrorReply) -> Attempt {
        let why = silent(refused.to_string());
        self.table().forget(target, node);
        let (ErrorReply::NotHere { epoch, replicas }, Some(shard)) = (refused, target.shard())
        else {
            return Attempt::Again { pause: true, why };
        };
        let replicas = replicas.iter().filter_map(|(_, address)| address.parse().ok()).collect();
        let is_news = self.table().note_replicas(shard, epoch, replicas);
        Attempt::Again { pause: !is_news, why }
    }

    fn table(&self) -> MutexGuard<'_, RoutingTable> {
        self.table.lock().expect("no panic while the lock is held")
    }
}

/// Returns a reason that a node reported.
fn reported(refused: &ErrorReply) -> Reason {
    Reason { text: refused.to_string(), is_reported: true }
}

/// Returns a reason that says nothing about the shard.
fn silent(text: String) -> Reason {
    Reason { text, is_reported: false }
}
