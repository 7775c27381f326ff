//! Tracks each replica's freshness for stale reads.
//!
//! ```text
//! n2 polls n1 -----> n1 leads s0: a quorum confirmed it 80 ms ago, with all writes up to entry 41
//!             <----- (s0, 41, 80 ms)
//! n2 has applied entry 41: its replica of s0 is current as of 80 ms before the request
//! ```
//!
//! Guarantees that even a replica serving no reads is at most a few [`FRESH_EVERY`] intervals stale
//! while its leader has a quorum, so it can serve stale reads after quorum is lost. One request per
//! node covers all the shards it leads. Transit time is measured only on the requester's clock.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use aspen_core::ids::ShardId;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::context::NodeContext;
use crate::limits::FRESH_EVERY;

/// Polls all replicas' leaders every [`FRESH_EVERY`] until the node is dropped.
pub async fn note_freshness(node: Weak<NodeContext>) {
    loop {
        sleep(FRESH_EVERY).await;
        let Some(node) = node.upgrade() else { return };
        // Include the system group, because serving clients requires a fresh access list.
        let leaders = node.replicas().filter_map(|replica| replica.leader_address());
        let others = leaders.filter(|(leader, _)| *leader != node.id());
        let others: BTreeSet<String> = others.map(|(_, address)| address).collect();
        join_all(others.iter().map(|leader| ask(&node, leader))).await;
    }
}

async fn ask(node: &NodeContext, leader: &str) {
    let asked = Instant::now();
    let leader = node.opener().net(ShardId::SYSTEM).peer(leader);
    let shards = leader.confirmed().await.unwrap_or_default();
    let noted = shards.iter().filter_map(|reported| {
        let replica = node.replica(reported.shard)?;
        let as_of = asked.checked_sub(Duration::from_millis(reported.ago_ms))?;
        Some(async move { replica.note_fresh(reported.index, as_of, FRESH_EVERY).await })
    });
    join_all(noted).await;
}
