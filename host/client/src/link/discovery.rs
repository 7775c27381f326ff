//! Cluster discovery with hedged requests.
//!
//! Guarantees that a dead node delays a new client by only [`HEDGE_DELAY`], and that no other node
//! is contacted if the first responds. Out of scope: requests to a shard (`link.rs`).

use std::time::Duration;

use aspen_net::{Backoff, PeerAddr};
use aspen_protocol::{ClusterInfo, Request, Response};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep};

use super::routing::Target;
use super::{Attempt, Link, PAUSE_MAX, PAUSE_MIN};
use crate::error::{Error, ErrorKind};

/// Delay before also trying the next node. It is longer than a healthy nearby node's response time.
const HEDGE_DELAY: Duration = Duration::from_millis(100);

impl Link {
    /// Returns cluster information from the first node to respond, and keeps using that node.
    pub async fn discover(&self) -> Result<ClusterInfo, Error> {
        let end = Instant::now() + self.timeout;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut before = None;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let nodes = self.table().nodes_from_current();
            let error = match self.discover_hedged(&nodes, left.min(self.attempt)).await {
                Err(error) if error.kind() == ErrorKind::Unavailable => error,
                done => return done,
            };
            // An attempt cut short by the deadline is less informative than the previous failure.
            let error = before.filter(|_| Instant::now() >= end).unwrap_or(error);
            if Instant::now() + backoff.peek() >= end {
                return Err(error);
            }
            before = Some(error);
            sleep(backoff.pause().mul_f64(rand::random_range(0.5..1.5))).await;
        }
    }

    /// Sends staggered requests, one per node, until one responds.
    pub(super) async fn discover_hedged(
        &self,
        nodes: &[PeerAddr],
        attempt: Duration,
    ) -> Result<ClusterInfo, Error> {
        let send = async |(position, node): (u32, &PeerAddr)| {
            if position > 0 {
                sleep(HEDGE_DELAY * position).await;
            }
            let body = self.encode(&Request::Cluster);
            (*node, self.attempt(Target::AnyNode, node, body, attempt).await)
        };
        let mut requests: FuturesUnordered<_> = (0..).zip(nodes).map(send).collect();
        let (mut failed, mut last) = (None, String::new());
        while let Some((node, answer)) = requests.next().await {
            match answer {
                Attempt::Done(Response::Cluster(info)) => {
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
                Attempt::Retry { why, .. } | Attempt::Ambiguous { why } => {
                    last = why.text;
                }
            }
        }
        Err(failed.unwrap_or_else(|| Error::timed_out(self.timeout, &last)))
    }
}
