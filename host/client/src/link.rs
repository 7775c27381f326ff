//! The link to a cluster: routes each request to a node that can serve it, within its timeout.
//!
//! Follows leader redirects. If a node does not respond, the link backs off with jitter, rotates
//! through the replicas, and refreshes the placement map. A node without a replica returns the
//! nodes that have one, so requests succeed even with a stale map. If one node denies a request,
//! others are tried. Retries are safe because reads have no effect and writes carry request ids.
//! See `link/routing.rs` for the routing table, `link/discovery.rs` for discovery,
//! `link/nearest.rs` for the choice of a replica, `link/failover.rs` for leader failover, and
//! `link/batches.rs` for batching.

mod discovery;
mod nearest;
mod routing;
mod failover;
mod attempt;
mod batches;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::{CodecError, encode};
use aspen_core::entry::{Outcome, OutcomeKind};
use aspen_core::ids::{LayoutId, ShardId, Timestamp};
use aspen_core::placement::{ShardLayout, ShardRouter};
use aspen_core::sync::{Mutex, MutexGuard, RwLock};
use aspen_net::limits::BULK_BYTES_MIN;
use aspen_net::{Backoff, PeerAddr, Purpose, Transport};
use aspen_protocol::batch::decode_responses;
use aspen_protocol::{
    ChangesFrom, ClusterInfo, ErrorReply, Request, Response, Timed, TypedRequest, request,
};
use bytes::Bytes;
use tokio::time::Instant;

use crate::error::{Error, ErrorKind};
use crate::link::batches::OpenBatches;
use crate::link::routing::{RoutingTable, Target};

/// Initial retry backoff. It doubles up to [`PAUSE_MAX`], with jitter.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// Maximum pause between attempts. For comparison, a leader election takes about a second.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// An attempt ends at most a second after its deadline. If it is this late, the process was not
/// running.
const SUSPENSION_MIN: Duration = Duration::from_secs(2);

/// Routes requests to the cluster.
pub struct Link {
    transport: Arc<dyn Transport>,
    table: Mutex<RoutingTable>,
    batches: OpenBatches,
    /// Held by the request that looks up the leader on behalf of all waiters.
    leader_lookup: tokio::sync::Mutex<()>,
    /// The latest entry time seen in a response.
    time: AtomicU64,
    /// The cluster's shard layouts, oldest first.
    layouts: RwLock<Vec<ShardLayout>>,
    /// Held by the request that looks up a new layout on behalf of all waiters.
    pub layout_lookup: tokio::sync::Mutex<()>,
    is_closed: AtomicBool,
    timeout: Duration,
    attempt: Duration,
}

/// The result of one attempt.
#[derive(Clone)]
enum Attempt {
    Done(Response),
    /// The request was not executed, and may be retried.
    Retry {
        when: RetryWhen,
        reason: Reason,
    },
    /// Retry after the delay that the node specified.
    Throttled {
        wait: Duration,
        refused: ErrorReply,
    },
    /// Like `Retry`, but the request may have been executed.
    Ambiguous {
        reason: Reason,
    },
    /// The node refused the connection.
    Denied(String),
    Fail(Error),
}

/// When the next attempt starts.
#[derive(Clone, Copy, PartialEq)]
enum RetryWhen {
    /// The response said where or how to send the request.
    Now,
    /// After a pause and a refresh of the map.
    AfterBackoff,
}

/// The time limits of one attempt.
#[derive(Clone, Copy)]
struct AttemptLimit {
    /// How long to wait without progress.
    idle: Duration,
    /// The time that is left for the whole operation.
    total: Duration,
}

impl AttemptLimit {
    /// Returns the transport's deadline for a request of this size. A bulk request gets all the
    /// time that is left: the leader may be replicating it over a slow link, where a second copy
    /// would only queue behind the first. A dead node is detected by its silence instead.
    fn deadline(self, bytes: usize) -> Duration {
        if bytes >= BULK_BYTES_MIN { self.total } else { self.idle.min(self.total) }
    }
}

/// A finished attempt, with its destination and start time.
struct SentAttempt {
    node: PeerAddr,
    sent: Instant,
    result: Attempt,
}

/// The reason an attempt failed. It is used in the error that is returned if no attempt succeeds.
#[derive(Clone)]
struct Reason {
    text: String,
    /// True if a node reported the reason. Such a reason takes precedence over a timeout from
    /// another node.
    is_reported: bool,
}

impl Reason {
    /// Returns whichever of this reason and `earlier` is more informative. An attempt interrupted
    /// by the deadline provides little information.
    fn or_earlier(self, earlier: Option<Reason>, deadline: Instant) -> Reason {
        let Some(earlier) = earlier else { return self };
        let is_earlier_better = if earlier.is_reported == self.is_reported {
            Instant::now() >= deadline
        } else {
            earlier.is_reported
        };
        if is_earlier_better { earlier } else { self }
    }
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
        timeout: Duration,
        attempt: Duration,
    ) -> Self {
        Self {
            transport,
            table: Mutex::new(RoutingTable::new(nodes)),
            batches: OpenBatches::default(),
            leader_lookup: tokio::sync::Mutex::default(),
            time: AtomicU64::new(0),
            layouts: RwLock::default(),
            layout_lookup: tokio::sync::Mutex::default(),
            is_closed: AtomicBool::new(false),
            timeout,
            attempt,
        }
    }

    /// Makes all subsequent requests fail.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Encodes a request that does not depend on the layout.
    pub fn encode(&self, request: &Request) -> Bytes {
        self.encode_routed(self.router().layout(), request)
    }

    /// Encodes a request with the latest entry time that the client has seen.
    fn encode_routed(&self, layout: LayoutId, request: &Request) -> Bytes {
        encode(&Timed { time: self.latest_time(), layout, message: request })
    }

    /// Returns the router of the latest known layout.
    pub fn router(&self) -> ShardRouter {
        self.layouts.read().last().map(|layout| layout.router).unwrap_or_default()
    }

    /// Returns the known layouts, oldest first.
    pub fn layouts(&self) -> Vec<ShardLayout> {
        self.layouts.read().clone()
    }

    /// Adopts the layouts of a map. The list only ever grows.
    fn learn_layouts(&self, info: &ClusterInfo) {
        let mut known = self.layouts.write();
        if info.placement.layouts.len() > known.len() {
            known.clone_from(&info.placement.layouts);
        }
    }

    /// Returns the latest entry time seen in a response.
    pub fn latest_time(&self) -> Timestamp {
        Timestamp::new(self.time.load(Ordering::Relaxed))
    }

    /// Records a time that a shard has reached. Later requests advance other shards to it.
    pub fn observe_time(&self, time: Timestamp) {
        self.time.fetch_max(time.get(), Ordering::Relaxed);
    }

    fn decode(&self, bytes: &[u8]) -> Result<Vec<Response>, CodecError> {
        let Timed { time, message, .. } = decode_responses(bytes)?;
        if is_injected(Bug::TimelessConflict)
            && let [Response::Outcome(outcome)] = &message[..]
            && Outcome::kind_of(outcome) == OutcomeKind::Conflict
        {
            return Ok(message);
        }
        self.observe_time(time);
        Ok(message)
    }

    /// Returns the time limit of one attempt.
    pub fn attempt_timeout(&self) -> Duration {
        self.attempt
    }

    /// Sends a request to the leader of `shard`, retrying until the timeout. The timeout is at
    /// least `min_timeout`.
    pub async fn send_to_leader(
        self: &Arc<Self>,
        (shard, layout): (ShardId, LayoutId),
        min_timeout: Duration,
        request: &Request,
    ) -> Result<Delivery, Error> {
        let _active = self.batches.active.clone();
        // The first attempt is part of a batch, if the request can be batched.
        let mut first = None;
        if let Some(reply) = self.enqueue(layout, request) {
            match reply.await {
                Ok(Ok(response)) => return Ok(Delivery { response, repeated: false }),
                Ok(Err(failed)) => first = Some(failed),
                // The batch's task exits without replying only when its runtime shuts down.
                Err(_) => {
                    let error = Error::new(ErrorKind::Closed, "runtime shut down");
                    return Err(error.after_ambiguous_attempt());
                }
            }
        }
        self.send((Target::Leader(shard), layout), self.attempt.max(min_timeout), request, first)
            .await
    }

    /// Sends a request to any replica of `shard`.
    pub async fn send_to_replica<R: TypedRequest>(
        &self,
        (shard, layout): (ShardId, LayoutId),
        request: R,
    ) -> Result<R::Reply, Error> {
        self.request((Target::Replica(shard), layout), self.attempt, request).await
    }

    /// Like [`Self::send_to_replica`], for a request that waits up to `wait` for new commits.
    pub async fn long_poll<R: TypedRequest>(
        &self,
        (shard, layout): (ShardId, LayoutId),
        wait: Duration,
        request: R,
    ) -> Result<R::Reply, Error> {
        self.request((Target::Freshest(shard), layout), self.attempt + wait, request).await
    }

    /// Sends a request to any node. The timeout is at least `min_timeout`.
    pub async fn send_to_any<R: TypedRequest>(
        &self,
        min_timeout: Duration,
        request: R,
    ) -> Result<R::Reply, Error> {
        let route = (Target::AnyNode, self.router().layout());
        self.request(route, self.attempt.max(min_timeout), request).await
    }

    /// Sends a request to one node, without retries.
    pub async fn send_to_node<R: TypedRequest>(
        &self,
        node: &PeerAddr,
        request: R,
    ) -> Result<R::Reply, Error> {
        let body = self.encode(&request.into());
        let limit = AttemptLimit { idle: self.attempt, total: self.timeout.max(self.attempt) };
        match self.attempt(Target::AnyNode, node, body, limit).await {
            Attempt::Done(response) => reply_to::<R>(response),
            Attempt::Denied(reason) => Err(Error::denied(&reason)),
            Attempt::Fail(error) => Err(error),
            Attempt::Throttled { refused, .. } => Err(refused.into()),
            Attempt::Retry { reason, .. } | Attempt::Ambiguous { reason } => {
                Err(Error::new(ErrorKind::Unavailable, reason.text))
            }
        }
    }

    /// Returns the time limit of a whole operation.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the last known nodes.
    pub fn nodes(&self) -> Vec<PeerAddr> {
        self.table().nodes().to_vec()
    }

    /// Records that the placement map has reached `epoch`, so that older maps are treated as stale.
    pub fn observe_epoch(&self, epoch: u64) {
        self.table().announce(epoch);
    }

    /// Returns the newest known epoch of the placement map.
    pub fn known_epoch(&self) -> u64 {
        self.table().known_epoch()
    }

    /// Fetches and caches the placement map.
    pub async fn cluster(&self) -> Result<ClusterInfo, Error> {
        let info = self.send_to_any(Duration::ZERO, request::Cluster).await?;
        self.table().learn(&info);
        self.learn_layouts(&info);
        Ok(info)
    }

    /// Switches to another node for requests that any node can serve.
    ///
    /// A caller that polls only one node may never see a change, because that node may be
    /// partitioned or unaware that it was removed.
    pub fn rotate(&self) {
        self.table().rotate();
    }

    async fn request<R: TypedRequest>(
        &self,
        route: (Target, LayoutId),
        attempt: Duration,
        request: R,
    ) -> Result<R::Reply, Error> {
        let request = request.into();
        reply_to::<R>(self.send(route, attempt, &request, None).await?.response)
    }

    /// The future is boxed so that the request path is compiled once in this crate, not in every
    /// application.
    fn send<'a>(
        &'a self,
        route: (Target, LayoutId),
        attempt: Duration,
        request: &'a Request,
        first: Option<Box<SentAttempt>>,
    ) -> Pin<Box<dyn Future<Output = Result<Delivery, Error>> + Send + 'a>> {
        Box::pin(async move {
            let mut repeated = false;
            match self.send_with_retries(route, attempt, request, first, &mut repeated).await {
                Ok(response) => Ok(Delivery { response, repeated }),
                Err(error) if repeated && !is_injected(Bug::ForgetLostReply) => {
                    Err(error.after_ambiguous_attempt())
                }
                Err(error) => Err(error),
            }
        })
    }

    /// Sends a request, retrying as needed. Sets `repeated` once an attempt may have been executed
    /// without returning its result. `first` is an attempt that was already made as part of a
    /// batch.
    async fn send_with_retries(
        &self,
        (target, layout): (Target, LayoutId),
        mut attempt: Duration,
        request: &Request,
        mut first: Option<Box<SentAttempt>>,
        repeated: &mut bool,
    ) -> Result<Response, Error> {
        let started = first.as_ref().map_or_else(Instant::now, |first| first.sent);
        let mut end = started + self.timeout.max(attempt);
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut best_reason = None;
        let mut denied = BTreeSet::new();
        let mut tried = vec![];
        loop {
            let SentAttempt { node, sent, result } = match first.take() {
                Some(first) => *first,
                None if self.is_closed() => {
                    return Err(Error::new(ErrorKind::Closed, "client is closed"));
                }
                None => {
                    let node = self.choose(target, &mut tried);
                    let sent = Instant::now();
                    let limit =
                        AttemptLimit { idle: attempt, total: end.saturating_duration_since(sent) };
                    let body = self.encode_routed(layout, request);
                    let result = self.attempt(target, &node, body, limit).await;
                    SentAttempt { node, sent, result }
                }
            };

            let (when, reason) = match result {
                Attempt::Done(response) => return Ok(response),
                // A denial applies only to that node, which may be new or in another cluster.
                Attempt::Denied(reason) => {
                    if !denied.insert(node) || denied.len() >= self.table().nodes().len() {
                        return Err(Error::denied(&reason));
                    }
                    self.table().evict(target, &node);
                    (RetryWhen::Now, Reason { text: reason, is_reported: true })
                }
                // Another replica may have learned of the last reshard already.
                Attempt::Fail(error)
                    if error.current_layout().is_some_and(|known| known < layout) =>
                {
                    self.table().evict(target, &node);
                    let text = format!("the node has not switched to shard {layout} yet");
                    (RetryWhen::AfterBackoff, Reason { text, is_reported: false })
                }
                Attempt::Fail(error) => return Err(error),
                Attempt::Retry { when, reason } => (when, reason),
                Attempt::Throttled { wait, refused } if Instant::now() + wait < end => {
                    tokio::time::sleep(wait).await;
                    (RetryWhen::Now, reported(&refused))
                }
                Attempt::Throttled { refused, .. } => return Err(refused.into()),
                Attempt::Ambiguous { reason } => {
                    // Each retry adds load, so if the timeout is too short, retries with the same
                    // timeout would also fail. Double the timeout, as TCP does (RFC 6298, section
                    // 5.5).
                    if sent.elapsed() >= attempt {
                        attempt = attempt.saturating_mul(2);
                    }
                    *repeated = true;
                    (RetryWhen::AfterBackoff, reason)
                }
            };

            if self.was_suspended(sent, end) {
                // The failure says nothing about the cluster. A write must not outlive its timeout.
                if request.is_mutation() {
                    let reason = "this process was suspended or overloaded";
                    return Err(Error::timed_out(self.timeout, reason));
                }
                end = Instant::now() + self.timeout.max(attempt);
            }
            let reason = reason.or_earlier(best_reason, end);
            if Instant::now() + backoff.peek() >= end {
                return Err(Error::timed_out(self.timeout, &reason.text));
            }
            best_reason = Some(reason);

            if when == RetryWhen::AfterBackoff {
                let pause = backoff.pause();
                tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.5))).await;
                Box::pin(self.refresh(target, &tried)).await;
            }
            if let Some(shard) = target.shard() {
                Box::pin(self.discover_new_members(shard)).await;

                // A shard that a reshard has removed may have no quorum to reject the layout. Only
                // that shard knows the outcome of a write that it may have received.
                let router = self.router();
                let is_removed =
                    router.layout() > layout && shard != ShardId::SYSTEM && !router.has(shard);
                let may_be_applied = *repeated && request.is_mutation();
                if is_removed && !may_be_applied && !outlives_layout(request) {
                    return Err(ErrorReply::WrongLayout { current: router.layout() }.into());
                }
            }
        }
    }

    /// Returns true if an attempt has returned so long after the operation's deadline `end` that
    /// this process cannot have been running.
    fn was_suspended(&self, sent: Instant, end: Instant) -> bool {
        // The lookups between two attempts can delay the second beyond the deadline.
        let due = sent.clamp(end, end + 2 * self.attempt);
        Instant::now() > due + SUSPENSION_MIN
    }

    /// Returns the node for the next attempt.
    fn choose(&self, target: Target, tried: &mut Vec<PeerAddr>) -> PeerAddr {
        let left = self.transport.left();
        let mut table = self.table();
        for node in &left {
            table.record_shutdown(node);
        }
        match target {
            Target::Replica(shard) | Target::Freshest(shard) => {
                let unconnected =
                    table.measure(shard, |node| self.transport.round_trip(node, Purpose::Client));
                for node in unconnected {
                    // The reply is not needed. The connection provides the round-trip time.
                    let body = self.encode(&Request::Cluster);
                    tokio::spawn(self.transport.request(
                        &node,
                        Purpose::Client,
                        body,
                        self.attempt,
                    ));
                }
                table.next_untried(target, tried)
            }
            Target::AnyNode | Target::Leader(_) => table.node_for(target),
        }
    }

    /// Refreshes the map after a failure, to find a leader or other replicas. Queries nodes
    /// concurrently, because the next node may be the one that failed.
    async fn refresh(&self, target: Target, tried: &[PeerAddr]) {
        if !self.table().needs_map(target, tried) {
            return;
        }
        // One request refreshes the map on behalf of all others. If the refresh fails, the next
        // attempt uses the cached map.
        if let Ok(_guard) = self.leader_lookup.try_lock() {
            let nodes = self.table().nodes_from_current();
            let _ = self.discover_hedged(&nodes, 1, self.attempt / 4).await;
        }
    }

    fn table(&self) -> MutexGuard<'_, RoutingTable> {
        self.table.lock()
    }
}

/// Extracts the reply to a request of type `R`. Any other response is a protocol error.
pub fn reply_to<R: TypedRequest>(response: Response) -> Result<R::Reply, Error> {
    R::reply(response).ok_or_else(Error::protocol)
}

/// Returns true for a request that a shard still serves after a reshard has removed it.
fn outlives_layout(request: &Request) -> bool {
    match request {
        Request::Resharding { .. } | Request::Verify { .. } | Request::ReleaseKeys { .. } => true,
        Request::Changes(changes) => changes.from != ChangesFrom::Now,
        _ => false,
    }
}

/// Returns a reason that a node reported.
fn reported(refused: &ErrorReply) -> Reason {
    Reason { text: refused.to_string(), is_reported: true }
}
