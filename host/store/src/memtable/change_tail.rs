//! Batches of change sets that are still in memory.
//!
//! Readers and flushes access the batches under a lock that blocks the apply worker. This module
//! therefore guarantees that, while holding the lock, a reader copies only a few pointers and a
//! flush copies only one. Out of scope: change sets on disk (`state/change_index.rs`).

use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{Revision, Timestamp};

use super::change_batch::ChangeBatch;

/// Maximum number of change set batches read from memory at a time. The limit keeps each read
/// short, because entries cannot be applied while it runs.
const CHANGE_BATCHES_READ: usize = 256;

/// Consecutive batches.
pub type ChangeBatches = Vec<Arc<ChangeBatch>>;

/// The latest change sets of a shard. No batch is empty.
#[derive(Debug, Default)]
pub struct ChangeTail {
    /// The batches that a flush or spill is writing to disk.
    immutable: Arc<ChangeBatches>,
    batches: ChangeBatches,
    /// An upper bound on the timestamps of the change sets on disk.
    written: Timestamp,
}

impl ChangeTail {
    /// Creates the tail for a file whose change sets have timestamps up to `written`.
    pub fn new(written: Timestamp) -> Self {
        Self { written, ..Self::default() }
    }

    /// Adds batches.
    pub fn extend(&mut self, batches: ChangeBatches) {
        self.batches.extend(batches);
    }

    /// Returns all batches for flushing. Their timestamps are no later than `now`.
    pub fn begin_flush(&mut self, now: Timestamp) -> Arc<ChangeBatches> {
        self.written = now;
        self.immutable = Arc::new(std::mem::take(&mut self.batches));
        if is_injected(Bug::LoseChanges) {
            return std::mem::take(&mut self.immutable);
        }
        self.immutable.clone()
    }

    /// Drops the batches that the flush wrote.
    pub fn end_flush(&mut self) {
        self.immutable = Arc::default();
    }

    /// Estimates the memory of the change sets that readers have decoded, in bytes.
    pub fn decoded_bytes(&self) -> usize {
        self.immutable.iter().chain(&self.batches).map(|batch| batch.decoded_bytes()).sum()
    }

    /// Returns the next batches after `revision`, or `None` if the next change set must be read
    /// from disk.
    pub fn after(&self, revision: Revision) -> Option<ChangeBatches> {
        let all = [&self.immutable[..], &self.batches[..]];
        let first = all.iter().find_map(|batches| batches.first())?.first;
        let is_reported = |batch: &Arc<ChangeBatch>| batch.last <= revision;
        let later = all.iter().flat_map(|batches| &batches[batches.partition_point(is_reported)..]);
        let is_here = first <= revision.next();
        is_here.then(|| later.take(CHANGE_BATCHES_READ).cloned().collect())
    }

    /// Returns the first in-memory batch with a timestamp after `time`, if any, and whether an
    /// earlier change set on disk may also have such a timestamp.
    pub fn first_after(&self, time: Timestamp) -> (Option<Arc<ChangeBatch>>, bool) {
        let first =
            self.immutable.iter().chain(&self.batches).find(|batch| batch.latest > time).cloned();
        (first, self.written > time)
    }
}
