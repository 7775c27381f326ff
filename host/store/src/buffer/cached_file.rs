//! [`CachedFile`]: a state file, with the first records of its recent scans in memory.
//!
//! A list, a feed or a count makes many short scans, and searching the file costs more than reading
//! their records. Like the row cache of RocksDB, this cache identifies an immutable state of the
//! file, so a write invalidates nothing: it is in a memtable until a flush starts a new state.
//!
//! Guarantees the same results as [`SqliteView`]. Out of scope: the memtables (`overlay.rs`).

use aspen_core::key::{Key, KeyRange};
use aspen_core::view::{HostError, Record, View};

use super::file_source::FileSource;
use crate::memtable::{CachedScan, RecordCache, successor};
use crate::state::SqliteView;

/// The size at which the rest of a scan is no longer cached. Tests use little data.
const CACHED_SCAN_BYTES_MAX: usize = if cfg!(any(test, madsim)) { 256 } else { 64 << 10 };

/// A read transaction on a state file.
pub struct CachedFile<'a> {
    pub file: &'a dyn FileSource,
    pub cache: &'a RecordCache,
    /// The index of the last entry that the file reflects, unless a flush has just added more.
    pub applied: u64,
}

impl CachedFile<'_> {
    /// Returns a key's record. Unlike the cache of current records, this also remembers an absence.
    pub fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        let Some(id) = self.id(b'g', key.as_bytes(), &[]) else { return self.file()?.get(key) };
        if let Some(cached) = self.cache.scan(&id) {
            return Ok(cached.records.first().cloned());
        }
        let record = self.file()?.get(key)?;
        let mut found = CachedScan::default();
        if let Some(record) = &record {
            found.push(&[], Some(record.clone()));
        }
        if found.bytes() <= CACHED_SCAN_BYTES_MAX {
            self.insert(id, found);
        }
        Ok(record)
    }

    /// Visits the keys of a range until `visit` returns false, with their records if `has_records`.
    pub fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        has_records: bool,
        visit: &mut dyn FnMut(&[u8], Option<Record>) -> bool,
    ) -> Result<(), HostError> {
        let kind = 2 * u8::from(has_records) + u8::from(reverse);
        let Some(id) = self.id(kind, &range.start, range.limit()) else {
            return self.scan_file(range, reverse, has_records, visit);
        };

        let mut found = CachedScan::default();
        let mut rest = range.clone();
        if let Some(cached) = self.cache.scan(&id) {
            for (at, key) in cached.keys().enumerate() {
                if !visit(key, cached.records.get(at).cloned()) {
                    return Ok(());
                }
            }
            let Some(last) = cached.last_key().filter(|_| !cached.is_complete) else {
                return Ok(());
            };
            if reverse {
                rest.end = Some(last.to_vec().into());
            } else {
                rest.start = successor(last).into();
            }
            if cached.is_full {
                return self.scan_file(&rest, reverse, has_records, visit);
            }
            found = CachedScan::clone(&cached);
        }

        let mut continues = true;
        self.scan_file(&rest, reverse, has_records, &mut |key, record| {
            if !found.is_full {
                let value = record.as_ref().map_or(0, |record| record.value.as_bytes().len());
                found.is_full = found.bytes() + key.len() + value > CACHED_SCAN_BYTES_MAX;
            }
            if !found.is_full {
                found.push(key, record.clone());
            }
            continues = visit(key, record);
            continues
        })?;
        found.is_complete = continues && !found.is_full;
        if found.is_complete || found.last_key().is_some() {
            self.insert(id, found);
        }
        Ok(())
    }

    fn file(&self) -> Result<SqliteView<'_>, HostError> {
        self.file.connection().map(SqliteView)
    }

    fn insert(&self, id: Key, found: CachedScan) {
        // The id would name an earlier state of the file, on which other readers still depend.
        if !self.file.is_ahead() {
            self.cache.insert_scan(id, found);
        }
    }

    fn scan_file(
        &self,
        range: &KeyRange,
        reverse: bool,
        has_records: bool,
        visit: &mut dyn FnMut(&[u8], Option<Record>) -> bool,
    ) -> Result<(), HostError> {
        if has_records {
            self.file()?.scan(range, reverse, &mut |key, record| visit(key, Some(record)))
        } else {
            self.file()?.scan_keys(range, reverse, &mut |key| visit(key, None))
        }
    }

    /// Identifies a read of this state of the file. Returns `None` if the bounds are too long.
    fn id(&self, kind: u8, start: &[u8], end: &[u8]) -> Option<Key> {
        let applied = self.applied.to_be_bytes();
        let start_bytes = u16::try_from(start.len()).ok()?.to_be_bytes();
        Key::new([&applied[..], &[kind], &start_bytes, start, end].concat()).ok()
    }
}
