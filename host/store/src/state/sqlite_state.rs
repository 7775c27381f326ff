//! A shard's SQLite state file, written in large batches.
//!
//! Guarantees that a flush is atomic: keys, sessions, leases, header, members and the last applied
//! entry are written in one SQLite transaction. Commits are not fsynced and checkpoints are rare,
//! so call [`sync`] when the state must be durable. Out of scope: unflushed writes (`buffer`).
//!
//! After an error, the partial flush is rolled back and the in-memory state is ahead of the file.
//! The only valid operation is then to close the state.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::encode;
use aspen_core::ids::Revision;
use aspen_core::key::{Key, KeyRange};
use aspen_core::state::{Resident, ResidentChanges};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, InterruptHandle};
use snafu::ResultExt;

use super::change_index::Block;
use super::check::check;
use super::error::StateFileError;
use super::meta::{self, MEMBERSHIP, OWNER, Owner, PROGRESS, Progress};
use super::resident_store::ResidentStore;
use super::row::execute;
use super::segments::{self, SegmentPins, SegmentWriter};
use super::state_file::StateFile;
use super::{change_index, checkpoint_marker, records, schema};
use crate::error::{FileSnafu, StoreError, state_error};
use crate::files::{
    GrowingFile, remove, remove_database, sync_directory, sync_if_present, with_suffix, write_back,
};
use crate::limits::{
    FLUSH_CHARGE_BYTES, PROGRESS_INSTRUCTIONS, STATE_LOCK_WAIT, UNSYNCED_BYTES_MAX,
};
use crate::memtable::{ChangeBatches, Memtables, RecordCache, merge, prefetch_value};
use crate::space::DiskSpace;
use crate::throttle::IoThrottle;
use crate::types::StoredMembership;

/// Number of bytes charged to the throttle for every [`PROGRESS_INSTRUCTIONS`] instructions that a
/// flush executes. Flushes are charged by instruction count because writing small rows costs more
/// CPU than I/O.
const PROGRESS_COST_BYTES: u64 = 512;

/// Number of records that a flush loads into the CPU cache at once. The flush does not yield its
/// core in the meantime.
const FLUSH_GROUP_KEYS: usize = 32;

/// Number of keys whose pages a flush loads at once if the disk is slow.
const FLUSH_READ_AHEAD_KEYS: usize = 512;

/// Maximum time that a checkpoint waits for readers. This is much longer than the apply worker
/// holds a read transaction for one batch. If the wait times out, for example during a snapshot,
/// the next checkpoint copies the remaining pages.
const CHECKPOINT_WAIT: Duration = Duration::from_millis(100);

/// Maximum number of change log segments deleted per flush or vacuum, because the apply worker may
/// be waiting for that task to finish. If deletion falls behind, segments grow until it keeps up.
const EXPIRED_CHANGE_SEGMENTS_MAX: usize = 32;

/// The changes from one or more complete batches.
pub struct Flush {
    pub memtables: Memtables,
    pub cache: RecordCache,
    /// If false, only the records that are already cached are updated.
    pub fills_cache: bool,
    /// The size of the write connection's page cache.
    pub page_cache_bytes: u64,
    /// Set if the disk is slow.
    pub read_ahead: Option<ReadAhead>,
    pub changes: Arc<ChangeBatches>,
    pub resident: ResidentChanges,
    pub progress: Progress,
    pub membership: StoredMembership,
}

/// Loads the pages of keys into the operating system's cache, concurrently.
pub type ReadAhead = Box<dyn Fn(Vec<Key>) + Send>;

/// The disk usage of a state.
#[derive(Clone, Copy, Debug, Default)]
pub struct StateBytes {
    /// Total size of the database pages that are in use.
    pub pages: u64,
    /// Total size of the segments that hold the state's change log.
    pub changes: u64,
    /// Total size of the remaining segments, which hold only spilled blocks, are needed by a
    /// snapshot or are awaiting deletion.
    pub expired: u64,
    /// The first segment of the state's change log.
    pub first_segment: Option<u64>,
}

/// Closes and deletes a state's previous file, which can be slow.
pub type RemoveOldFile = Box<dyn FnOnce() -> Result<(), StoreError> + Send>;

/// The file of one shard's state, open for writing.
pub struct SqliteState {
    pub(super) db: Connection,
    /// A second handle to the database file, opened at the first large checkpoint. It is closed
    /// after `db`, because closing a file releases all of the process's locks on it ("How To
    /// Corrupt An SQLite Database File", section 2.2).
    handle: Option<File>,
    pub file: StateFile,
    pub owner: Owner,
    /// The progress as of the last entry in the file.
    pub progress: Progress,
    /// The Raft membership as of when the file was opened.
    pub membership: StoredMembership,
    /// The resident state as of when the file was opened, until the apply worker takes it.
    pub resident: Resident,
    resident_store: ResidentStore,
    segments: SegmentWriter,
    /// The blocks that the next flush will add to the index.
    spilled: Vec<Block>,
    /// The segments that snapshots need. Must be set before the first write.
    pub pins: SegmentPins,
    bytes: StateBytes,
    /// Length of the write-ahead log after the last checkpoint.
    checkpointed_bytes: u64,
    /// True if the checkpoint marker says that the database needs its WAL.
    is_checkpointing: bool,
}

impl SqliteState {
    /// Opens `file`. If `is_checked` is true, scans the whole file for corrupt pages.
    pub fn open(file: &StateFile, is_checked: bool) -> Result<Self, StateFileError> {
        let db = schema::open(&file.path)?;
        if is_checked {
            check(&db)?;
        }
        let owner = meta::get(&db, OWNER)?;
        let progress: Progress = meta::get(&db, PROGRESS)?;
        checkpoint_marker::check(&db, &file.path, progress.applied)?;
        let (resident_store, resident) = ResidentStore::load(&db)?;
        let mut state = Self {
            membership: meta::get(&db, MEMBERSHIP)?,
            db,
            handle: None,
            file: file.clone(),
            owner,
            progress,
            resident,
            resident_store,
            segments: SegmentWriter::new(file.dir()),
            spilled: vec![],
            pins: SegmentPins::default(),
            bytes: StateBytes::default(),
            checkpointed_bytes: 0,
            is_checkpointing: false,
        };
        state.measure()?;
        Ok(state)
    }

    /// Fails if a connection from before a failed checkpoint is still open. The caller tries again.
    pub fn ensure_reset(&self) -> Result<(), StoreError> {
        let path = &self.file.path;
        let skips = checkpoint_marker::skips_frames(&self.db, path);
        if skips.map_err(state_error("opening", path))? {
            let busy = std::io::Error::from_raw_os_error(libc::EBUSY);
            return Err(busy).context(FileSnafu { what: "opening", path });
        }
        Ok(())
    }

    /// Switches to `file`, which must be a copy of this state.
    pub fn switch_to(&mut self, file: StateFile) -> Result<RemoveOldFile, StoreError> {
        let db = schema::open(&file.path).map_err(state_error("opening", &file.path))?;
        let old = (std::mem::replace(&mut self.db, db), self.handle.take());
        let old_path = std::mem::replace(&mut self.file, file).path;
        self.segments = SegmentWriter::new(self.file.dir());
        self.checkpointed_bytes = 0;
        self.is_checkpointing = false;
        Ok(Box::new(move || {
            drop(old);
            remove_database(&old_path)
        }))
    }

    /// Takes over a database copied from a snapshot: sets its owner and writes its change log to
    /// new segments. `next` fills a buffer with the next block.
    pub fn import(
        &mut self,
        owner: &Owner,
        next: impl FnMut(&mut [u8]) -> Result<(), StoreError>,
    ) -> Result<(), StateFileError> {
        execute(&self.db, "BEGIN IMMEDIATE", [])?;
        if is_injected(Bug::SnapshotGap) {
            execute(&self.db, "DELETE FROM changes", [])?;
        }
        change_index::import(&self.db, &mut self.segments, next)?;
        meta::put(&self.db, OWNER, owner)?;
        execute(&self.db, "COMMIT", [])
    }

    /// Checks that the change log is present and not corrupt.
    pub fn check_changes(&self) -> Result<(), StateFileError> {
        change_index::check(&self.db, self.file.dir())
    }

    /// Advances the retention horizon past every corrupt block of the change log.
    pub fn discard_corrupt_changes(mut self) -> Result<(), StateFileError> {
        let corrupt = change_index::last_corrupt(&self.db, self.file.dir())?;
        let Some((revision, time)) = corrupt else { return Ok(()) };
        let shard = self.owner.shard;
        tracing::error!("{shard} has lost its change log up to {revision}; its keys are intact");
        self.resident.change_log.discard_through(revision, time);
        execute(&self.db, "BEGIN IMMEDIATE", [])?;
        meta::put(&self.db, meta::CHANGE_LOG, &self.resident.change_log)?;
        change_index::expire(&self.db, &mut self.segments, revision)?;
        execute(&self.db, "COMMIT", [])
    }

    /// Deletes segments that neither this state nor a snapshot needs.
    pub fn reclaim_segments(&mut self, throttle: &IoThrottle) -> Result<(), StateFileError> {
        let dir = self.file.dir();
        let used = change_index::used_segments(&self.db, &self.spilled)?;
        let mut unused = segments::list(dir)?;
        unused.retain(|segment| !used.contains(segment) && !self.pins.contains(*segment));
        if !unused.is_empty() {
            // Sync first, so that a power failure cannot restore rows that refer to deleted
            // segments.
            sync(&self.file.path, throttle)?;
        }
        for segment in unused.into_iter().take(EXPIRED_CHANGE_SEGMENTS_MAX) {
            remove(&segments::path(dir, segment))?;
        }
        self.measure()
    }

    fn measure(&mut self) -> Result<(), StateFileError> {
        let dir = self.file.dir();
        let used = change_index::used_segments(&self.db, &[])?;
        let mut changes = 0;
        let mut expired = 0;
        for segment in segments::list(dir)? {
            let total = if used.contains(&segment) { &mut changes } else { &mut expired };
            *total += segments::path(dir, segment).metadata().map_or(0, |file| file.len());
        }
        let first_segment = used.min();
        self.bytes = StateBytes { changes, expired, first_segment, ..self.bytes };
        Ok(())
    }

    /// Returns the disk usage. It is only a metric, so errors are ignored.
    pub fn bytes(&self) -> StateBytes {
        StateBytes { pages: self.page_bytes().map_or(0, |(used, _)| used), ..self.bytes }
    }

    /// Writes the change sets after `horizon` to segments without modifying the database. Returns
    /// all blocks spilled since the last flush.
    pub fn spill(
        &mut self,
        changes: &ChangeBatches,
        horizon: Revision,
        throttle: &IoThrottle,
    ) -> Result<Arc<[Block]>, StoreError> {
        let Self { db, segments, spilled, .. } = self;
        change_index::spill(db, segments, spilled, changes, horizon, throttle)
            .and_then(|()| self.measure())
            .map_err(state_error("writing the change log", &self.file.path))?;
        Ok(self.spilled[..].into())
    }

    /// Writes `flush`, and checkpoints if a checkpoint is due.
    pub fn write(&mut self, flush: &Flush, throttle: &IoThrottle) -> Result<(), StoreError> {
        let write_back_errors = self.throttle_statements(throttle)?;
        let written = self.write_all(flush, throttle);
        // Remove the progress handler, so that it does not throttle later uses of this connection.
        // The call fails only for a connection that is borrowed from another library.
        let _: Result<(), _> = self.db.progress_handler(0, None::<fn() -> bool>);
        if written.is_err() {
            // If the rollback fails, closing the file rolls the transaction back instead.
            let _: Result<(), _> = execute(&self.db, "ROLLBACK", []);
        }
        write_back_errors.try_recv().map_or(Ok(()), Err)?;
        written.map_err(state_error("flush", &self.file.path))?;
        self.progress = flush.progress;
        self.checkpoint_if_due(throttle)
    }

    fn write_all(&mut self, flush: &Flush, throttle: &IoThrottle) -> Result<(), StateFileError> {
        let Flush {
            memtables, cache, fills_cache, changes, resident, progress, membership, ..
        } = flush;
        // This write restarts a WAL that has been copied.
        self.end_checkpoint()?;
        schema::set_cache_size(&self.db, flush.page_cache_bytes)?;
        execute(&self.db, "BEGIN IMMEDIATE", [])?;
        let all = KeyRange::stored();
        let mut writes = merge(memtables.newest_first(), &all, false);
        // Key order is random in memory. Short loops let the CPU cache misses overlap.
        let groups = std::iter::from_fn(|| {
            let size =
                flush.read_ahead.as_ref().map_or(FLUSH_GROUP_KEYS, |_| FLUSH_READ_AHEAD_KEYS);
            let group: Vec<_> = writes.by_ref().take(size).collect();
            if let Some(read_ahead) = &flush.read_ahead {
                read_ahead(group.iter().map(|(key, _)| (*key).clone()).collect());
            }
            group.iter().for_each(|(_, record)| prefetch_value(record));
            // Keys that one commit has created are from a bulk load, which must not evict others.
            let created = |at: usize| group.get(at)?.1.as_ref().filter(|it| it.version.get() == 1);
            let ends = created(0).zip(created(size - 1));
            let may_add =
                *fills_cache && ends.is_none_or(|(a, b)| a.mod_revision != b.mod_revision);
            group.iter().for_each(|(key, record)| cache.update(key, record, may_add));
            (!group.is_empty()).then_some(group)
        });
        records::write(&self.db, groups.flatten(), throttle)?;
        records::write_tombstones(&self.db, memtables)?;
        for memtable in memtables.oldest_first() {
            for (hash, bytes) in &memtable.components {
                records::write_component(&self.db, hash, bytes.as_ref())?;
            }
            for (name, alias) in &memtable.aliases {
                let row = alias.as_deref().map(encode);
                records::write_row(&self.db, "alias", "name", name.as_str(), row)?;
            }
        }
        self.resident_store.store(&self.db, resident)?;
        let horizon = self.resident_store.change_horizon;
        let Self { db, segments, spilled, .. } = self;
        if is_injected(Bug::UnindexedSpill) {
            spilled.clear();
        }
        change_index::store(db, spilled)?;
        change_index::expire(db, segments, horizon)?;
        change_index::spill(db, segments, spilled, changes, horizon, throttle)?;
        change_index::store(db, spilled)?;
        meta::put(&self.db, PROGRESS, progress)?;
        meta::put(&self.db, MEMBERSHIP, membership)?;
        execute(&self.db, "COMMIT", [])?;
        self.reclaim_segments(throttle)
    }

    /// Installs a progress handler that throttles a flush and writes the WAL back as it grows. A
    /// write-back error interrupts the flush and is sent to the receiver, because Linux does not
    /// report it to handles that are opened later.
    fn throttle_statements(
        &mut self,
        throttle: &IoThrottle,
    ) -> Result<Receiver<StoreError>, StoreError> {
        let path = with_suffix(&self.file.path, "-wal");
        let throttle = throttle.clone();
        let (mut wal, (sender, errors)) = (GrowingFile::open(&path).ok(), channel());
        let handler = move || {
            throttle.acquire(FLUSH_CHARGE_BYTES);
            let written = wal.as_mut().map_or(Ok(0), |wal| wal.write_back(&throttle));
            let written = written.context(FileSnafu { what: "syncing", path: &path });
            written.map_err(|error| drop(sender.send(error))).is_err()
        };
        let steps = (FLUSH_CHARGE_BYTES / PROGRESS_COST_BYTES) as i32;
        self.db
            .progress_handler(steps * PROGRESS_INSTRUCTIONS, Some(handler))
            .map_err(state_error("flush", &self.file.path))?;
        Ok(errors)
    }

    fn checkpoint_if_due(&mut self, throttle: &IoThrottle) -> Result<(), StoreError> {
        let growth = self.wal_bytes().saturating_sub(self.checkpointed_bytes);
        if growth < throttle.space().wal_growth_max() || !self.can_checkpoint() {
            return self.write_back_wal(throttle);
        }
        self.prepare_checkpoint(throttle)?;
        self.checkpoint().map_err(state_error("checkpointing", &self.file.path))
    }

    /// Returns false if a checkpoint would grow the database beyond the free disk space.
    pub fn can_checkpoint(&self) -> bool {
        let pages = self.page_bytes().map_or(0, |(used, free)| used + free);
        let growth = pages.saturating_sub(self.file.path.metadata().map_or(0, |it| it.len()));
        growth == 0 || DiskSpace::of(self.file.dir()).is_none_or(|it| it.fits_briefly(growth))
    }

    /// Writes back a large WAL incrementally, before the OS does so in one burst.
    fn write_back_wal(&self, throttle: &IoThrottle) -> Result<(), StoreError> {
        if self.wal_bytes() <= UNSYNCED_BYTES_MAX {
            return Ok(());
        }
        let path = with_suffix(&self.file.path, "-wal");
        File::open(&path)
            .and_then(|wal| write_back(&wal, 0, throttle))
            .context(FileSnafu { what: "syncing", path })
    }

    /// Performs a large checkpoint's writes incrementally, leaving little for [`Self::checkpoint`]
    /// to sync. Follows SQLite's ordering: the WAL is synced before the database changes, and the
    /// database is synced before the WAL is reset.
    pub fn prepare_checkpoint(&mut self, throttle: &IoThrottle) -> Result<(), StoreError> {
        if cfg!(madsim) || self.wal_bytes() <= UNSYNCED_BYTES_MAX {
            return Ok(());
        }
        let what = "checkpointing";
        self.begin_checkpoint(throttle).map_err(state_error(what, &self.file.path))?;
        let path = &self.file.path;
        let file = match &mut self.handle {
            Some(file) => file,
            none => none.insert(File::open(path).context(FileSnafu { what, path })?),
        };
        let copied = schema::copy_wal_unsynced(path);
        let synced = write_back(file, 0, throttle).and_then(|()| file.sync_data());
        synced.context(FileSnafu { what: "syncing", path })?;
        copied.map_err(state_error(what, path))
    }

    /// Durably copies the entire WAL into the database and truncates the WAL, unless readers block
    /// the checkpoint for too long.
    pub fn checkpoint(&mut self) -> Result<(), StateFileError> {
        self.begin_checkpoint(&IoThrottle::unlimited())?;
        self.wal_checkpoint("FULL")?;
        self.end_checkpoint()?;
        if !self.is_checkpointing {
            self.wal_checkpoint("TRUNCATE")?;
        }
        if self.wal_bytes() == 0 {
            checkpoint_marker::remove(&self.file.path)?;
        }
        #[cfg(madsim)]
        crate::files::sim_files::database_synced(&self.file.path)
            .expect("cannot copy the simulated files");
        // Readers may have prevented the checkpoint from truncating the WAL.
        self.checkpointed_bytes = self.wal_bytes();
        Ok(())
    }

    fn wal_checkpoint(&self, mode: &str) -> rusqlite::Result<()> {
        self.db.busy_timeout(CHECKPOINT_WAIT)?;
        let done = self.db.query_row(&format!("PRAGMA wal_checkpoint({mode})"), [], |_| Ok(()));
        self.db.busy_timeout(STATE_LOCK_WAIT).and(done)
    }

    fn begin_checkpoint(&mut self, throttle: &IoThrottle) -> Result<(), StateFileError> {
        let (frames, copied) = checkpoint_marker::frames(&self.db)?;
        if copied < frames {
            sync(&self.file.path, throttle)?;
            checkpoint_marker::write(&self.file.path, self.progress.applied, false)?;
            self.is_checkpointing = true;
        }
        Ok(())
    }

    /// Updates the marker if the whole WAL has been copied.
    fn end_checkpoint(&mut self) -> Result<(), StateFileError> {
        if self.is_checkpointing
            && let (frames, copied) = checkpoint_marker::frames(&self.db)?
            && copied == frames
        {
            checkpoint_marker::write(&self.file.path, self.progress.applied, true)?;
            self.is_checkpointing = false;
        }
        Ok(())
    }

    /// Returns a handle that interrupts a checkpoint or copy.
    pub fn interrupt_handle(&self) -> InterruptHandle {
        self.db.get_interrupt_handle()
    }

    /// Returns the sizes of the used and the free pages, in bytes.
    pub fn page_bytes(&self) -> Result<(u64, u64), rusqlite::Error> {
        let number =
            |name| self.db.pragma_query_value(None, name, |row| row.get(0).map(i64::cast_unsigned));
        let bytes = number("page_size")?;
        let free = number("freelist_count")?;
        Ok(((number("page_count")? - free) * bytes, free * bytes))
    }

    /// Checkpoints and closes the database. Dropping it instead leaves the WAL in place.
    pub fn close(mut self) -> Result<(), StateFileError> {
        self.checkpoint()?;
        // SQLite deletes the empty WAL as part of its own checkpoint.
        self.db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, self.wal_bytes() > 0)?;
        schema::close(self.db)?;
        #[cfg(madsim)]
        crate::files::sim_files::database_synced(&self.file.path)
            .expect("the simulation's files can be copied");
        Ok(())
    }

    /// Returns the length of the write-ahead log.
    pub fn wal_bytes(&self) -> u64 {
        std::fs::metadata(with_suffix(&self.file.path, "-wal")).map_or(0, |wal| wal.len())
    }
}

/// Makes all writes to the state file at `path` durable. A flush may run concurrently.
pub fn sync(path: &Path, throttle: &IoThrottle) -> Result<(), StoreError> {
    let wal = with_suffix(path, "-wal");
    if let Ok(file) = File::open(&wal) {
        write_back(&file, 0, throttle).context(FileSnafu { what: "syncing", path: &wal })?;
    }
    sync_if_present(&wal)?;
    sync_directory(&wal)
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::{LeaseId, Revision, Version};
    use aspen_core::key::Value;
    use aspen_core::view::{Record, View};

    use super::*;
    use crate::error::chain;
    use crate::memtable::Memtable;
    use crate::state::view::SqliteView;

    fn record(bytes: usize) -> Record {
        Record {
            value: Value::new(vec![1; bytes]).unwrap(),
            version: Version::new(1),
            create_revision: Revision::new(1),
            mod_revision: Revision::new(1),
            lease: LeaseId::NONE,
        }
    }

    fn flush(records: &[(&str, Option<Record>)]) -> Flush {
        let mut memtable = Memtable::default();
        for (key, record) in records {
            memtable.insert(Key::try_from(*key).unwrap(), record.clone());
        }
        let mut memtables = Memtables::default();
        memtables.push(memtable, 0);
        let progress = Progress::default();
        let membership = StoredMembership::default();
        let (cache, fills_cache, changes, resident) = Default::default();
        Flush {
            memtables,
            cache,
            fills_cache,
            page_cache_bytes: 1 << 20,
            read_ahead: None,
            changes,
            resident,
            progress,
            membership,
        }
    }

    fn get(state: &SqliteState, key: &str) -> Option<Record> {
        SqliteView(&state.db).get(&Key::try_from(key).unwrap()).unwrap()
    }

    /// A reader with an old view blocks the checkpoint, so the rest of the WAL must be kept.
    #[test]
    fn storage_state_survives_an_incremental_checkpoint() {
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::new(dir.path(), 1);
        let path = file.path.clone();
        schema::create(&path, &schema::tests::OWNER, Default::default()).unwrap();
        let mut state = SqliteState::open(&file, false).unwrap();
        let large = ["a", "b", "c", "d", "e"].map(|key| (key, Some(record(1 << 20))));
        state.write(&flush(&large), &IoThrottle::new()).unwrap();
        let reader = schema::open_read_only(&path).unwrap();
        reader.execute_batch("BEGIN; SELECT count(*) FROM kv").unwrap();
        state.write(&flush(&[("later", Some(record(10)))]), &IoThrottle::new()).unwrap();
        state.prepare_checkpoint(&IoThrottle::new()).unwrap();
        assert!(std::fs::metadata(&path).unwrap().len() >= 5 << 20);
        assert_eq!(SqliteView(&reader).get(&Key::try_from("later").unwrap()).unwrap(), None);
        drop(reader);
        state.checkpoint().unwrap();
        assert_eq!(state.wal_bytes(), 0);
        state.close().unwrap();
        let state = SqliteState::open(&file, true).unwrap();
        assert_eq!(
            (get(&state, "e"), get(&state, "later")),
            (Some(record(1 << 20)), Some(record(10)))
        );
    }

    /// The second connection stands for a reader that has found the WAL index in mid-update.
    #[test]
    fn storage_flush_waits_for_the_write_lock() {
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::new(dir.path(), 1);
        schema::create(&file.path, &schema::tests::OWNER, Default::default()).unwrap();
        let mut state = SqliteState::open(&file, false).unwrap();
        for key in ["before a checkpoint", "after a checkpoint"] {
            let other = schema::open(&file.path).unwrap();
            other.execute_batch("BEGIN IMMEDIATE").unwrap();
            let holder = std::thread::spawn(move || {
                std::thread::sleep(3 * CHECKPOINT_WAIT);
                drop(other);
            });
            state.write(&flush(&[(key, Some(record(10)))]), &IoThrottle::new()).unwrap();
            holder.join().unwrap();
            assert_eq!(get(&state, key), Some(record(10)));
            state.checkpoint().unwrap();
        }
    }

    #[test]
    fn storage_state_on_a_full_disk_keeps_the_last_complete_flush() {
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::new(dir.path(), 1);
        let path = file.path.clone();
        schema::create(&path, &schema::tests::OWNER, Default::default()).unwrap();
        let mut state = SqliteState::open(&file, false).unwrap();
        state.write(&flush(&[("first", Some(record(10)))]), &IoThrottle::new()).unwrap();
        state.db.pragma_update(None, "max_page_count", 20).unwrap();
        let large = flush(&[("a", Some(record(10))), ("first", Some(record(500_000)))]);
        let error = chain(&state.write(&large, &IoThrottle::new()).unwrap_err());
        assert!(error.contains("database or disk is full"), "{error}");
        assert!(error.contains("state-1.db: flush failed"), "{error}");
        state.close().unwrap();
        let mut state = SqliteState::open(&file, true).unwrap();
        assert_eq!((get(&state, "first"), get(&state, "a")), (Some(record(10)), None));
        state.write(&large, &IoThrottle::new()).unwrap();
        assert_eq!(get(&state, "first"), Some(record(500_000)));
        state.write(&flush(&[("first", None), ("never", None)]), &IoThrottle::new()).unwrap();
        assert_eq!(get(&state, "first"), None);
    }
}
