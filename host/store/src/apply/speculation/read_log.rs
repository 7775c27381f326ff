//! [`ReadLog`]: what a call read ahead of its turn, and whether it would read the same now.
//!
//! ```text
//! ahead of its turn    the lane's writes  over the state before the batch
//! at its turn          the batch's writes over the state before the batch
//! ```
//!
//! The lower layer is the same, so a read is unchanged if the upper layers agree on its keys.
//! Validation therefore never reads the memtables or the file.

use aspen_core::bug::{Bug, is_injected};
use aspen_core::key::{Key, KeyRange};
use aspen_core::two_phase::Locks;
use aspen_core::view::Record;

use crate::memtable::{Memtable, merge};

/// The reads of one call.
#[derive(Default)]
pub struct ReadLog {
    keys: Vec<KeyRead>,
    ranges: Vec<RangeRead>,
    bytes: usize,
}

/// How much of a record the function could see.
#[derive(Clone, Copy)]
pub enum Detail {
    Values,
    /// The version and the revisions too. A lane can only guess the revisions of its writes.
    Revisions,
}

/// The write of a key in a lane or a batch. The record is `None` if the key was deleted.
type Write = (Key, Option<Record>);

struct KeyRead {
    key: Key,
    /// What the lane had written to the key, if anything.
    written: Option<Option<Record>>,
}

struct RangeRead {
    /// The whole range, in which any lock blocks the scan.
    requested: KeyRange,
    /// The part that the scan covered before it stopped.
    covered: KeyRange,
    /// The lane's writes in `covered`, in key order.
    written: Vec<Write>,
}

impl ReadLog {
    /// Records that `key` was read. `written` is the lane's write of it.
    pub fn add_key(&mut self, key: &Key, written: Option<&Option<Record>>) {
        self.bytes += size_of::<KeyRead>() + key.as_bytes().len();
        self.keys.push(KeyRead { key: key.clone(), written: written.cloned() });
    }

    /// Records a scan through the writes of `lane`.
    pub fn add_range(&mut self, requested: &KeyRange, covered: KeyRange, lane: &Memtable) {
        let mut written = vec![];
        for (key, record) in writes_in(lane, &covered) {
            written.push((key.clone(), record.clone()));
        }
        self.bytes += size_of::<RangeRead>() + size_of_val(&*written);
        self.bytes += 2 * (requested.start.len() + requested.limit().len());
        self.ranges.push(RangeRead { requested: requested.clone(), covered, written });
    }

    /// Returns the memory that the log uses.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns true if every read has the same result through the writes of `batch`.
    pub fn is_unchanged(&self, batch: &Memtable, detail: Detail) -> bool {
        for KeyRead { key, written } in &self.keys {
            let is_same = match (written, batch.get(key)) {
                (None, None) => true,
                (Some(seen), Some(actual)) => is_same(seen, actual, detail),
                (None, Some(_)) => is_injected(Bug::UnvalidatedSpeculation),
                (Some(_), None) => false,
            };
            if !is_same {
                return false;
            }
        }
        is_injected(Bug::PhantomSpeculation)
            || self.ranges.iter().all(|range| range.is_unchanged(batch, detail))
    }

    /// Returns true if a cross-shard transaction blocks one of the reads.
    pub fn meets(&self, locks: &Locks) -> bool {
        self.keys.iter().any(|read| locks.writer(&read.key).is_some())
            || self.ranges.iter().any(|read| locks.writer_in(&read.requested).is_some())
    }
}

impl RangeRead {
    fn is_unchanged(&self, batch: &Memtable, detail: Detail) -> bool {
        let mut seen = self.written.iter();
        for (key, actual) in writes_in(batch, &self.covered) {
            match seen.next() {
                Some((seen_key, seen)) if seen_key == key && is_same(seen, actual, detail) => {}
                _ => return false,
            }
        }
        seen.next().is_none()
    }
}

fn writes_in<'a>(
    writes: &'a Memtable,
    range: &KeyRange,
) -> impl Iterator<Item = (&'a Key, &'a Option<Record>)> {
    merge(std::iter::once(writes), range, false)
}

/// Compares two writes. A function never sees a record's lease.
fn is_same(seen: &Option<Record>, actual: &Option<Record>, detail: Detail) -> bool {
    let (Some(seen), Some(actual)) = (seen, actual) else {
        return seen.is_none() && actual.is_none();
    };
    let has_same_revisions = match detail {
        Detail::Values => true,
        Detail::Revisions => {
            seen.version == actual.version
                && seen.create_revision == actual.create_revision
                && seen.mod_revision == actual.mod_revision
        }
    };
    has_same_revisions && seen.value == actual.value
}
