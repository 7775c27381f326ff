//! A cache of the records in state files, shared by all shards of a node.
//!
//! Guarantees that a cached record is current unless its key is in a memtable, because a flush
//! updates the cache before its memtables are dropped. Apply and readers also cache the records
//! that they read, if no flush can be writing their keys. A reader that does not find a key in its
//! memtables can therefore use any cached record that is not newer than the revision being read.
//! Caching never affects a result. The cache also holds the scans of `buffer/cached_file.rs`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aspen_core::bug::{Bug, is_injected};
use aspen_core::key::Key;
use aspen_core::view::Record;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

/// Memory overhead of a record in the record cache, in addition to its key and value.
const CACHED_RECORD_OVERHEAD_BYTES: usize = 160;

/// The same for a scan, which has four more allocations.
const CACHED_SCAN_OVERHEAD_BYTES: usize = 352;

/// The bit that separates the scans of a state from its records.
const SCANS: u64 = 1 << 63;

#[cfg(not(madsim))]
type KeyHasher = foldhash::quality::RandomState;

/// The hash affects which records are evicted, and foldhash seeds it from memory addresses.
#[cfg(madsim)]
type KeyHasher = foldhash::quality::FixedState;

/// A handle to the records of one state in a node's cache. Clones see the same records.
#[derive(Clone)]
pub struct RecordCache {
    shared: Arc<SharedCache>,
    state: u64,
}

struct SharedCache {
    records: Cache<(u64, Key), Cached, RecordBytes, KeyHasher>,
    next_state: AtomicU64,
}

#[derive(Clone)]
enum Cached {
    Record(Record),
    Scan(Arc<CachedScan>),
}

/// The first keys of a range in a state file.
#[derive(Clone, Default)]
pub(crate) struct CachedScan {
    /// All keys, one after the other, and the end of each.
    keys: Vec<u8>,
    ends: Vec<u32>,
    /// The record of each key, unless only the keys were read.
    pub records: Vec<Record>,
    value_bytes: usize,
    /// True if the range has no further keys.
    pub is_complete: bool,
    /// True if the next record is too large to be added.
    pub is_full: bool,
}

#[derive(Clone)]
struct RecordBytes;

impl CachedScan {
    pub fn push(&mut self, key: &[u8], record: Option<Record>) {
        self.keys.extend_from_slice(key);
        self.ends.push(self.keys.len() as u32);
        if let Some(record) = record {
            self.value_bytes += record.value.as_bytes().len();
            self.records.push(record);
        }
    }

    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.ends.len()).map(|at| self.key(at))
    }

    pub fn last_key(&self) -> Option<&[u8]> {
        self.ends.len().checked_sub(1).map(|at| self.key(at))
    }

    /// Returns the memory of the keys and records.
    pub fn bytes(&self) -> usize {
        self.keys.len() + size_of_val(&*self.ends) + size_of_val(&*self.records) + self.value_bytes
    }

    fn key(&self, at: usize) -> &[u8] {
        let start = at.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.keys[start as usize..self.ends[at] as usize]
    }
}

impl RecordCache {
    /// Creates a cache with a memory limit of `bytes`, shared by all shards.
    pub fn new(bytes: u64) -> Self {
        // The estimate of the number of records only limits how finely the cache is sharded.
        let records =
            Cache::with(1 << 15, bytes, RecordBytes, Default::default(), Default::default());
        Self { shared: Arc::new(SharedCache { records, next_state: AtomicU64::new(1) }), state: 0 }
    }

    /// Changes the memory limit, evicting records if necessary.
    pub(crate) fn resize(&self, bytes: u64) {
        self.shared.records.set_capacity(bytes);
    }

    /// Returns a handle for a newly opened state, which has no cached records. The records of
    /// closed states are evicted over time.
    pub(crate) fn for_new_state(&self) -> Self {
        let state = self.shared.next_state.fetch_add(1, Ordering::Relaxed);
        Self { shared: self.shared.clone(), state }
    }

    /// Returns the memory limit shared by all shards, in bytes.
    pub(crate) fn capacity(&self) -> u64 {
        self.shared.records.capacity()
    }

    /// Returns the size of all cached records, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.shared.records.weight()
    }

    /// Returns a number that identifies this handle's state within the node.
    pub(crate) fn state(&self) -> u64 {
        self.state
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Record> {
        match self.shared.records.get(&(self.state, key.clone()))? {
            Cached::Record(record) => Some(record),
            Cached::Scan(_) => None,
        }
    }

    pub(crate) fn scan(&self, id: &Key) -> Option<Arc<CachedScan>> {
        match self.shared.records.get(&(self.state | SCANS, id.clone()))? {
            Cached::Scan(scan) => Some(scan),
            Cached::Record(_) => None,
        }
    }

    pub(crate) fn insert_scan(&self, id: Key, mut scan: CachedScan) {
        scan.keys.shrink_to_fit();
        scan.ends.shrink_to_fit();
        scan.records.shrink_to_fit();
        self.shared.records.insert((self.state | SCANS, id), Cached::Scan(scan.into()));
    }

    pub(crate) fn insert(&self, key: &Key, record: &Record) {
        self.shared.records.insert((self.state, key.clone()), Cached::Record(record.clone()));
    }

    /// Returns false if a flush of this size would evict most of its own records from the cache.
    pub(crate) fn admits(&self, bytes: usize) -> bool {
        // The simulator writes too little to reach the threshold.
        if cfg!(madsim) {
            return !bytes.is_multiple_of(3);
        }
        bytes as u64 / 2 <= self.capacity()
    }

    /// Records a flushed write, which is a deletion if `record` is `None`. A key that is not cached
    /// is added only if `may_add` is true.
    pub(crate) fn update(&self, key: &Key, record: &Option<Record>, may_add: bool) {
        match record {
            _ if !may_add && !self.shared.records.contains_key(&(self.state, key.clone())) => {}
            Some(record) => self.insert(key, record),
            None if is_injected(Bug::StaleCache) => {}
            None => drop(self.shared.records.remove(&(self.state, key.clone()))),
        }
    }
}

#[cfg(test)]
impl Default for RecordCache {
    fn default() -> Self {
        Self::new(32 << 20)
    }
}

impl fmt::Debug for RecordCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordCache").field("state", &self.state).finish_non_exhaustive()
    }
}

impl Weighter<(u64, Key), Cached> for RecordBytes {
    fn weight(&self, (_, key): &(u64, Key), cached: &Cached) -> u64 {
        let bytes = match cached {
            Cached::Record(record) => record.value.as_bytes().len() + CACHED_RECORD_OVERHEAD_BYTES,
            Cached::Scan(scan) => scan.bytes() + CACHED_SCAN_OVERHEAD_BYTES,
        };
        (key.as_bytes().len() + bytes) as u64
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::{LeaseId, Revision};
    use aspen_core::key::Value;

    use super::*;

    fn record(bytes: usize) -> Record {
        Record::written(None, Value::new(vec![0; bytes]).unwrap(), Revision::new(1), LeaseId::NONE)
    }

    #[test]
    fn flush_that_adds_no_keys_still_updates_cached_ones() {
        let cache = RecordCache::default();
        let key = Key::first();
        cache.insert(&key, &record(1));
        for (written, cached) in [(Some(2), Some(2)), (None, None), (Some(3), None)] {
            cache.update(&key, &written.map(record), false);
            assert_eq!(cache.get(&key), cached.map(record));
        }
    }

    #[test]
    fn record_that_does_not_fit_still_evicts_its_predecessor() {
        let cache = RecordCache::default();
        let key = Key::first();
        cache.resize(1 << 20);
        cache.insert(&key, &record(1));
        assert_eq!(cache.get(&key), Some(record(1)));
        cache.insert(&key, &record(1 << 20));
        assert_eq!(cache.get(&key), None);
    }

    #[test]
    fn states_share_the_limit_but_not_their_records() {
        let first = RecordCache::default();
        first.insert(&Key::first(), &record(1));
        let second = first.for_new_state();
        assert_eq!(second.get(&Key::first()), None);
        second.resize(0);
        assert_eq!(first.get(&Key::first()), None);
    }
}
