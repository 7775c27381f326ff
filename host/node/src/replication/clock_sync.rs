//! Compares this machine's clock with those of the other nodes.
//!
//! Guarantees that a node samples a quorum of clocks soon after startup and periodically
//! thereafter. The node does not serve as leader until it has the first sample
//! ([`LocalNode::knows_time`]). The delay is brief, because a commit requires a quorum of the
//! same size. Out of scope: handling skew (`replica/clock.rs`).

use std::sync::Weak;
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::{Placement, Replicas};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::replication::local_node::LocalNode;

/// How often a node compares its clock with its peers' clocks. Between checks, the node relies on
/// locally measured elapsed time, which drifts by less than a millisecond.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Interval between clock checks until a quorum has responded. It is short enough to allow several
/// attempts during the first election.
const CLOCK_RETRY: Duration = Duration::from_millis(100);

/// Compares clocks until the node is dropped.
pub async fn compare_clocks(node: Weak<LocalNode>) {
    while let Some(node) = node.upgrade() {
        compare(&node).await;
        let pause = if node.clock().is_known() { CLOCK_CHECK_INTERVAL } else { CLOCK_RETRY };
        drop(node);
        sleep(pause).await;
    }
}

async fn compare(node: &LocalNode) {
    let map = node.map();
    let Some(replicas) = group_size(&map.placement, node.id()) else { return };
    let others = map.placement.nodes.iter().filter(|(id, _)| **id != node.id());
    let asked = others.map(|(_, other)| async move {
        let started = Instant::now();
        let clock = node.opener().net(ShardId::SYSTEM).peer(&other.address).clock().await?;
        // Assume that the response spent half of the round-trip time in transit.
        Some((clock + started.elapsed().as_millis() as u64 / 2, Instant::now()))
    });
    // Wait for every node or its timeout, because the first clocks to respond may be wrong.
    let now = |(clock, at): (u64, Instant)| clock + at.elapsed().as_millis() as u64;
    let clocks: Vec<u64> = join_all(asked).await.into_iter().flatten().map(now).collect();
    // A node that is a quorum by itself keeps its last median while its peers are silent.
    let has_peers = node.map().placement.nodes.len() > 1;
    if !(has_peers && clocks.is_empty() && node.clock().is_known()) {
        node.clock().compare(&clocks, replicas);
    }
    if has_peers {
        node.clock().anchor();
    }
}

/// Returns the size of the smallest group, of which `node` must sample a majority.
///
/// Returns `None` if the map does not list `node`. A joining node replays such maps from the system
/// group's log, and they say nothing about its current peers.
fn group_size(placement: &Placement, node: NodeId) -> Option<usize> {
    placement.nodes.get(&node)?;
    // Only a shard's sole replica is a quorum by itself.
    let size = |shard: &Replicas| if shard.now == [node] { 1 } else { shard.now.len().max(2) };
    placement.shards.iter().map(size).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the group size for `node` in a cluster with one shard.
    fn size(nodes: u64, factor: u8, node: u64) -> Option<usize> {
        let nodes = (1..=nodes).map(|id| (NodeId::new(id), String::new()));
        group_size(&Placement::initial(nodes, 1, factor).unwrap(), NodeId::new(node))
    }

    #[test]
    fn joining_node_ignores_maps_that_predate_it() {
        assert_eq!([1, 3, 4].map(|nodes| size(nodes, 3, 4)), [None, None, Some(3)]);
    }

    #[test]
    fn only_a_sole_replica_trusts_its_clock_without_a_peer() {
        assert_eq!([1, 2].map(|node| size(2, 1, node)), [Some(1), Some(2)]);
    }
}
