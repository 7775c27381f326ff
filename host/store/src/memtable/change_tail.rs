//! The change sets that no flush has written to the file yet, in batches.
//!
//! Promises that a reader copies few pointers, and a flush one, for apply waits for the lock meanwhile. Leaves out
//! the change sets in the file (`state/change_rows.rs`).

use std::sync::Arc;

use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::{Revision, Timestamp};

use super::change_batch::ChangeBatch;
use crate::limits::CHANGE_BATCHES_READ;

/// Batches that follow each other.
pub type ChangeBatches = Vec<Arc<ChangeBatch>>;

/// The latest change sets of a shard. No batch is empty.
#[derive(Debug, Default)]
pub struct ChangeTail {
    /// The batches that a flush is writing to the file.
    immutable: Arc<ChangeBatches>,
    batches: ChangeBatches,
    /// No change set in the file is later.
    written: Timestamp,
}

impl ChangeTail {
    /// Begins behind a file whose change sets are of times up to `written`.
    pub fn new(written: Timestamp) -> Self {
        Self { written, ..Self::default() }
    }

    /// Adds batches.
    pub fn extend(&mut self, batches: ChangeBatches) {
        self.batches.extend(batches);
    }

    /// Returns all batches, of times up to `now`, for a flush to write them to the file.
    pub fn begin_flush(&mut self, now: Timestamp) -> Arc<ChangeBatches> {
        self.written = now;
        self.immutable = Arc::new(std::mem::take(&mut self.batches));
        if is_planted(Defect::LoseChanges) {
            return std::mem::take(&mut self.immutable);
        }
        self.immutable.clone()
    }

    /// Drops the batches that the flush wrote.
    pub fn end_flush(&mut self) {
        self.immutable = Arc::default();
    }

    /// Returns the next batches with revisions after `revision`; `None` if these revisions begin in the file.
    pub fn after(&self, revision: Revision) -> Option<ChangeBatches> {
        let all = [&self.immutable[..], &self.batches[..]];
        let first = all.iter().find_map(|batches| batches.first())?.first;
        let is_told = |batch: &Arc<ChangeBatch>| batch.last <= revision;
        let later = all.iter().flat_map(|batches| &batches[batches.partition_point(is_told)..]);
        let is_here = first <= revision.next();
        is_here.then(|| later.take(CHANGE_BATCHES_READ).cloned().collect())
    }

    /// Returns the first batch here with a time after `time`, if there is one; and true if the file
    /// may have an earlier one.
    pub fn first_after(&self, time: Timestamp) -> (Option<Arc<ChangeBatch>>, bool) {
        let first =
            self.immutable.iter().chain(&self.batches).find(|batch| batch.latest > time).cloned();
        (first, self.written > time)
    }
}
