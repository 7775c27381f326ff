//! Tracks the cost of the read view held during a snapshot copy, which blocks WAL truncation.
//!
//! Reports when the copy should no longer be throttled. Out of scope: the copy itself
//! (`snapshots.rs`).

use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::files::with_suffix;
use crate::limits::{CHECKPOINT_BYTES, SNAPSHOT_LOOK_INTERVAL, SNAPSHOT_RESTS_MAX};

/// A view of a state that has just been opened.
pub struct HeldView {
    wal: PathBuf,
    wal_bytes_max: u64,
    begun: Instant,
    looked: Instant,
}

impl HeldView {
    /// Starts tracking a view of the state file at `path`.
    pub fn of(path: &Path) -> HeldView {
        let (wal, begun) = (with_suffix(path, "-wal"), Instant::now());
        HeldView { wal_bytes_max: length(&wal) + CHECKPOINT_BYTES, wal, begun, looked: begun }
    }

    /// Returns true if the view is old or the WAL has grown by the checkpoint threshold. This check
    /// is cheap enough to call often.
    pub fn costs_too_much(&mut self, now: Instant) -> bool {
        if now < self.looked + SNAPSHOT_LOOK_INTERVAL {
            return false;
        }
        self.looked = now;
        now > self.begun + SNAPSHOT_RESTS_MAX || length(&self.wal) > self.wal_bytes_max
    }
}

fn length(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |found| found.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_rests_until_its_view_is_old_or_holds_much_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        let wal = std::fs::File::create(with_suffix(&path, "-wal")).unwrap();
        wal.set_len(2 * CHECKPOINT_BYTES).unwrap();
        let mut view = HeldView::of(&path);
        let after = |view: &HeldView, looks: u32| view.begun + looks * SNAPSHOT_LOOK_INTERVAL;
        assert!(!view.costs_too_much(after(&view, 1)), "the log was that long before");
        wal.set_len(4 * CHECKPOINT_BYTES).unwrap();
        assert!(view.costs_too_much(after(&view, 2)));
        wal.set_len(0).unwrap();
        assert!(view.costs_too_much(after(&view, 3) + SNAPSHOT_RESTS_MAX));
    }
}
