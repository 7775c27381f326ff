//! One attempt at one node, and the classification of its result.
//!
//! Guarantees that an attempt is reported as ambiguous if the node may have executed the request.
//! Out of scope: choosing the node and retrying (`link.rs`).

use std::time::Duration;

use aspen_net::limits::IDLE_TIMEOUT;
use aspen_net::{BoxFuture, NetError, PeerAddr, Purpose};
use aspen_protocol::{ErrorReply, Response};
use bytes::Bytes;
use tokio::time::{Instant, timeout};

use super::failover::POLL_DELAY;
use super::routing::Target;
use super::{Attempt, AttemptLimit, Link, Reason, RetryWhen, reported};
use crate::error::{Error, ErrorKind};

/// How long a transfer that is making progress may outlast the timeout of its operation. In all
/// other cases the transport fails first, and reports whether the request was sent.
const OVERRUN_MAX: Duration = Duration::from_secs(1);

impl Link {
    /// Sends a single request once.
    pub(super) async fn attempt(
        &self,
        target: Target,
        node: &PeerAddr,
        body: Bytes,
        limit: AttemptLimit,
    ) -> Attempt {
        match self.round_trip(target, node, body, 1, limit).await {
            Ok(mut responses) => self.classify(target, node, responses.swap_remove(0)),
            Err(failure) => failure,
        }
    }

    /// Sends a batch of `count` requests once. Returns a response for each, or a failure that
    /// applies to all of them. Stops waiting if the node is replaced as leader.
    pub(super) async fn round_trip(
        &self,
        target: Target,
        node: &PeerAddr,
        body: Bytes,
        count: usize,
        limit: AttemptLimit,
    ) -> Result<Vec<Response>, Attempt> {
        let deadline = limit.deadline(body.len());
        let sent = Instant::now();
        let mut reply = self.transport.request(node, Purpose::Client, body, deadline);
        let reply = match timeout(POLL_DELAY, &mut reply).await {
            Ok(reply) => reply,
            // Box this future because it is large and rarely needed.
            Err(_) => Box::pin(self.wait_for_slow_reply(target, node, reply, sent, limit)).await?,
        };

        let bytes = match reply {
            Ok(bytes) => bytes,
            Err(NetError::Refused { reason, .. }) => return Err(Attempt::Denied(reason)),
            Err(error) => return Err(self.failed(target, node, &error)),
        };
        match self.decode(&bytes) {
            Ok(responses) if responses.len() == count => Ok(responses),
            // A node rejects a whole batch with a single error.
            Ok(mut responses) if matches!(responses[..], [Response::Error(_)]) => {
                Err(self.classify(target, node, responses.swap_remove(0)))
            }
            _ => Err(Attempt::Fail(Error::protocol())),
        }
    }

    /// Continues to wait for a reply that has not arrived within [`POLL_DELAY`].
    async fn wait_for_slow_reply<T>(
        &self,
        target: Target,
        node: &PeerAddr,
        reply: BoxFuture<T>,
        sent: Instant,
        limit: AttemptLimit,
    ) -> Result<T, Attempt> {
        let reply = timeout((limit.total + OVERRUN_MAX).saturating_sub(sent.elapsed()), reply);
        let reply = match target {
            Target::Leader(shard) => tokio::select! {
                biased;
                reply = reply => reply,
                () = self.leader_changed(shard, node, sent) => {
                    let text = format!("{} is unresponsive and is no longer the leader", node.addr);
                    return Err(Attempt::Ambiguous { reason: unreported(text) });
                }
            },
            _ => reply.await,
        };
        reply.map_err(|_| {
            let text = format!("the connection to {} is slow; use a longer timeout", node.addr);
            Attempt::Ambiguous { reason: unreported(text) }
        })
    }

    /// Decides how to proceed after a response, and updates the routing table.
    pub(super) fn classify(&self, target: Target, node: &PeerAddr, response: Response) -> Attempt {
        let Response::Error(refused) = response else { return Attempt::Done(response) };
        match refused {
            ErrorReply::Deferred => {
                Attempt::Retry { when: RetryWhen::Now, reason: unreported(refused.to_string()) }
            }
            ErrorReply::NotLeader { ref leader } => {
                let reason = Reason { is_reported: leader.is_none(), text: refused.to_string() };
                let leader = leader.as_ref().and_then(|(_, address)| address.parse().ok());
                let is_new = self.table().record_redirect(target, node, leader);
                let when = if is_new { RetryWhen::Now } else { RetryWhen::AfterBackoff };
                Attempt::Retry { when, reason }
            }
            // The next attempt goes to one of the replicas in that node's map.
            ErrorReply::NotHere { epoch, ref replicas } => {
                self.table().evict(target, node);
                let replicas = replicas.iter().filter_map(|(_, address)| address.parse().ok());
                let mut when = RetryWhen::AfterBackoff;
                if let Some(shard) = target.shard()
                    && self.table().record_replicas(shard, epoch, replicas.collect())
                {
                    when = RetryWhen::Now;
                }
                Attempt::Retry { when, reason: unreported(refused.to_string()) }
            }
            ErrorReply::OutcomeUnknown => {
                self.table().evict(target, node);
                Attempt::Ambiguous { reason: reported(&ErrorReply::OutcomeUnknown) }
            }
            ErrorReply::Unavailable { .. } | ErrorReply::Failed { .. } => {
                self.table().evict(target, node);
                Attempt::Retry { when: RetryWhen::AfterBackoff, reason: reported(&refused) }
            }
            ErrorReply::OverBudget { wait_ms } => {
                Attempt::Throttled { wait: Duration::from_millis(wait_ms), refused }
            }
            _ => Attempt::Fail(refused.into()),
        }
    }

    /// Decides how to proceed after a transport error.
    fn failed(&self, target: Target, node: &PeerAddr, error: &NetError) -> Attempt {
        self.table().record_failure(target, node);
        let text = match error {
            // The peer is alive; otherwise the connection would have timed out sooner.
            NetError::Deadline { sent: true, after, .. } if *after > IDLE_TIMEOUT => format!(
                "{} is reachable but returned no result within {after:.1?}; the request is slow \
                 or the shard has no quorum",
                node.addr
            ),
            error => error.to_string(),
        };
        match error {
            NetError::TooLarge { .. } => Attempt::Fail(Error::invalid(text)),
            NetError::Panicked => Attempt::Fail(Error::new(ErrorKind::Unavailable, text)),
            error if error.is_ambiguous() => Attempt::Ambiguous { reason: unreported(text) },
            _ => Attempt::Retry { when: RetryWhen::AfterBackoff, reason: unreported(text) },
        }
    }
}

/// Creates a failure reason that carries no information about the shard's state.
fn unreported(text: String) -> Reason {
    Reason { text, is_reported: false }
}
