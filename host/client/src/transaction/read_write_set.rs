//! The read and write sets of one attempt, and the records returned by the last conflict.
//!
//! Guarantees that a record returned by a conflict joins the read set only if the closure reads it.
//! Out of scope: sending requests (`attempt.rs`).

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::Outcome;
use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{ConflictError, Read, WriteOp};
use aspen_core::two_phase::LockSet;
use aspen_core::view::Record;
use aspen_core::view::{Item, Page};

use crate::error::Error;
use crate::transaction::range_reads::{RangeRead, RangeReads};

/// Records as of one revision; `None` for an absent key.
pub type CurrentRecords = BTreeMap<Key, Option<Record>>;

/// The reads and writes of one attempt.
#[derive(Default)]
pub struct ReadWriteSet {
    pub shards: BTreeSet<ShardId>,
    pub reads: CurrentRecords,
    pub ranges: RangeReads,
    pub writes: BTreeMap<Key, WriteOp>,
    /// The records returned by the last conflict.
    pub present: CurrentRecords,
    /// The revision at which all reads are valid.
    pub revision: Revision,
    /// The first write error, saved here because `put` and `delete` do not return errors.
    pub error: Option<Error>,
    /// The current records, set when an earlier read is invalidated.
    pub changed: Option<CurrentRecords>,
    /// The conflict that ended the attempt.
    pub conflict: Option<Error>,
}

impl ReadWriteSet {
    /// Records that all reads, including the ranges in `held`, are valid at this revision. Discards
    /// the other records from the last conflict, which were not validated and may be stale.
    pub fn moved_to(&mut self, revision: Revision, held: &[RangeRead]) {
        self.revision = revision;
        self.ranges.hold_until(held, revision);
        self.present.clear();
    }

    /// Returns a cached record and adds it to the read set.
    pub fn recall(&mut self, key: &Key) -> Option<Option<Record>> {
        if let Some(record) = self.reads.get(key) {
            return Some(record.clone());
        }
        let record = self.present.get(key)?.clone();
        self.reads.insert(key.clone(), record.clone());
        Some(record)
    }

    /// Returns the reads on the selected shards.
    pub fn read_set(&self, is_wanted: impl Fn(ShardId) -> bool, router: &ShardRouter) -> Vec<Read> {
        let keys = self.reads.iter().filter(|(key, _)| is_wanted(router.shard(key.as_bytes())));
        let keys = keys.map(|(key, record)| Read::key(key.clone(), record));
        keys.chain(self.ranges.reads(&is_wanted)).collect()
    }

    /// Returns what the attempt has read and written, given the records that its conflict returned.
    pub fn footprint(&self, returned: &CurrentRecords) -> LockSet {
        let mut locks = LockSet::default();
        locks.reads.extend(self.reads.keys().chain(returned.keys()).cloned());
        locks.writes.extend(self.writes.keys().cloned());
        for read in self.ranges.reads(|_| true) {
            if let Read::Range { range, .. } = read {
                locks.ranges.insert(&range);
            }
        }
        locks
    }

    /// Returns the transaction's own write to a key: `Some(None)` for a delete, or `None` if it has
    /// not written the key.
    pub fn written(&self, key: &Key) -> Option<Option<Value>> {
        self.writes.get(key).map(value_of)
    }

    /// Adds the entries of `range` to `found`, overlaid with the transaction's writes, up to
    /// `limit` in total. Records the range as read on the shards of `pages`, stopping at the last
    /// entry if the limit is reached.
    pub fn take_pages(
        &mut self,
        range: &KeyRange,
        limit: usize,
        pages: impl Iterator<Item = (ShardId, Page)>,
        found: &mut BTreeMap<Key, Value>,
    ) {
        if range.is_empty() {
            return;
        }
        let mut shards = vec![];
        for (shard, page) in pages {
            shards.push((shard, page.revision));
            let items = page.items.into_iter().map(|Item { key, record }| (key, record.value));
            found.extend(items.filter(|(key, _)| range.contains(key.as_bytes())));
        }
        for (key, write) in self.writes.range::<[u8], _>(range.bounds()) {
            match value_of(write) {
                Some(value) => found.insert(key.clone(), value),
                None => found.remove(key),
            };
        }
        let last = found.keys().nth(limit - 1).cloned();
        let mut read = last.as_ref().map_or(range.clone(), |last| range.up_to(last, false));
        if is_injected(Bug::ShortScan)
            && let Some((first, _)) = found.first_key_value()
        {
            read.start = read.start.max(first.clone().into());
        }
        if let Some(last) = last {
            found.retain(|key, _| *key <= last);
        }
        for (shard, since) in shards {
            self.ranges.add(RangeRead { shard, range: read.clone(), since });
        }
    }

    /// Returns all records read, as of a conflict's revision. Conflicting keys take the reported
    /// values; the rest are unchanged.
    pub fn after_conflict(&mut self, outcome: Outcome) -> Result<CurrentRecords, Error> {
        let conflicts = match outcome {
            Outcome::Conflict { revision, conflicts } => {
                self.conflict = Some(Error::conflict(revision, conflicts.clone()));
                conflicts
            }
            // The revision is too old to validate, so reread everything.
            Outcome::Refused(Refusal::RevisionTooOld { .. }) => return Ok(CurrentRecords::new()),
            Outcome::Refused(refusal) => return Err(refusal.into()),
            _ => return Err(Error::protocol()),
        };
        let mut present = std::mem::take(&mut self.reads);
        for ConflictError { key, actual, record, .. } in conflicts {
            match record {
                // The record exists but did not fit in the response.
                None if actual.version.get() > 0 => present.remove(&key),
                record => present.insert(key, record),
            };
        }
        Ok(present)
    }
}

fn value_of(write: &WriteOp) -> Option<Value> {
    match write {
        WriteOp::Set { value, .. } => Some(value.clone()),
        WriteOp::Delete { .. } | WriteOp::Expire { .. } => None,
    }
}
