//! Node metrics.
//!
//! Guarantees a response based on local state, without waiting for apply or for other nodes.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aspen_core::codec::decode;
use aspen_core::entry::{Outcome, OutcomeKind};
use aspen_core::function::FunctionStatistics;
use aspen_core::ids::{ComponentHash, Name, ShardId};
use aspen_core::state::TimerHealth;
use aspen_protocol::{
    ApplyActivity, ClientUsage, ErrorReply, NodeActivity, NodeMetrics, Request, RequestKind,
    Response,
};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::access::Grants;
use crate::limits::{CLIENTS_MEASURED_MAX, REQUEST_ROUND_TRIPS};
use crate::live::LiveQueries;
use crate::monitoring::memory::memory_use;
use crate::monitoring::recorder::RequestRecorder;
use crate::monitoring::status::disk_use;
use crate::reads::WatchLag;
use crate::replication::LocalNode;

/// Maximum time for which a shard stops applying entries while a view is pinned on all shards,
/// which usually takes a few milliseconds. On timeout, opening the view is retried. The timeout is
/// checked every [`RATE_INTERVAL`], so the pause may exceed it by up to that interval.
const GATE_MAX: Duration = Duration::from_secs(1);

/// How often each replica's last applied index is sampled.
const RATE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns this node's metrics.
pub async fn metrics(
    node: &LocalNode,
    recorder: &RequestRecorder,
    grants: &Grants,
    watch_lag: &WatchLag,
    live: &LiveQueries,
) -> NodeMetrics {
    let activity = activity(node).await;
    let components = components(node).await;
    NodeMetrics {
        node: node.id(),
        version: env!("CARGO_PKG_VERSION").into(),
        up_ms: u64::try_from(recorder.up().as_millis()).unwrap_or(u64::MAX),
        clock_ahead_ms: node.clock().off_ms().unwrap_or(0),
        timing: node.timing().status(),
        disk: disk_use(node),
        memory: memory_use(node, live),
        replicas: node.replicas().map(|replica| replica.status()).collect(),
        requests: recorder.all(),
        log_commits: node.opener().log.commits(),
        functions: functions(node),
        components,
        clients: clients(grants),
        activity: NodeActivity {
            hot_keys: recorder.hot_keys(),
            watch_lag: watch_lag.histogram().clone(),
            ..activity
        },
    }
}

/// Returns metrics for background work.
async fn activity(node: &LocalNode) -> NodeActivity {
    let mut activity = NodeActivity::default();
    let mut peer_lag = BTreeMap::new();
    let mut timers = vec![];
    for replica in node.replicas() {
        let (flushes, snapshots) = replica.reader.flush_and_snapshot_times();
        activity.flushes.add(&flushes);
        activity.snapshots.add(&snapshots);
        let apply = ApplyActivity {
            micros: replica.reader.apply_micros(),
            parallel_calls: replica.reader.parallel_calls(),
            repeated_calls: replica.reader.repeated_calls(),
        };
        activity.apply.push((replica.id, apply));
        activity.lease_reads.push((replica.id, replica.reads_by_lease.load(Ordering::Relaxed)));
        if node.leads(replica.id) {
            let reader = replica.reader.clone();
            let now = replica.now();
            timers.push(async move { reader.fetch(move |it, _| TimerHealth::read(it, now)).await });
        }
        for (member, lag) in replica.member_lag() {
            *peer_lag.entry(member).or_default() += lag;
        }
    }
    for timers in join_all(timers).await.into_iter().flatten() {
        activity.timers.failed += timers.failed;
        activity.timers.overdue_ms = activity.timers.overdue_ms.max(timers.overdue_ms);
    }
    activity.jobs = crate::jobs::health(node).await.unwrap_or_default();
    peer_lag.remove(&node.id());
    NodeActivity { peer_lag: peer_lag.into_iter().collect(), ..activity }
}

/// Counts the conflicting keys in a response.
pub fn record_conflicts(recorder: &RequestRecorder, result: &Result<Response, ErrorReply>) {
    if let Ok(Response::Outcome(outcome)) = result
        && Outcome::kind_of(outcome) == OutcomeKind::Conflict
        && let Ok(Outcome::Conflict { conflicts, .. }) = decode(outcome)
    {
        conflicts.into_iter().for_each(|conflict| recorder.record_conflict(conflict.key));
    }
}

/// Returns per-function metrics, aggregated over all local replicas.
fn functions(node: &LocalNode) -> Vec<FunctionStatistics> {
    FunctionStatistics::merge(node.replicas().flat_map(|replica| replica.reader.statistics()))
}

/// Returns the alias targets from an arbitrary local replica. They normally match on all shards.
async fn components(node: &LocalNode) -> Vec<(Name, ComponentHash)> {
    let Some(replica) = node.replicas().find(|replica| replica.id != ShardId::SYSTEM) else {
        return vec![];
    };
    let aliases = replica.reader.fetch(|view, _| view.components().aliases()).await;
    // If the aliases cannot be read, the metrics are labeled with component hashes.
    let aliases = aliases.unwrap_or_default().into_iter();
    aliases.map(|(name, alias)| (name, alias.current().component)).collect()
}

/// Returns the principals with the highest usage.
fn clients(grants: &Grants) -> Vec<(Name, ClientUsage)> {
    let mut all = grants.named_usage();
    all.retain(|(_, usage)| usage.requests + usage.denied + usage.over_budget > 0);
    all.sort_by_key(|(_, usage)| std::cmp::Reverse(usage.units));
    all.truncate(CLIENTS_MEASURED_MAX);
    all
}

/// Returns the kind of a request.
pub fn kind_of(request: &Request) -> RequestKind {
    use aspen_core::entry::Command;
    match request {
        Request::Get { .. } => RequestKind::Get,
        Request::Scan(_) => RequestKind::Scan,
        Request::Write { command: Command::Call(_), .. } | Request::CrossShardCall { .. } => {
            RequestKind::Call
        }
        Request::Write { command: Command::Transact(_), .. } | Request::CrossShard { .. } => {
            RequestKind::Write
        }
        Request::Query(_) | Request::QueryHistorical { .. } => RequestKind::Query,
        Request::Changes(_) | Request::Subscribe { .. } => RequestKind::Watch,
        _ => RequestKind::Other,
    }
}

/// Returns a request's outcome kind, or `None` if the node did not execute it.
pub fn end_of(result: &Result<Response, ErrorReply>) -> Option<OutcomeKind> {
    match result {
        Err(_) | Ok(Response::Error(_)) => None,
        Ok(Response::Outcome(outcome)) => Some(Outcome::kind_of(outcome)),
        Ok(_) => Some(OutcomeKind::Done),
    }
}

/// Samples each replica's applied index and closes its expired views, every [`RATE_INTERVAL`] until
/// the node is dropped.
///
/// Guarantees that the timer never waits for a shard, because a view can block apply.
pub async fn sample_rates(node: Weak<LocalNode>) {
    loop {
        sleep(RATE_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        for replica in node.replicas() {
            replica.views.expire(node.timing().allow(GATE_MAX, REQUEST_ROUND_TRIPS));
            replica.rate.record(Instant::now(), replica.reader.applied_entries());
        }
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::ShardId;
    use aspen_protocol::Consistency;

    use super::*;

    #[test]
    fn get_is_counted_as_its_own_kind() {
        let keys = vec![];
        let reads = vec![];
        let consistency = Consistency::Linearizable;
        let kind = kind_of(&Request::Get { shard: ShardId::new(0), keys, reads, consistency });
        assert_eq!(kind, RequestKind::Get);
    }
}
