//! A shared heartbeat timer for all shards.
//!
//! With a timer per Raft group, the wakeups and packets of 256 shards would dominate the cost of an
//! idle node. Instead, a single task triggers the heartbeats of all leaders. It also shuts down the
//! Raft instance of a failed replica, so that another replica can lead.
//!
//! A replica does not campaign if it is missing entries that it acknowledged
//! (`ShardLog::acknowledged`) or if its node is shutting down.
//!
//! Guarantees that all heartbeats to a node are sent together so that they share packets. A slow
//! shard delays the others by at most one heartbeat.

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
            let elects = !node.is_leaving() && replica.log.acknowledged().is_none();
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
            aspen_store::spawn(async move { raft.shutdown().await.ok() });
        }
        return;
    }
    let config = replica.raft.runtime_config();
    // Setting the option wakes the group even if the value is the same.
    if config.is_elect_enabled() != elects {
        config.elect(elects);
    }
    if leads {
        // This fails only if the Raft group has stopped.
        let _ = replica.raft.trigger().heartbeat().await;
    }
}
