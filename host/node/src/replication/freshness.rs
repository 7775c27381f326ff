//! Tracks each replica's freshness for stale reads.
//!
//! ```text
//! n2 polls n1 -----> n1 leads s0: a quorum confirmed it 80 ms ago, with all writes up to entry 41
//!             <----- (s0, 41, 80 ms)
//! n2 has applied entry 41: its replica of s0 is current as of 80 ms before the request
//! ```
//!
//! Guarantees that even a replica serving no reads is at most a few [`FRESHNESS_INTERVAL`]
//! intervals stale while its leader has a quorum, so it can serve stale reads after quorum is lost.
//! One request per node covers all the shards that the node leads. Transit time is measured only on
//! the requester's clock.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use aspen_core::ids::ShardId;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::limits::FRESHNESS_INTERVAL;
use crate::peer::ConfirmedShard;
use crate::replication::local_node::LocalNode;

/// Polls all replicas' leaders every [`FRESHNESS_INTERVAL`] until the node is dropped.
pub async fn track_freshness(node: Weak<LocalNode>) {
    loop {
        sleep(FRESHNESS_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        // Include the system group, because serving clients requires a fresh access list.
        let leaders = node.replicas().filter_map(|replica| replica.leader_address());
        let others = leaders.filter(|(leader, _)| *leader != node.id());
        let others: BTreeSet<String> = others.map(|(_, address)| address).collect();
        join_all(others.iter().map(|leader| poll_leader(&node, leader))).await;
    }
}

async fn poll_leader(node: &LocalNode, leader: &str) {
    let asked = Instant::now();
    let leader = node.opener().net(ShardId::SYSTEM).peer(leader);
    let shards = leader.confirmed().await.unwrap_or_default();
    let noted = shards.iter().filter_map(|reported| {
        let replica = node.replica(reported.shard)?;
        if replica.generation() != reported.generation {
            return None;
        }
        let as_of = asked.checked_sub(Duration::from_millis(reported.ago_ms))?;
        Some(async move { replica.mark_fresh(reported.index, as_of, FRESHNESS_INTERVAL).await })
    });
    join_all(noted).await;
}

/// Returns the freshness of the shards that this node leads.
pub fn confirmed_shards(node: &LocalNode) -> Vec<ConfirmedShard> {
    let led = node.groups().chain([ShardId::SYSTEM]).filter_map(|shard| node.replica(shard));
    let reported = led.filter_map(|replica| {
        let (index, ago) = replica.confirmed()?;
        // Round up: readers may overestimate staleness but must not underestimate it.
        let ago_ms = ago.as_millis() as u64 + 1;
        Some(ConfirmedShard { shard: replica.id, generation: replica.generation(), index, ago_ms })
    });
    reported.collect()
}
