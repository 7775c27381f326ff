//! An outage that resumes just as the cluster recovers, before or after the leader has extended
//! the leases.
//!
//! Checks that leases survive outages longer than their TTL without renewal, and that repeated
//! elections do not keep an abandoned lease alive.

use std::time::Duration;

use aspen_client::{Client, Lease};
use madsim::time::sleep;

use super::cluster::SimCluster;
use super::operator::pause;
use super::site::retry_until_ok;

const ROUNDS: usize = 5;
const TTL: Duration = Duration::from_secs(10);
const OUTAGE: Duration = Duration::from_secs(12);
/// Long enough to elect a leader.
const FAILOVER: Duration = Duration::from_secs(5);

/// Runs the scenario on three nodes.
pub async fn interrupt_recovery(cluster: &SimCluster, client: &Client) {
    let grant = async || retry_until_ok(|| client.leases().grant("held", TTL)).await;
    let exists = async |lease| retry_until_ok(|| client.leases().get(lease)).await.is_some();

    // This comes first, because the expiry of another lease would act as a checkpoint.
    let lease = grant().await;
    for _ in 0..ROUNDS {
        // A restarted node cannot know when the outage began.
        for number in 1..=3 {
            cluster.crash(number).await;
        }
        (1..=3).for_each(|number| cluster.restart(number));
        exists(lease).await;
        sleep(TTL / 2).await;
    }
    assert!(!exists(lease).await, "leases: elections kept {} alive", lease.id);

    let isolate_all = |is_cut| (1..=3).for_each(|number| isolate(cluster, number, is_cut));
    for _ in 0..ROUNDS {
        let lease = grant().await;
        isolate_all(true);
        sleep(OUTAGE).await;
        isolate_all(false);
        pause(400).await;
        if rand::random() {
            depose(cluster, lease).await;
        } else {
            isolate_all(true);
            sleep(FAILOVER).await;
            isolate_all(false);
        }
        retry_until_ok(|| client.put("held", "")).await;
        assert!(exists(lease).await, "leases: {} expired during an outage", lease.id);
    }
}

/// Isolates the leader of the lease's shard, if it has one, until it has been replaced.
async fn depose(cluster: &SimCluster, lease: Lease) {
    let leader = cluster.leader(lease.shard).unwrap_or(1);
    isolate(cluster, leader, true);
    sleep(FAILOVER).await;
    isolate(cluster, leader, false);
}

fn isolate(cluster: &SimCluster, number: u8, is_cut: bool) {
    for other in (1..=3).filter(|other| *other != number) {
        cluster.cut(number, other, is_cut);
        cluster.cut(other, number, is_cut);
    }
}
