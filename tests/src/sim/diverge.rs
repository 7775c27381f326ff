//! One replica diverges because its clock leaks into function results.
//!
//! The divergence must be traced to the exact entry. The replica must take itself out of service
//! while the others continue, and rejoin with a copy of their state once repaired.

use std::time::Duration;

use aspen_client::Client;
use aspen_core::ids::LogIndex;
use aspen_protocol::ReplicaStatus;
use madsim::time::{Instant, sleep, sleep_until, timeout};

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::trace::Trace;

/// Timeout for detecting the divergence, long enough for several rounds of digest comparison.
const FOUND_WAIT: Duration = Duration::from_secs(20);

/// Time allowed for all replicas to apply the last call and for the harness to observe it.
const APPLIED_WAIT: Duration = Duration::from_secs(3);

/// Time allowed after the last call to detect every divergent shard, enough for ten digest
/// comparisons. One in five comparisons loses a response and then takes three seconds.
const ALL_FOUND_WAIT: Duration = Duration::from_secs(30);

/// Makes the clock of machine `number` leak into function results, and checks the effect. Calls
/// continue until `calls_end`.
pub async fn diverge(
    cluster: &SimCluster,
    number: u8,
    client: &Client,
    calls_end: Instant,
    trace: &Trace,
) {
    sleep(Duration::from_secs(1)).await;
    trace.event(format_args!("the clock of n{number} leaks into results"));
    cluster.leak_clock(number, true);
    cluster.crash(number).await;
    cluster.restart(number);
    let found = timeout(FOUND_WAIT, found(cluster, number)).await;
    assert!(found.is_ok(), "divergence: not detected");
    liveness::check(client, cluster.shards).await;
    sleep_until(calls_end + APPLIED_WAIT).await;
    let is_unnoticed =
        |status: ReplicaStatus| status.failed.is_none() && cluster.parted(status.shard).1.is_some();
    while cluster.replicas(number).into_iter().any(is_unnoticed)
        && Instant::now() < calls_end + ALL_FOUND_WAIT
    {
        sleep(Duration::from_millis(100)).await;
    }
    for status in cluster.replicas(number) {
        let (equal, differs) = cluster.parted(status.shard);
        trace.event(format_args!("n{number} {}: {:?}", status.shard, status.failed));
        match (differs, status.failed) {
            (Some(first), None) => {
                panic!("divergence: {} differs since {first}, undetected", status.shard)
            }
            (_, Some(reason)) => check_named(&reason, equal),
            (None, None) => {}
        }
    }
    trace.event(format_args!("n{number} is repaired"));
    cluster.leak_clock(number, false);
    cluster.crash(number).await;
    cluster.restart(number);
}

/// Checks that the entry at which the divergence is reported comes after the last entry whose
/// digests were seen to match. (An earlier mismatch is possible if a snapshot then repaired the
/// replica.) A replica that has differed since startup has no known matching entry and reports "at
/// or before".
fn check_named(reason: &str, equal: LogIndex) {
    let exact = reason.strip_prefix("diverged at entry ");
    let named = exact.or_else(|| reason.strip_prefix("diverged at or before entry "));
    let at = named.and_then(|rest| rest.split(':').next()?.parse::<u64>().ok());
    let at =
        at.unwrap_or_else(|| panic!("divergence: the error does not identify an entry: {reason}"));
    assert!(equal.get() < at, "divergence: digests matched at {equal}: {reason}");
}

/// Waits until a replica has taken itself out of service.
async fn found(cluster: &SimCluster, number: u8) {
    while cluster.replicas(number).iter().all(|status| status.failed.is_none()) {
        sleep(Duration::from_millis(100)).await;
    }
}
