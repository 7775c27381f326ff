//! Collects the cluster state that the checks need.
//!
//! Health is measured by progress, so one sample is not enough: while a shard may be electing, or a
//! replica lags and has not advanced, the nodes are asked again, for at most [`SETTLE_WAIT`].

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aspen_client::{Client, ConsumerProgress, Error, PeerAddr, Timestamp};
use aspen_core::ids::{LogIndex, NodeId, ShardId};
use aspen_protocol::{ClusterInfo, NodeStatus, ReplicaStatus};
use tokio::time::{Instant, sleep, timeout};

use super::diagnosis::Diagnosis;

/// The time in which a shard must elect a leader, and a replica that lags must advance. An election
/// takes this long with many shards.
const SETTLE_WAIT: Duration = Duration::from_secs(4);

/// The time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// The cluster's responses.
#[derive(Debug)]
pub struct Observation {
    pub info: ClusterInfo,
    /// Each node's latest response.
    pub answers: Vec<(PeerAddr, Result<NodeStatus, Error>)>,
    stalled: Vec<(NodeId, ShardId)>,
    consumers: Vec<(String, ConsumerProgress)>,
    now: Timestamp,
}

/// A replica's progress in its log, its state and any incoming snapshot.
type Position = (LogIndex, LogIndex, Option<(u64, u64)>);

impl Observation {
    /// Observes the cluster of a client.
    ///
    /// # Errors
    /// If no node returns the placement map.
    pub async fn of(client: &Client) -> Result<Observation, Error> {
        let until = Instant::now() + SETTLE_WAIT;
        let mut lagging: Option<BTreeMap<(NodeId, ShardId), Position>> = None;
        loop {
            let (info, answers) = (client.admin().cluster().await?, client.admin().status().await);
            let nodes = answers.iter().filter_map(|(_, it)| it.as_ref().ok()).collect();
            let diagnosis = Diagnosis::new(&info, nodes);
            let found = diagnosis.lagging().map(|(node, it, _)| ((node, it.shard), position(it)));
            let mut found: BTreeMap<_, _> = found.collect();
            // A silent node makes a sample take seconds, so the time alone does not end the wait.
            let is_over = lagging.is_some() && Instant::now() >= until;
            if let Some(first) = &lagging {
                found.retain(|replica, position| first.get(replica) == Some(position));
            }
            let is_changing = diagnosis.may_elect() || diagnosis.needs_system_voters();
            if is_over || found.is_empty() && (!is_changing || Instant::now() >= until) {
                let is_led = diagnosis.without_leader().is_empty();
                let consumers = if is_led { consumers(client).await } else { vec![] };
                let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                let now = Timestamp::new(since.as_millis() as u64);
                let stalled = found.into_keys().collect();
                return Ok(Observation { info, answers, stalled, consumers, now });
            }
            lagging = Some(found);
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Returns the input of the checks.
    pub fn diagnosis(&self) -> Diagnosis<'_> {
        let nodes = self.answers.iter().filter_map(|(_, it)| it.as_ref().ok()).collect();
        let Observation { info, stalled, consumers, now, .. } = self;
        Diagnosis { info, nodes, stalled, consumers, now: *now }
    }
}

fn position(replica: &ReplicaStatus) -> Position {
    (replica.last, replica.applied, replica.receiving)
}

/// Returns no consumers to a client that may only observe: all other checks work without them.
async fn consumers(client: &Client) -> Vec<(String, ConsumerProgress)> {
    timeout(SETTLE_WAIT, client.admin().consumers())
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or_default()
}
