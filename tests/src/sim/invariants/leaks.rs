//! No resources are leaked, and all replicas hold the same resources.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::ids::ShardId;
use aspen_node::HeldResources;
use madsim::time::{sleep, timeout};

use crate::sim::cluster::SimCluster;
use crate::sim::running_nodes::groups;

/// Timeout for leases to expire. It exceeds the TTL of any lease that a workload leaves behind,
/// allowing for clock jumps.
const EXPIRE_WAIT: Duration = Duration::from_secs(60);

/// Waits until no replica has any leases or cross-shard transactions.
///
/// # Panics
/// Panics if any remain.
pub async fn nothing_stays(cluster: &SimCluster) {
    let stays = |held: &HeldResources| held.leases + held.prepared + held.commits > 0;
    let gone = async {
        while held(cluster).await.values().any(stays) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    if timeout(EXPIRE_WAIT, gone).await.is_err() {
        panic!("leaks: resources were not released: {:?}", held(cluster).await);
    }
}

/// Compares the sessions of replicas that have applied the same entries.
///
/// # Panics
/// If they differ.
pub async fn sessions(cluster: &SimCluster) {
    let held = held(cluster).await;
    for ((shard, node), HeldResources { sessions, .. }) in &held {
        let of_shard = held.iter().filter(|((other, _), _)| other == shard);
        let mut others = of_shard.map(|(_, held)| held.sessions);
        assert!(others.all(|other| other == *sessions), "leaks: node {node} {shard}: {held:?}");
    }
}

/// Returns the held resources by shard and node.
async fn held(cluster: &SimCluster) -> BTreeMap<(ShardId, u64), HeldResources> {
    let mut all = BTreeMap::new();
    for node in cluster.nodes() {
        for shard in groups(&node) {
            if let Some(held) = node.held(shard).await {
                all.insert((shard, node.id().get()), held);
            }
        }
    }
    all
}
