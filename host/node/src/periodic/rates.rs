//! Samples each replica's applied index and closes expired views.
//!
//! Guarantees that the timer never waits for a shard, because a view can block apply.

use std::sync::Weak;

use tokio::time::{Instant, sleep};

use crate::context::NodeContext;
use crate::limits::RATE_EVERY;

/// Samples all replicas every [`RATE_EVERY`] until the node is dropped.
pub async fn note_rates(node: Weak<NodeContext>) {
    loop {
        sleep(RATE_EVERY).await;
        let Some(node) = node.upgrade() else { return };
        for replica in node.replicas() {
            replica.views.expire();
            replica.rate.note(Instant::now(), replica.reader.applied_entries());
        }
    }
}
