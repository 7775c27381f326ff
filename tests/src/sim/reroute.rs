//! A cluster on a LAN is rerouted over a long distance.
//!
//! Checks that a paused node is not mistaken for a distant one, which would slow down failover, and
//! that the timeouts adapt when the round trip does grow. Out of scope: a cluster that starts at a
//! distance (`wide_area.rs`).

use std::time::Duration;

use aspen_client::Client;
use aspen_core::ids::ShardId;
use madsim::time::{Instant, sleep};

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::links::WideArea;
use super::site::Site;
use super::wide_area::ADAPT_WAIT;

/// Timeout for failover on a LAN, which takes about a second unless the vote is split.
const LAN_FAILOVER_MAX: Duration = Duration::from_secs(2);

/// Timeout for failover at a round trip of 300 ms.
const FAR_FAILOVER_MAX: Duration = Duration::from_secs(10);

/// Kills a leader after a pause, and another after the round trip has grown.
pub async fn reroute(site: &Site<'_>, client: &Client) {
    let (cluster, paused) = (site.cluster, rand::random_range(1..=site.plan.nodes));
    cluster.pause(paused, true);
    sleep(Duration::from_millis(rand::random_range(200..3_000))).await;
    cluster.pause(paused, false);
    sleep(Duration::from_secs(1)).await;
    fail_over(site, LAN_FAILOVER_MAX).await;
    site.trace.event("the round trip grows");
    let far = WideArea { round_trip: Duration::from_millis(300), ..WideArea::default() };
    cluster.network.links().wide_area = Some(far);
    sleep(ADAPT_WAIT).await;
    cluster.network.elections.forbid(true);
    liveness::check(client, cluster.shards).await;
    sleep(ADAPT_WAIT).await;
    cluster.network.elections.forbid(false);
    fail_over(site, FAR_FAILOVER_MAX).await;
}

async fn fail_over(site: &Site<'_>, limit: Duration) {
    let old = leader(site.cluster, limit).await;
    site.cluster.crash(old).await;
    let started = Instant::now();
    let new = leader(site.cluster, limit).await;
    site.trace.event(format_args!("n{new} replaces n{old} after {:.1?}", started.elapsed()));
    site.cluster.restart(old);
}

/// Waits until a running node leads the first shard.
async fn leader(cluster: &SimCluster, limit: Duration) -> u8 {
    let started = Instant::now();
    loop {
        if let Some(leader) = cluster.leader(ShardId::new(0)) {
            return leader;
        }
        assert!(started.elapsed() < limit, "failover: there is no leader after {limit:?}");
        sleep(Duration::from_millis(20)).await;
    }
}
