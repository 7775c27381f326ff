//! Collects the cluster state that the checks need.
//!
//! A single sample cannot show whether the cluster is making progress. The nodes are therefore
//! polled for up to [`SETTLE_WAIT`] while an election may be in progress or a lagging replica has
//! not advanced.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aspen_client::{Client, ConsumerProgress, Error, PeerAddr, Timestamp};
use aspen_core::ids::{LogIndex, NodeId, ShardId};
use aspen_protocol::{ClusterInfo, NodeStatus, ReplicaStatus};
use tokio::time::{Instant, sleep, timeout};

use super::diagnosis::Diagnosis;

/// How long to wait for a shard to elect a leader or for a lagging replica to advance. Elections
/// can take this long in a cluster with many shards. The wait is longer if the nodes report longer
/// election timeouts.
const SETTLE_WAIT: Duration = Duration::from_secs(4);

/// The time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// The cluster's responses.
#[derive(Debug)]
pub struct Observation {
    pub info: ClusterInfo,
    /// Each node's latest response.
    pub responses: Vec<(PeerAddr, Result<NodeStatus, Error>)>,
    stalled: Vec<(NodeId, ShardId)>,
    consumers: Vec<(String, ConsumerProgress)>,
    now: Timestamp,
}

/// A replica's progress in appending entries, applying them, and receiving a snapshot.
type Position = (LogIndex, LogIndex, Option<(u64, u64)>);

impl Observation {
    /// Collects the state of the cluster that the client is connected to.
    ///
    /// # Errors
    /// Fails if no node returns the placement map.
    pub async fn of(client: &Client) -> Result<Observation, Error> {
        let (settled, consumers) =
            prefetch(Self::settled(client), client.admin().consumers()).await;
        let mut observation = settled?;
        // A client that may only observe cannot list consumers. No other check depends on them.
        if observation.diagnosis().without_leader().is_empty()
            && let Ok(Ok(consumers)) = timeout(SETTLE_WAIT, consumers).await
        {
            observation.consumers = consumers;
        }
        Ok(observation)
    }

    /// Collects everything but the consumers.
    async fn settled(client: &Client) -> Result<Observation, Error> {
        let started = Instant::now();
        let mut lagging: Option<BTreeMap<(NodeId, ShardId), Position>> = None;
        loop {
            let info = client.admin().cluster().await?;
            let responses = client.admin().status().await;
            let nodes = responses.iter().filter_map(|(_, it)| it.as_ref().ok()).collect();
            let diagnosis = Diagnosis::new(&info, nodes);
            let election_ms = diagnosis.nodes.iter().map(|node| node.timing.election_ms).max();
            let election = Duration::from_millis(election_ms.unwrap_or(0));
            let until = started + SETTLE_WAIT.max(election * 3 / 2);
            let found = diagnosis.lagging().map(|(node, it, _)| ((node, it.shard), position(it)));
            let mut found: BTreeMap<_, _> = found.collect();
            // One sample can take seconds if a node is unresponsive, so allow a second sample even
            // if the deadline has passed.
            let is_over = lagging.is_some() && Instant::now() >= until;
            if let Some(first) = &lagging {
                found.retain(|replica, position| first.get(replica) == Some(position));
            }
            let is_changing = diagnosis.may_elect() || diagnosis.needs_system_voters();
            if is_over || found.is_empty() && (!is_changing || Instant::now() >= until) {
                let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                let now = Timestamp::new(since.as_millis() as u64);
                let stalled = found.into_keys().collect();
                return Ok(Observation { info, responses, stalled, consumers: vec![], now });
            }
            lagging = Some(found);
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Returns the input to the health checks.
    pub fn diagnosis(&self) -> Diagnosis<'_> {
        let nodes = self.responses.iter().filter_map(|(_, it)| it.as_ref().ok()).collect();
        let Observation { info, stalled, consumers, now, .. } = self;
        Diagnosis { info, nodes, stalled, consumers, now: *now }
    }
}

fn position(replica: &ReplicaStatus) -> Position {
    (replica.last, replica.applied, replica.receiving)
}

/// Runs `first`, and meanwhile starts `next` so that their round trips overlap. Returns the output
/// of `first` and the remainder of `next`, which the caller may drop.
pub async fn prefetch<A: Future, B: Future>(
    first: A,
    next: B,
) -> (A::Output, impl Future<Output = B::Output>) {
    let mut first = Box::pin(first);
    let mut next = Box::pin(next);
    let (output, ready) = tokio::select! {
        biased;
        output = &mut first => (output, None),
        ready = &mut next => (first.await, Some(ready)),
    };
    (output, async { if let Some(ready) = ready { ready } else { next.await } })
}
