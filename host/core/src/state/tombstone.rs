//! Tombstones: a shard's latest deletions, each with its key and revision.
//!
//! A range read asserts "no key here changed since revision r". A live key's record holds the
//! revision of its last change, and tombstones record the rest. A read cannot be validated if more
//! than [`TOMBSTONES_MAX`] deletions follow it, or if it precedes the horizon. Both depend only on
//! the log, so replicas agree.
//!
//! Tombstones are stored in order of deletion, like a log, and are read from the newest
//! ([`View::scan_tombstones`]). A running transaction needs only the last few, so the others stay
//! on disk. Only the horizon is held in memory.

use crate::ids::Revision;
use crate::limits::TOMBSTONES_MAX;
use crate::view::{HostError, View};

/// What a shard keeps in memory about its tombstones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tombstones {
    horizon: Revision,
}

impl Tombstones {
    /// The number of tombstones that a state must store. The oldest only proves that the limit was
    /// exceeded.
    pub const STORED: usize = TOMBSTONES_MAX + 1;

    /// Records that deletions up to `horizon` may have no tombstone, as after a restore.
    pub fn compact(&mut self, horizon: Revision) {
        self.horizon = self.horizon.max(horizon);
    }

    /// Returns the revision up to which deletions may have no tombstone.
    pub fn horizon(&self) -> Revision {
        self.horizon
    }

    /// Visits the deletions after `since`, newest first. If there are more than [`TOMBSTONES_MAX`],
    /// returns the revision of the first one that it does not visit.
    pub(crate) fn visit_after(
        view: &(impl View + ?Sized),
        since: Revision,
        mut visit: impl FnMut(&[u8], Revision),
    ) -> Result<Option<Revision>, HostError> {
        let mut visited = 0;
        let mut unvisited = None;
        view.scan_tombstones(&mut |key, revision| {
            if revision <= since {
                return false;
            }
            if visited == TOMBSTONES_MAX {
                unvisited = Some(revision);
                return false;
            }
            visited += 1;
            visit(key, revision);
            true
        })?;
        Ok(unvisited)
    }
}
