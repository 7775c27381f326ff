//! Decides whether a snapshot is worth its cost.
//!
//! A snapshot copies the whole state, and Raft requests one every n entries. For a large state,
//! this causes heavy write amplification: a 1 GB state with 5,000 small writes per second would be
//! copied every 20 seconds. Snapshots of a large state (not counting its change log) are therefore
//! deferred until the log has grown by the state's size (Ongaro, "Consensus: Bridging Theory and
//! Practice", 2014, section 5.1.2). Guarantees that unforced snapshots of a large state write no
//! more bytes than are appended to the log. Out of scope: counting entries (openraft) and log size
//! limits, which the node enforces by forcing a snapshot (`aspen-node`).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::limits::SMALL_STATE_BYTES;

/// Tracks when a shard's next snapshot is due.
#[derive(Debug, Default)]
pub struct SnapshotDue {
    /// Total size of the entries applied since the last snapshot or restart, whichever is later.
    log_bytes: AtomicU64,
    wanted: AtomicBool,
    is_deferred: AtomicBool,
}

impl SnapshotDue {
    /// Adds the size of newly applied entries.
    pub fn applied(&self, bytes: u64) {
        self.log_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Forces the next snapshot that Raft requests, regardless of cost.
    pub fn want(&self) {
        self.wanted.store(true, Ordering::Relaxed);
    }

    /// Sets whether only forced snapshots are due.
    pub fn defer(&self, is_deferred: bool) {
        self.is_deferred.store(is_deferred, Ordering::Relaxed);
    }

    /// Returns true if a state of this size is due for a snapshot.
    pub fn take(&self, state_bytes: u64) -> bool {
        let wanted = self.wanted.swap(false, Ordering::Relaxed);
        let log_bytes = self.log_bytes.load(Ordering::Relaxed);
        let is_worthwhile = state_bytes <= SMALL_STATE_BYTES || log_bytes >= state_bytes;
        wanted || (is_worthwhile && !self.is_deferred.load(Ordering::Relaxed))
    }

    /// Returns the number of log bytes covered by a snapshot that starts now, to pass to
    /// [`Self::made`].
    pub fn started(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }

    /// Records completion of the snapshot that covers `started` log bytes. A caller that requested
    /// a snapshot while this one was being built must ask again if it needs a more recent one.
    pub fn made(&self, started: u64) {
        self.wanted.store(false, Ordering::Relaxed);
        let left = |bytes: u64| Some(bytes.saturating_sub(started));
        let _ = self.log_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_threshold_scales_with_state_size() {
        let due = SnapshotDue::default();
        let large = 100 << 20;
        assert!(due.take(SMALL_STATE_BYTES), "a small state is always due");
        assert!(!due.take(large));
        due.applied(large - 1);
        assert!(!due.take(large));
        due.applied(1);
        assert!(due.take(large));
        let started = due.started();
        due.applied(7);
        due.made(started);
        assert_eq!(due.started(), 7, "later entries are not covered");
        assert!(!due.take(large));
        due.defer(true);
        assert!(!due.take(SMALL_STATE_BYTES), "deferred");
        due.want();
        assert!(due.take(large), "a forced snapshot is due");
        assert!(!due.take(large), "once");
    }
}
