//! Reads a shard's state from the memtables, falling back to the state file.
//!
//! Guarantees the same results as an [`aspen_core::state::Model`] that received the same writes.
//! Each key is read from the newest memtable that has it, or else from the file. The caller ensures
//! that the file contains nothing newer than the memtables, although they may overlap
//! (`buffered_state.rs`, `replica/read_transaction.rs`).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use aspen_core::ids::{ComponentHash, Name, Revision};
use aspen_core::key::{Key, KeyRange};
use aspen_core::state::Ownership;
use aspen_core::view::{Alias, Components, HostError, Record, View, clamped_slice};
use bytes::Bytes;

use super::cached_file::CachedFile;
use super::file_source::FileSource;
use crate::memtable::{Memtable, Memtables, RecordCache, merge, successor};
use crate::state::SqliteView;

/// Number of consecutive deleted keys after which a scan looks for a range to skip, or records one.
/// Stepping over this many takes as long as a new search of the state file. Tests use few keys.
const TOMBSTONE_RUN_MIN: usize = if cfg!(any(test, madsim)) { 2 } else { 8 };

/// A view that overlays the memtables on the state file.
pub struct OverlayView<'a> {
    /// The uncommitted batch, which takes precedence over the memtables.
    pub batch: Option<&'a Memtable>,
    pub memtables: &'a Memtables,
    /// The record cache, and the revision of this view.
    pub cache: Option<(&'a RecordCache, Revision)>,
    /// If this is `None`, reads that need the state file fail.
    pub db: Option<&'a dyn FileSource>,
    /// The index of the last entry in the file, if its reads may be cached.
    pub file_applied: Option<u64>,
    /// The keys that scans may visit, during a reshard.
    pub owned: Option<Ownership>,
}

/// The deleted keys that a scan has passed since the last record.
#[derive(Default)]
struct Tombstones {
    count: usize,
    range: Range<Vec<u8>>,
}

/// What a scan reads with each key: the record, or nothing.
trait Payload: Sized {
    const HAS_RECORD: bool;

    fn of(record: &Record) -> Self;

    /// Converts what [`CachedFile::scan`] passes.
    fn of_cached(record: Option<Record>) -> Self;

    fn scan_file(
        file: SqliteView<'_>,
        range: &KeyRange,
        reverse: bool,
        visit: &mut impl FnMut(&[u8], Self) -> bool,
    ) -> Result<(), HostError>;
}

impl Payload for Record {
    const HAS_RECORD: bool = true;

    fn of(record: &Record) -> Self {
        record.clone()
    }

    fn of_cached(record: Option<Record>) -> Self {
        record.expect("the scan has asked for records")
    }

    fn scan_file(
        file: SqliteView<'_>,
        range: &KeyRange,
        reverse: bool,
        visit: &mut impl FnMut(&[u8], Self) -> bool,
    ) -> Result<(), HostError> {
        file.scan(range, reverse, visit)
    }
}

impl Payload for () {
    const HAS_RECORD: bool = false;

    fn of(_: &Record) -> Self {}

    fn of_cached(_: Option<Record>) -> Self {}

    fn scan_file(
        file: SqliteView<'_>,
        range: &KeyRange,
        reverse: bool,
        visit: &mut impl FnMut(&[u8], Self) -> bool,
    ) -> Result<(), HostError> {
        file.scan_keys(range, reverse, &mut |key| visit(key, ()))
    }
}

impl Tombstones {
    fn extend(&mut self, start: &[u8], end: &[u8]) {
        if self.count == 0 || *start < *self.range.start {
            start.clone_into(&mut self.range.start);
        }
        if self.count == 0 || *end > *self.range.end {
            end.clone_into(&mut self.range.end);
        }
        self.count += 1;
    }
}

impl<'a> OverlayView<'a> {
    fn file(&self) -> Result<SqliteView<'a>, HostError> {
        match self.db {
            Some(file) => Ok(SqliteView(file.connection()?)),
            None => Err(HostError::new("reading", "data is not in memory")),
        }
    }

    fn cached_file(&self) -> Option<CachedFile<'a>> {
        let (cache, _) = self.cache?;
        Some(CachedFile { file: self.db?, cache, applied: self.file_applied? })
    }

    /// Searches the memtables and the record cache. An inner `None` means that the key is absent.
    pub fn get_cached(&self, key: &Key) -> Option<Option<Record>> {
        find(self.newest_first(), key).cloned().or_else(|| {
            let (cache, revision) = self.cache?;
            cache.get(key).filter(|record| record.mod_revision <= revision).map(Some)
        })
    }

    fn newest_first(&self) -> impl Iterator<Item = &'a Memtable> + use<'a> {
        self.batch.into_iter().chain(self.memtables.newest_first())
    }

    /// Scans the stored keys, including those that a reshard has hidden.
    fn scan_all<T: Payload>(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut (impl FnMut(&[u8], T) -> bool + ?Sized),
    ) -> Result<(), HostError> {
        let mut run = Tombstones::default();
        let mut rest = range.clone();
        while !rest.is_empty() {
            let mut skipped = None;
            self.scan_with_tombstones(&rest, reverse, &mut |key, record| {
                if let Some(record) = record {
                    self.remember(&mut run);
                    return visit(key, record);
                }
                run.extend(key, &successor(key));
                if run.count.is_multiple_of(TOMBSTONE_RUN_MIN) {
                    skipped = self.deleted_from(key, reverse);
                }
                skipped.is_none()
            })?;
            let Some(Range { start, end }) = skipped else { break };
            run.extend(&start, &end);
            if reverse { rest.end = Some(start.into()) } else { rest.start = end.into() }
        }
        self.remember(&mut run);
        Ok(())
    }

    /// Like [`View::scan`], but also visits the keys that the memtables delete.
    fn scan_with_tombstones<T: Payload>(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut impl FnMut(&[u8], Option<T>) -> bool,
    ) -> Result<(), HostError> {
        let mut above = merge(self.newest_first(), range, reverse).peekable();
        let mut continues = true;
        let mut visit_stored = |key: &[u8], record: T| {
            let is_due = |above: &Key| {
                if reverse { above.as_bytes() >= key } else { above.as_bytes() <= key }
            };
            while let Some((due, newer)) = above.next_if(|(above, _)| is_due(above)) {
                continues = visit(due.as_bytes(), newer.as_ref().map(T::of));
                // The file's record for this key is outdated.
                if !continues || due.as_bytes() == key {
                    return continues;
                }
            }
            continues = visit(key, Some(record));
            continues
        };
        match self.cached_file() {
            Some(file) => file.scan(range, reverse, T::HAS_RECORD, &mut |key, record| {
                visit_stored(key, T::of_cached(record))
            })?,
            None => T::scan_file(self.file()?, range, reverse, &mut visit_stored)?,
        }
        while continues && let Some((key, record)) = above.next() {
            continues = visit(key.as_bytes(), record.as_ref().map(T::of));
        }
        Ok(())
    }

    /// Returns a range without records that extends from a deleted key in the scan's direction.
    fn deleted_from(&self, key: &[u8], reverse: bool) -> Option<Range<Vec<u8>>> {
        let mut ranges =
            self.newest_first().map(|it| it.range_tombstones.lock().find(key)).zip(0..);
        let (known, newer) = ranges.find_map(|(range, newer)| Some((range?, newer)))?;
        let ahead = if reverse { known.start..successor(key) } else { key.into()..known.end };
        let range = KeyRange::from(&ahead.start..&ahead.end);
        let mut writes = merge(self.newest_first().take(newer), &range, reverse);
        Some(match writes.find(|(_, record)| record.is_some()) {
            Some((created, _)) if reverse => successor(created.as_bytes())..ahead.end,
            Some((created, _)) => ahead.start..created.as_bytes().into(),
            None => ahead,
        })
    }

    /// Ends a run of deleted keys. An empty batch is discarded, so it cannot keep the range.
    fn remember(&self, run: &mut Tombstones) {
        if std::mem::take(&mut run.count) >= TOMBSTONE_RUN_MIN
            && let Some(newest) = self.newest_first().find(|memtable| !memtable.is_empty())
        {
            newest.range_tombstones.lock().add(run.range.clone());
        }
    }
}

/// Returns the newest memtable record for `key`. An inner `None` means the key was deleted.
pub fn find<'a>(
    mut newest_first: impl Iterator<Item = &'a Memtable>,
    key: &Key,
) -> Option<&'a Option<Record>> {
    newest_first.find_map(|memtable| memtable.get(key))
}

impl View for OverlayView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        if let Some(record) = self.get_cached(key) {
            return Ok(record);
        }
        match self.cached_file() {
            Some(file) => file.get(key),
            None => self.file()?.get(key),
        }
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        let Some(owned) = self.owned else { return self.scan_stored(range, reverse, visit) };
        self.scan_stored(range, reverse, &mut |key, record| !owned.has(key) || visit(key, record))
    }

    fn scan_stored(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        self.scan_all(range, reverse, visit)
    }

    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        let is_hidden = |key: &[u8]| self.owned.is_some_and(|owned| !owned.has(key));
        self.scan_all(range, reverse, &mut |key, ()| is_hidden(key) || visit(key))
    }

    fn scan_tombstones(
        &self,
        visit: &mut dyn FnMut(&[u8], Revision) -> bool,
    ) -> Result<(), HostError> {
        let mut oldest_buffered = None;
        for memtable in self.newest_first() {
            for (key, revision) in memtable.tombstones.iter().rev() {
                if !visit(key.as_bytes(), *revision) {
                    return Ok(());
                }
                oldest_buffered = Some(*revision);
            }
        }

        // Just after a flush commits, the file also has the tombstones of the oldest memtables.
        self.file()?.scan_tombstones(&mut |key, revision| {
            oldest_buffered.is_some_and(|oldest| revision >= oldest) || visit(key, revision)
        })
    }

    fn components(&self) -> &dyn Components {
        self
    }
}

impl Components for OverlayView<'_> {
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError> {
        match self.newest_first().find_map(|memtable| memtable.components.get(hash)) {
            Some(bytes) => Ok(bytes.clone()),
            None => self.file()?.component(hash),
        }
    }

    fn component_size(&self, hash: &ComponentHash) -> Result<Option<usize>, HostError> {
        match self.newest_first().find_map(|memtable| memtable.components.get(hash)) {
            Some(bytes) => Ok(bytes.as_ref().map(Bytes::len)),
            None => self.file()?.component_size(hash),
        }
    }

    fn component_part(
        &self,
        hash: &ComponentHash,
        range: Range<usize>,
    ) -> Result<Option<Bytes>, HostError> {
        match self.newest_first().find_map(|memtable| memtable.components.get(hash)) {
            Some(bytes) => Ok(bytes.as_ref().map(|bytes| clamped_slice(bytes, range))),
            None => self.file()?.component_part(hash, range),
        }
    }

    fn alias(&self, name: &Name) -> Result<Option<Arc<Alias>>, HostError> {
        match self.newest_first().find_map(|memtable| memtable.aliases.get(name)) {
            Some(alias) => Ok(alias.clone()),
            None => self.memtables.flushed_alias(name, || self.file()?.alias(name)),
        }
    }

    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError> {
        let mut aliases: BTreeMap<Name, Arc<Alias>> = self.file()?.aliases()?.into_iter().collect();
        for memtable in self.memtables.oldest_first().chain(self.batch) {
            for (name, alias) in &memtable.aliases {
                match alias {
                    Some(alias) => aliases.insert(name.clone(), alias.clone()),
                    None => aliases.remove(name),
                };
            }
        }
        Ok(aliases.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use aspen_core::ids::LeaseId;
    use proptest::prelude::*;
    use rusqlite::Connection;

    use super::*;

    fn record() -> Record {
        Record::written(None, "".try_into().unwrap(), Revision::new(1), LeaseId::NONE)
    }

    /// Pairs of keys are adjacent, with no byte string between them.
    fn key(number: u8) -> Key {
        Key::new(&[number / 2, 0][..=usize::from(number % 2)]).unwrap()
    }

    fn file(keys: impl Iterator<Item = u8>) -> Connection {
        let db = Connection::open_in_memory().unwrap();
        let columns = "key PRIMARY KEY, value, version, create_revision, mod_revision, lease";
        db.execute_batch(&format!("CREATE TABLE record ({columns})")).unwrap();
        for key in keys.map(key) {
            db.execute("INSERT INTO record VALUES (?, x'', 1, 1, 1, 0)", [key.as_bytes()]).unwrap();
        }
        db
    }

    fn scan(view: &OverlayView<'_>, keys: Range<u8>, reverse: bool, limit: usize) -> Vec<u8> {
        let range = KeyRange::from(key(keys.start).as_bytes()..key(keys.end).as_bytes());
        let mut found = vec![];
        let mut visit = |key: &[u8], _| {
            found.push(2 * key[0] + u8::from(key.len() > 1));
            found.len() < limit
        };
        view.scan(&range, reverse, &mut visit).unwrap();
        found
    }

    #[test]
    fn storage_scan_for_the_head_of_a_queue_does_not_reread_deleted_rows() {
        let db = file(0..100);
        let mut memtables = Memtables::default();
        for head in 0..100 {
            let view = OverlayView {
                batch: None,
                memtables: &memtables,
                cache: None,
                file_applied: None,
                db: Some(&db),
                owned: None,
            };
            assert_eq!(scan(&view, 0..100, false, 1), [head]);
            // Reading one of these rows again would fail.
            let damage = "UPDATE record SET version = 'x' WHERE key > x'05' AND key < ?";
            db.execute(damage, [key(head).as_bytes()]).unwrap();
            let mut batch = Memtable::default();
            batch.insert(key(head), None);
            memtables.push(batch, 0);
        }
    }

    proptest! {
        #[test]
        fn storage_range_tombstones_hide_no_record_from_any_reader(
            mut keys in prop::collection::btree_set(0u8..24, 0..20),
            steps in prop::collection::vec((0..16, 0u8..24, 0u8..24, any::<bool>()), 200),
        ) {
            let db = file(keys.iter().copied());
            let mut batch = Memtable::default();
            let mut memtables = Memtables::default();
            let mut readers = vec![(Memtables::default(), keys.clone()); 3];
            for (step, number, length, reverse) in steps {
                let check = |batch, memtables, keys: &BTreeSet<u8>| {
                    let view = OverlayView {
                        batch,
                        memtables,
                        cache: None,
                        db: Some(&db),
                        file_applied: None,
                        owned: None,
                    };
                    let range = number / 2..number + length;
                    let mut expected = Vec::from_iter(keys.range(range.clone()).copied());
                    if reverse { expected.reverse() }
                    expected.truncate(3);
                    assert_eq!(scan(&view, range, reverse, 3), expected);
                };
                let reader = usize::from(number % 3);
                match step {
                    0..2 => _ = (keys.insert(number), batch.insert(key(number), Some(record()))),
                    2..7 => _ = (keys.remove(&number), batch.insert(key(number), None)),
                    7..11 => check(Some(&batch), &memtables, &keys),
                    11..13 => check(None, &readers[reader].0, &readers[reader].1),
                    _ => _ = memtables.push(std::mem::take(&mut batch), 0),
                }
                if step == 15 {
                    readers[reader] = (memtables.clone(), keys.clone());
                }
            }
        }
    }
}
