//! In-memory tables of unflushed writes, layered over a shard's state file.
//!
//! ```text
//! newest   [ b: 7      d: -        ]    a batch; "-" is a deleted key
//!          [ a: 3   b: 5        e: 1 ]  older writes
//! file       a: 1   b: 2   d: 4
//! read       a: 3   b: 7        e: 1
//! ```
//!
//! Guarantees that a shared memtable never changes, so readers keep their view while apply
//! continues. The number of memtables stays small: at most about 15 for 32,000 keys, and one if
//! there are no readers. Out of scope: the underlying file (`buffer/overlay.rs`) and flushing
//! (`buffer/flusher.rs`). The corresponding change sets are in `memtable/change_tail.rs`.

mod change_batch;
mod change_tail;
mod range_tombstones;
mod record_cache;

use std::collections::BTreeMap;
use std::hint::black_box;
use std::iter::from_fn;
use std::sync::{Arc, OnceLock};

use aspen_core::ids::{ComponentHash, Name, Revision};
use aspen_core::key::{Key, KeyRange};
use aspen_core::sync::Mutex;
use aspen_core::view::{Alias, HostError, Record};
use bytes::Bytes;
use indexmap::map::{Entry, IndexMap};

use crate::limits::RECORD_OVERHEAD_BYTES;

pub use change_batch::ChangeBatch;
pub use change_tail::{ChangeBatches, ChangeTail};
pub use range_tombstones::{RangeTombstones, successor};
pub(crate) use record_cache::CachedScan;
pub use record_cache::RecordCache;

/// Number of keys in one sorted run of a memtable. Sorting a run blocks apply or a scan for tens of
/// milliseconds, and a scan merges all runs: at most 20 in the largest memtable.
const MEMTABLE_RUN_KEYS: usize = 131_072;

/// Maximum number of flushed aliases that stay in memory. It is higher than the number of aliases
/// expected to be in use at one time.
const ALIAS_CACHE_MAX: usize = 1024;

/// The writes from a run of consecutive entries.
#[derive(Debug, Default)]
pub struct Memtable {
    /// A value of `None` marks a deleted key.
    records: IndexMap<Key, Option<Record>, foldhash::quality::RandomState>,
    /// One index for every [`MEMTABLE_RUN_KEYS`] consecutive `records`, so that no scan has to sort
    /// a large memtable.
    runs: Vec<SortedRun>,
    /// The index of the remaining records. The first scan or flush builds it, so writes do not pay
    /// for maintaining it unless the shard is scanned.
    last_run: OnceLock<SortedRun>,
    /// Every deletion and its revision, oldest first, to validate range reads.
    pub tombstones: Vec<(Key, Revision)>,
    /// Scans add to these, even while the memtable is shared.
    pub range_tombstones: Mutex<RangeTombstones>,
    /// A value of `None` marks a removed component.
    pub components: BTreeMap<ComponentHash, Option<Bytes>>,
    /// A value of `None` marks a removed alias.
    pub aliases: BTreeMap<Name, Option<Arc<Alias>>>,
}

/// Keys, with their positions in a memtable's records.
type SortedRun = BTreeMap<Key, usize>;

impl Memtable {
    /// Returns what was last written to `key`. An inner `None` means that the key was deleted.
    pub fn get(&self, key: &Key) -> Option<&Option<Record>> {
        self.records.get(key)
    }

    /// Stores a write. Returns the size of the write that it replaces, or 0.
    pub fn insert(&mut self, key: Key, record: Option<Record>) -> usize {
        // The key now exists, so a range that was known to be empty no longer is.
        if record.is_some() {
            self.range_tombstones.get_mut().exclude(key.as_bytes());
        }
        match self.records.entry(key) {
            Entry::Occupied(mut entry) => {
                let replaced = entry.insert(record);
                return write_bytes(entry.key(), &replaced);
            }
            Entry::Vacant(entry) => {
                if let Some(run) = self.last_run.get_mut() {
                    run.insert(entry.key().clone(), entry.index());
                }
                entry.insert(record);
            }
        }

        if self.records.len().is_multiple_of(MEMTABLE_RUN_KEYS) {
            let run = self.last_run.take().unwrap_or_else(|| self.sort_last_run());
            self.runs.push(run);
        } else if self.runs.len() == 1 && self.records.len() == self.records.capacity() {
            // Only an enlarged memtable gets here. Growing it by doubling would copy hundreds of
            // megabytes while readers wait, and unused capacity is mostly not resident.
            self.records.reserve(7 * self.records.len());
        }
        0
    }

    /// Loads the records of `keys` into the CPU cache. In these short loops the cache misses
    /// overlap, whereas apply would wait for them one at a time ("group prefetching": Chen et al.,
    /// "Improving Hash Join Performance through Prefetching", 2004).
    pub fn prefetch(&self, keys: &[&[u8]]) {
        let records: Vec<_> = keys.iter().map(|key| self.records.get(*key)).collect();
        records.into_iter().flatten().for_each(prefetch_value);
    }

    pub fn reserve(&mut self, records: usize) {
        self.records.reserve(records);
    }

    /// Returns true if nothing was written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn len(&self) -> usize {
        self.records.len() + self.tombstones.len() + self.components.len() + self.aliases.len()
    }

    /// Merges a newer memtable into this one. Returns the size of the replaced writes.
    fn absorb(&mut self, newer: Memtable) -> usize {
        self.tombstones.extend(newer.tombstones);
        self.components.extend(newer.components);
        self.aliases.extend(newer.aliases);
        let mut replaced = 0;
        for (key, record) in newer.records {
            replaced += self.insert(key, record);
        }
        self.range_tombstones.get_mut().absorb(newer.range_tombstones.into_inner());
        replaced
    }

    fn sort_last_run(&self) -> SortedRun {
        let start = self.runs.len() * MEMTABLE_RUN_KEYS;
        self.records[start..].keys().cloned().zip(start..).collect()
    }

    /// Returns the writes in `range` as sorted runs that have no key in common.
    fn ranges<'a>(
        &'a self,
        range: &KeyRange,
        reverse: bool,
    ) -> impl Iterator<Item = impl Iterator<Item = Write<'a>> + use<'a>> {
        let runs = self.runs.iter().chain([self.last_run.get_or_init(|| self.sort_last_run())]);
        runs.map(move |run| {
            let mut keys = run.range::<[u8], _>(range.bounds());
            from_fn(move || if reverse { keys.next_back() } else { keys.next() })
                .map(|(key, at)| (key, &self.records[*at]))
        })
    }
}

impl Clone for Memtable {
    fn clone(&self) -> Self {
        let range_tombstones = Mutex::new(self.range_tombstones.lock().clone());
        Self {
            records: self.records.clone(),
            runs: self.runs.clone(),
            last_run: self.last_run.clone(),
            tombstones: self.tombstones.clone(),
            range_tombstones,
            components: self.components.clone(),
            aliases: self.aliases.clone(),
        }
    }
}

/// Returns the memory that a write occupies in a memtable.
pub fn write_bytes(key: &Key, record: &Option<Record>) -> usize {
    let value = record.as_ref().map_or(0, |record| record.value.as_bytes().len());
    key.as_bytes().len() + value + RECORD_OVERHEAD_BYTES
}

/// Loads the start and the end of a record's value into the CPU cache.
pub fn prefetch_value(record: &Option<Record>) {
    let value = record.as_ref().map(|record| record.value.as_bytes());
    black_box(value.map(|value| (value.first().copied(), value.last().copied())));
}

/// A key and its record, which is `None` if the key was deleted.
type Write<'a> = (&'a Key, &'a Option<Record>);

/// A stack of memtables. Clones share the same memtables.
#[derive(Clone, Debug, Default)]
pub struct Memtables {
    oldest_first: Vec<Arc<Memtable>>,
    /// Aliases that were read from the file below these memtables. A flush changes only the aliases
    /// that a memtable has, so these are valid until memtables are dropped.
    flushed_aliases: Arc<Mutex<BTreeMap<Name, Arc<Alias>>>>,
}

impl Memtables {
    /// Pushes `batch`, merging it into the top memtable unless a reader is using that memtable. A
    /// shared memtable is copied only if it is small relative to the new writes, so each record is
    /// copied a logarithmic number of times. The oldest `immutable` memtables are not modified.
    /// Returns the size of the writes that merging replaced.
    pub fn push(&mut self, mut batch: Memtable, immutable: usize) -> usize {
        if batch.is_empty() {
            return 0;
        }
        let mut replaced = 0;
        while self.oldest_first.len() > immutable {
            let mergeable = self.oldest_first.pop_if(|older| {
                let is_shared = Arc::strong_count(older) > 1;
                !is_shared || older.len() <= 2 * batch.len()
            });
            let Some(older) = mergeable else { break };
            let newer = std::mem::replace(&mut batch, Arc::unwrap_or_clone(older));
            replaced += batch.absorb(newer);
        }
        self.oldest_first.push(Arc::new(batch));
        replaced
    }

    /// Drops the oldest `count` memtables.
    pub fn drop_oldest(&mut self, count: usize) {
        self.oldest_first.drain(..count);
        self.flushed_aliases = Arc::default();
    }

    /// Returns an alias that no memtable has. Calls `read` on the file unless it is cached.
    pub fn flushed_alias(
        &self,
        name: &Name,
        read: impl FnOnce() -> Result<Option<Arc<Alias>>, HostError>,
    ) -> Result<Option<Arc<Alias>>, HostError> {
        if let Some(alias) = self.flushed_aliases.lock().get(name) {
            return Ok(Some(alias.clone()));
        }
        let Some(alias) = read()? else { return Ok(None) };
        let mut cached = self.flushed_aliases.lock();
        if cached.len() >= ALIAS_CACHE_MAX {
            cached.clear();
        }
        cached.insert(name.clone(), alias.clone());
        Ok(Some(alias))
    }

    /// Returns the number of memtables.
    pub fn count(&self) -> usize {
        self.oldest_first.len()
    }

    /// Iterates from the newest to the oldest.
    pub fn newest_first(&self) -> impl Iterator<Item = &Memtable> {
        self.oldest_first.iter().rev().map(|memtable| &**memtable)
    }

    /// Iterates from the oldest to the newest.
    pub fn oldest_first(&self) -> impl Iterator<Item = &Memtable> {
        self.oldest_first.iter().map(|memtable| &**memtable)
    }
}

/// Returns the newest write to each key in `range`, in ascending or descending key order.
pub fn merge<'a>(
    newest_first: impl Iterator<Item = &'a Memtable>,
    range: &KeyRange,
    reverse: bool,
) -> impl Iterator<Item = Write<'a>> {
    let mut ranges = vec![];
    if !range.is_empty() {
        for memtable in newest_first {
            ranges.extend(memtable.ranges(range, reverse).map(Iterator::peekable));
        }
    }
    from_fn(move || {
        let heads = ranges.iter_mut().filter_map(|range| range.peek().copied());
        // If several memtables have the key, `min_by` returns the first, which is the newest.
        let next = heads.min_by(|(a, _), (b, _)| if reverse { b.cmp(a) } else { a.cmp(b) })?;
        // Skip the older writes to the same key.
        for range in &mut ranges {
            range.next_if(|(key, _)| *key == next.0);
        }
        Some(next)
    })
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::{LeaseId, Revision, Version};
    use aspen_core::key::Value;

    use super::*;

    fn memtable(keys: std::ops::Range<u64>) -> Memtable {
        let mut memtable = Memtable::default();
        for key in keys {
            let record = Record {
                value: Value::try_from("v").unwrap(),
                version: Version::new(1),
                create_revision: Revision::new(1),
                mod_revision: Revision::new(1),
                lease: LeaseId::NONE,
            };
            memtable.insert(Key::new(key.to_be_bytes()).unwrap(), Some(record));
        }
        memtable
    }

    #[test]
    fn storage_large_memtable_merges_its_sorted_runs() {
        let count = 2 * MEMTABLE_RUN_KEYS as u64 + 10;
        let mut large = Memtable::default();
        let all = KeyRange::stored();
        // A prime step interleaves the runs. Each key is written twice.
        for (step, key) in (0..2 * count).map(|step| (step, step * 7_919 % count)) {
            large.insert(Key::new(key.to_be_bytes()).unwrap(), None);
            // The first run is maintained by its writes, and the second is sorted when it is full.
            if step == 5 {
                assert_eq!(merge([&large].into_iter(), &all, false).count(), 6);
            }
        }
        assert_eq!(large.runs.len(), 2);
        let newer = memtable(100..200);
        let scan = |reverse| {
            let writes = merge([&newer, &large].into_iter(), &all, reverse);
            writes.map(|(key, record)| (key.as_bytes().to_vec(), record.is_some()))
        };
        let expected = (0..count).map(|key| (key.to_be_bytes().into(), (100..200).contains(&key)));
        assert!(scan(false).eq(expected.clone()) && scan(true).eq(expected.rev()));
    }

    #[test]
    fn storage_memtables_merge_without_affecting_readers() {
        let mut memtables = Memtables::default();
        let mut readers = vec![];
        for batch in 0..1000 {
            memtables.push(memtable(batch * 3..batch * 3 + 3), 0);
            readers.push(memtables.clone());
            assert!(memtables.count() <= 12, "{} memtables", memtables.count());
        }
        for (batch, reader) in readers.iter().enumerate() {
            let merged = merge(reader.newest_first(), &KeyRange::all(), false).count();
            assert_eq!(merged, (batch + 1) * 3);
        }
        drop(readers);
        memtables.push(memtable(0..1), 0);
        assert_eq!(memtables.count(), 1, "no readers remain");
        memtables.push(memtable(0..1), 1);
        memtables.push(memtable(1..2), 1);
        assert_eq!(memtables.count(), 2, "an immutable memtable is not merged");
    }
}
