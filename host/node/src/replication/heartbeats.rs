//! A shared heartbeat timer for all shards.
//!
//! By default, each Raft group ticks five times per heartbeat. Every tick wakes a thread, which
//! with 256 shards dominates the cost of an idle node. Instead, healthy groups sleep and a single
//! task wakes once per heartbeat:
//!
//! ```text
//! leader                      triggers a heartbeat; the group's timer is off
//! follower, recent contact    does nothing; the group's timer is off
//! follower, no contact        enables the group's timer; Raft handles the election
//! failed replica              shuts down Raft, so that another replica can lead
//! ```
//!
//! A replica does not campaign if it is missing entries that it acknowledged (`ShardLog::promised`)
//! or if its node is shutting down.
//!
//! Guarantees that all heartbeats to a node are sent together so that they share packets, and that
//! a silent leader is detected at most one heartbeat later than with per-group timers. A slow shard
//! delays the others by at most one heartbeat.

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use crate::replica::Replica;
use crate::replication::local_node::LocalNode;

/// Sends heartbeats at the given interval until the node is dropped. Heartbeats are never delayed
/// for batching, because linearizable reads also trigger them and wait for the response.
pub async fn send_heartbeats(node: Weak<LocalNode>, every: Duration) {
    loop {
        tokio::time::sleep(every).await;
        let Some(node) = node.upgrade() else { return };
        let heartbeats = node.replicas().map(|replica| {
            let leads = node.leads(replica.id);
            let elects = !node.is_leaving() && replica.log.promised().is_none();
            timeout(every, async move { send_heartbeat(&replica, leads, elects).await })
        });
        // The next heartbeat makes up for one that could not be sent in time.
        let _ = join_all(heartbeats).await;
    }
}

async fn send_heartbeat(replica: &Replica, leads: bool, elects: bool) {
    if replica.reader.failed().is_some() {
        // Raft notices a failed state only when it applies an entry, but a failed leader proposes
        // none. Its heartbeats would prevent an election forever.
        let raft = replica.raft.clone();
        if raft.metrics().borrow_watched().running_state.is_ok() {
            // Use a separate task, so that the caller's timeout cannot cancel the shutdown.
            tokio::spawn(async move { raft.shutdown().await.ok() });
        }
        return;
    }
    let has_heard = replica.heard_within(replica.heartbeat() * 5 / 4);
    let config = replica.raft.runtime_config();
    config.tick(!leads && !has_heard);
    config.elect(elects);
    if leads {
        // This fails only if the Raft group has stopped.
        let _ = replica.raft.trigger().heartbeat().await;
    }
}
