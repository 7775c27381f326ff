//! Cluster discovery with hedged requests.
//!
//! Guarantees that a dead node delays a new client by only [`NEXT_AFTER`], and that no other node
//! is contacted if the first responds. Out of scope: requests to a shard (`link.rs`).

use std::time::Duration;

use aspen_core::protocol::{ClusterInfo, Request, Response};
use aspen_net::{Backoff, PeerAddr};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep};

use super::routing::Target;
use super::{Attempt, Link, PAUSE_MAX, PAUSE_MIN};
use crate::error::{ProtocolSnafu, RefusedSnafu, RequestError, UnreachableSnafu};

/// Delay before also trying the next node; longer than a healthy nearby node's response time.
const NEXT_AFTER: Duration = Duration::from_millis(100);

impl Link {
    /// Returns cluster information from the first node to respond, and keeps using that node.
    pub async fn find_cluster(&self) -> Result<ClusterInfo, RequestError> {
        let end = Instant::now() + self.limit;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut before = None;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let nodes = self.table().nodes_in_turn();
            let error = match self.ask_side_by_side(&nodes, left.min(self.attempt)).await {
                Err(error @ RequestError::Unreachable { .. }) => error,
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
    pub(super) async fn ask_side_by_side(
        &self,
        nodes: &[PeerAddr],
        attempt: Duration,
    ) -> Result<ClusterInfo, RequestError> {
        let ask = async |(place, node): (u32, &PeerAddr)| {
            if place > 0 {
                sleep(NEXT_AFTER * place).await;
            }
            let body = self.encode(&Request::Cluster);
            (*node, self.attempt(Target::AnyNode, node, body, attempt).await)
        };
        let mut asked: FuturesUnordered<_> = (0..).zip(nodes).map(ask).collect();
        let (mut failed, mut last) = (None, String::new());
        while let Some((node, answer)) = asked.next().await {
            match answer {
                Attempt::Done(Response::Cluster(info)) => {
                    let mut table = self.table();
                    table.learn(&info);
                    table.stay_with(&node);
                    return Ok(info);
                }
                Attempt::Done(_) => failed = Some(ProtocolSnafu.build()),
                // A denial applies only to that node.
                Attempt::Fail(error) => failed = Some(error),
                Attempt::Later { refused, .. } => failed = Some(RefusedSnafu { refused }.build()),
                Attempt::Again { why, .. } | Attempt::Unsure { why } => {
                    last = why.text;
                }
            }
        }
        failed.map_or_else(|| UnreachableSnafu { waited: self.limit, last }.fail(), Err)
    }
}
