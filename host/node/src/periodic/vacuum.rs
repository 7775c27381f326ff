//! Reclaims disk space while the node is running.
//!
//! Guarantees that only one replica is vacuumed at a time, to leave disk bandwidth for clients, and
//! that vacuuming yields to that replica's writes (`aspen-store`). A snapshot is also replaced if
//! the state has shrunk substantially. Out of scope: the log, whose writer manages its own file.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::sleep;

use crate::context::NodeContext;
use crate::replica::Replica;

/// Vacuums each replica's state at the given interval until the node is dropped.
pub async fn vacuum_states(node: Weak<NodeContext>, every: Duration) {
    loop {
        sleep(every).await;
        let Some(node) = node.upgrade() else { return };
        let replicas: Vec<Arc<Replica>> = node.replicas().collect();
        drop(node);
        for replica in replicas {
            replica.reader.vacuum().await;
            if replica.reader.has_outgrown_snapshot() {
                replica.begin_snapshot().await;
            }
        }
    }
}
