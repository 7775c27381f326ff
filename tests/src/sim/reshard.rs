//! Changes the shard count again and again, beside the workloads and the other faults.
//!
//! Guarantees that every job ends once the faults are healed, and that no hidden record is left.
//! Out of scope: the clients' guarantees, which the workloads check as they do without a reshard.

use std::time::Duration;

use aspen_client::{Client, KeyRange, QuotaLimit, ScanOptions};
use aspen_core::placement::{Reshard, ReshardPhase};
use aspen_protocol::ClusterInfo;
use futures::future::join_all;
use madsim::time::{Instant, sleep, timeout};
use rand::seq::IndexedRandom;

use super::cluster::SimCluster;
use super::fault_kind::FaultKind;
use super::join::until_settled;
use super::operator::pause;
use super::proposals::Resend;
use super::site::{Site, retry_until_ok};

/// The most shards that a job asks for. Each Raft group costs simulation time.
const SHARDS_MAX: u16 = 5;

/// How long the operator waits for a response.
const REQUEST_WAIT: Duration = Duration::from_secs(2);

/// How long a shard may take to notice that a job has ended without it, and to sweep.
const MISSED_SWEEP_WAIT: Duration = Duration::from_secs(5);

/// Starts jobs until the clients stop, and cancels some of them.
pub async fn reshard_repeatedly(site: &Site<'_>, client: &Client) {
    let Site { cluster, trace, until, .. } = site;
    loop {
        pause(300).await;
        if Instant::now() >= *until {
            return;
        }
        let current = cluster.map().placement.router().map_or(1, |it| it.shards());
        let shards = 1 + (current + rand::random_range(0..SHARDS_MAX - 1)) % SHARDS_MAX;
        // The request is refused while a node is down or another job runs.
        let started = timeout(REQUEST_WAIT, client.admin().reshard(shards)).await;
        if !started.is_ok_and(|plan| plan.is_ok_and(|plan| !plan.nodes.is_empty())) {
            continue;
        }
        trace.fault(FaultKind::Reshard);
        trace.event(format_args!("FAULT Reshard to {shards}"));
        if rand::random_bool(0.2) {
            pause(1_500).await;
            let canceled = timeout(REQUEST_WAIT, client.admin().cancel_reshard()).await;
            trace.event(format_args!("  cancel: {canceled:?}"));
        }
        let has_stragglers = rand::random_bool(0.5);
        while running(cluster).is_some() && Instant::now() < *until {
            if running(cluster).is_some_and(|job| waits_for_quota(&job)) {
                // If this fails, the next round repeats it.
                let _ = timeout(REQUEST_WAIT, raise_quota(client)).await;
            }
            if has_stragglers {
                delay_some_messages(cluster).await;
                if let Some(step) = cluster.network.proposals.steps().choose(&mut rand::rng()) {
                    replay(cluster, step).await;
                }
            }
            pause(50).await;
        }
        cluster.map().placement.reshard.iter().for_each(|job| trace.event(format_args!("  {job}")));
    }
}

/// Delays a link's messages for a moment, so that they arrive after their retries. This holds back
/// one shard's switch, and delivers steps that are long outdated.
async fn delay_some_messages(cluster: &SimCluster) {
    let [from, to] = [(); 2].map(|()| rand::random_range(1..=cluster.initial_members));
    cluster.slow_link(from, to, Duration::from_millis(rand::random_range(300..4_000)));
    sleep(Duration::from_millis(10)).await;
    cluster.slow_link(from, to, Duration::ZERO);
}

/// Delivers a copy of an earlier step to its shard's current leader.
pub async fn replay(cluster: &SimCluster, step: &Resend) {
    join_all((1..=cluster.initial_members).map(&**step)).await;
}

fn running(cluster: &SimCluster) -> Option<Reshard> {
    cluster.map().placement.reshard.clone().filter(Reshard::is_running)
}

/// Returns true if a job waits because a shard would exceed its share of a quota.
pub fn waits_for_quota(job: &Reshard) -> bool {
    job.phase == ReshardPhase::Copying
        && job.problem.as_ref().is_some_and(|problem| problem.contains("`aspen auth quota`"))
}

/// Raises the quota of the workload `quotas` above anything that it can store.
async fn raise_quota(client: &Client) -> Result<(), aspen_client::Error> {
    let prefix = "quota/*".parse().expect("valid pattern");
    let limit = QuotaLimit { keys: Some(1 << 20), bytes: Some(1 << 30) };
    client.admin().set_quota(&prefix, Some(limit)).await
}

/// Waits until the last job has ended, and returns the number of shards.
///
/// # Panics
/// Panics if the job does not end, or has canceled itself although it was possible.
pub async fn await_end(client: &Client) -> u16 {
    let is_over = |info: &ClusterInfo| !info.placement.reshard.iter().any(Reshard::is_running);
    let is_waiting = |info: &ClusterInfo| info.placement.reshard.iter().any(waits_for_quota);
    let has_stopped = |info: &ClusterInfo| is_over(info) || is_waiting(info);
    let mut info = until_settled("a reshard that has not ended", client, has_stopped).await;
    if is_waiting(&info) {
        retry_until_ok(|| raise_quota(client)).await;
        info = until_settled("a reshard that has not ended", client, is_over).await;
    }
    let canceled = info.placement.reshard.iter().filter(|job| job.phase == ReshardPhase::Canceled);
    for problem in canceled.filter_map(|job| job.problem.as_ref()) {
        // The operator may have canceled a job that was waiting for a quota.
        let is_expected = problem.contains("schema change") || problem.contains("auth quota");
        assert!(is_expected, "reshard: the job gave up: {problem}");
    }
    info.shards
}

/// Checks that the replicas store exactly the keys that a scan returns.
///
/// # Panics
/// Panics if a key is stored twice, or on a shard that does not own it.
pub async fn nothing_is_hidden(cluster: &SimCluster, client: &Client) {
    let scan = || client.scan_all(KeyRange::all(), ScanOptions::default());
    let visible = retry_until_ok(scan).await.len() as u64;
    // A shard that had no quorum when the job ended deletes its records once it has a leader.
    let until = Instant::now() + MISSED_SWEEP_WAIT;
    while cluster.stored_keys() > visible && Instant::now() < until {
        sleep(Duration::from_millis(100)).await;
    }
    let stored = cluster.stored_keys();
    assert_eq!(stored, visible, "reshard: the shards store other keys than a scan returns");
}
