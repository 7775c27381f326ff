//! A replica's slots for one incoming and one outgoing snapshot.
//!
//! Out of scope: the transfer (`snapshots.rs`).

use aspen_store::{Snapshot, SnapshotReceiver};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::limits::OUTGOING_KEEP;

/// The snapshot that a replica is receiving, if any.
#[derive(Default)]
pub struct IncomingSnapshot(pub(super) Mutex<Option<SnapshotReceiver>>);

impl IncomingSnapshot {
    /// Returns the received and total bytes, or `None` while a chunk is being written.
    pub fn progress(&self) -> Option<(u64, u64)> {
        let slot = self.0.try_lock().ok()?;
        slot.as_ref().map(|receiver| (receiver.received(), receiver.bytes()))
    }
}

/// The snapshot that another replica is fetching, if any, and the time of the last fetch.
#[derive(Default)]
pub struct OutgoingSnapshot(pub(crate) Mutex<Option<(Instant, Snapshot)>>);

impl OutgoingSnapshot {
    /// Releases a snapshot that has not been fetched recently and is not being read.
    pub fn expire(&self) {
        let Ok(mut slot) = self.0.try_lock() else { return };
        if slot.as_ref().is_some_and(|(used, _)| used.elapsed() > OUTGOING_KEEP) {
            *slot = None;
        }
    }
}
