//! The state that `apply` modifies. Writes go to memory; reads check memory, then the file.
//!
//! Guarantees that a batch becomes visible atomically and that this module never writes to disk.
//! Durability comes from the Raft log: entries that were not flushed ([`BufferedState::flush`]) are
//! reapplied after a crash.
//!
//! After an error, both the partial batch and the state must be discarded. The in-memory header and
//! sessions are then ahead of the published state and must not be used or flushed.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::change::{Change, ChangeSet};
use aspen_core::digest::Digest;
use aspen_core::ids::{ComponentHash, Name, Revision};
use aspen_core::key::{Key, KeyRange};
use aspen_core::state::{Header, Resident, State};
use aspen_core::sync::Mutex;
use aspen_core::view::{Alias, AliasTarget, Components, HostError, Record, View};
use bytes::Bytes;
use rusqlite::Connection;

use super::file_source::FileSource;
use super::live_state::LiveState;
use super::overlay::{OverlayView, find};
use super::stored_records::{Access, StoredRecords};
use crate::error::{StoreError, state_error};
use crate::limits::{
    CHANGE_ROW_BYTES, MEMTABLE_BYTES_MAX, RECORD_OVERHEAD_BYTES, UNFLUSHED_MEMTABLES_MAX,
};
use crate::memory::MemoryBudget;
use crate::memtable::{ChangeBatch, ChangeBatches, Memtable, Memtables, write_bytes};
use crate::state::{self, Flush, Progress, SqliteState};
use crate::types::{LogId, StoredMembership};

/// The function time after which a shard is flushed however little it has written, because recovery
/// runs all unflushed calls again.
const UNFLUSHED_CALL_TIME: Duration = Duration::from_secs(1);

/// The further function time that each unflushed MiB allows. This is several times as long as
/// flushing it takes, so these flushes cost little throughput.
const UNFLUSHED_CALL_TIME_PER_MIB: Duration = Duration::from_millis(500);

/// The least function time between two such flushes, as a multiple of the last flush's duration. On
/// a slow or throttled CPU, both take longer than the constants above assume.
const UNFLUSHED_CALL_TIME_PER_FLUSH: u32 = 16;

/// The most function time that [`UNFLUSHED_CALL_TIME_PER_FLUSH`] allows.
const UNFLUSHED_CALL_TIME_MAX: Duration = Duration::from_secs(10);

/// The state of one shard, open for apply.
pub struct BufferedState {
    live: Arc<Mutex<LiveState>>,
    /// The read connection. Holds a transaction open during any batch that uses it.
    db: Connection,
    is_reading: Cell<bool>,
    /// The size of that connection's page cache, or 0 if it has not been set.
    page_cache_bytes: Cell<u64>,
    pub memory: MemoryBudget,
    pub stored: StoredRecords,
    /// Records of the file, for keys that were in no memtable. Valid until a flush begins.
    pub prefetched: Memtable,
    /// The records of the keys that the current call writes, as they were before the batch, in key
    /// order. Empty unless another thread has read them.
    replaced: Vec<(Key, Option<Record>)>,
    /// The size of the state file's used pages.
    pub file_bytes: u64,
    batch: Memtable,
    /// The batch's change sets that have already been grouped into full blocks. The remaining
    /// change sets are in `open_changes`.
    changes: ChangeBatches,
    open_changes: ChangeBatch,
    /// The digest after each entry of the batch.
    digests: Vec<(u64, Digest)>,
    /// The memtables that hold the writes of earlier batches.
    below: Memtables,
    /// The previous change set's buffer, kept for reuse.
    change_buffer: Vec<Change>,
    progress: Progress,
    membership: StoredMembership,
    resident: Resident,
    bytes: UnflushedBytes,
    /// The time that functions have run since the last flush began.
    call_time: Duration,
    /// The duration of the last flush.
    pub flush_time: Duration,
}

/// The amount of data written since the last flush began.
#[derive(Default)]
struct UnflushedBytes {
    writes: usize,
    /// The part of `writes` that later writes have replaced in memory.
    replaced: usize,
    changes: usize,
    /// The part of `changes` that has been handed to a spill.
    spilled: usize,
}

impl BufferedState {
    /// Opens the state that `file` holds.
    pub fn new(file: &mut SqliteState, live: Arc<Mutex<LiveState>>) -> Result<Self, StoreError> {
        let cache = live.lock().cache.clone();
        let memory = live.lock().memory.clone();
        let latency = live.lock().latency.clone();
        let path = &file.file.path;
        Ok(Self {
            live,
            db: state::open_read_only(path).map_err(state_error("opening", path))?,
            is_reading: Cell::default(),
            page_cache_bytes: Cell::default(),
            memory,
            stored: StoredRecords::new(cache, latency),
            prefetched: Memtable::default(),
            replaced: vec![],
            file_bytes: file.bytes().pages,
            batch: Memtable::default(),
            changes: vec![],
            open_changes: ChangeBatch::default(),
            digests: vec![],
            below: Memtables::default(),
            change_buffer: vec![],
            progress: file.progress,
            membership: file.membership.clone(),
            resident: std::mem::take(&mut file.resident),
            bytes: UnflushedBytes::default(),
            call_time: Duration::ZERO,
            flush_time: Duration::ZERO,
        })
    }

    /// Switches reads to the state's new file at `path`. Must be called between batches.
    pub fn read_from(&mut self, path: &Path) -> Result<(), StoreError> {
        assert!(!self.is_reading.get(), "a batch is still reading the file");
        self.db = state::open_read_only(path).map_err(state_error("opening", path))?;
        self.page_cache_bytes.set(0);
        Ok(())
    }

    /// Returns the last applied entry.
    pub fn applied(&self) -> Option<LogId> {
        self.progress.applied
    }

    /// Returns the Raft membership as of the last applied entry.
    pub fn membership(&self) -> &StoredMembership {
        &self.membership
    }

    /// Returns how full the memtable is, on a scale where [`MEMTABLE_BYTES_MAX`] is full. Three
    /// limits apply: the replica's share of the memory, the size that amortizes a flush of this
    /// state, and the amount that a restart may have to reapply.
    pub fn unwritten_bytes(&self) -> usize {
        let UnflushedBytes { writes, replaced, changes, .. } = self.bytes;
        let share = self.memory.memtable_limit();
        let scale = (self.file_bytes.min(share) as usize / MEMTABLE_BYTES_MAX).max(1);
        let amortized = (writes - replaced).max(self.unspilled_bytes()) / scale;
        let reapplied = writes.max(changes) / UNFLUSHED_MEMTABLES_MAX.max(scale);
        amortized.max(reapplied).max(self.held_bytes() * MEMTABLE_BYTES_MAX / share as usize)
    }

    /// Returns the memory of the writes and change sets that no flush or spill has taken.
    pub fn held_bytes(&self) -> usize {
        let writes = self.bytes.writes - self.bytes.replaced;
        writes + self.resident.pending_bytes() + self.unspilled_bytes()
    }

    /// Records the duration of a call, which recovery would have to run again.
    pub fn count_call_time(&mut self, took: Duration) {
        self.call_time += took;
    }

    /// Returns true if running the unflushed calls again would take far longer than a flush.
    pub fn is_slow_to_reapply(&self) -> bool {
        let mib = ((self.bytes.writes - self.bytes.replaced) >> 20) as u32;
        let measured = UNFLUSHED_CALL_TIME_MAX.min(self.flush_time * UNFLUSHED_CALL_TIME_PER_FLUSH);
        self.call_time >= measured.max(UNFLUSHED_CALL_TIME + UNFLUSHED_CALL_TIME_PER_MIB * mib)
    }

    /// Returns the size of the change sets that have not been handed to a spill or flush.
    pub fn unspilled_bytes(&self) -> usize {
        self.bytes.changes - self.bytes.spilled
    }

    /// Returns the change sets to spill. Must be called between batches.
    pub fn spill(&mut self) -> Arc<ChangeBatches> {
        self.bytes.spilled = self.bytes.changes;
        self.live.lock().changes.begin_flush(self.progress.header.clock)
    }

    /// Loads the buffered records of `keys` into the CPU cache.
    pub fn prefetch_records(&mut self, keys: &[&[u8]]) {
        self.below.newest_first().take(2).for_each(|memtable| memtable.prefetch(keys));
    }

    /// Starts a batch.
    pub fn begin(&mut self) {
        self.stored.clear();
        self.below = self.live.lock().memtables();
    }

    /// Returns what the batch has written so far.
    pub fn batch(&self) -> &Memtable {
        &self.batch
    }

    /// Saves the reads of keys that are about to be written. `records` are as they were before the
    /// batch, in key order.
    pub fn expect_writes(&mut self, records: Vec<(Key, Option<Record>)>) {
        self.replaced = records;
    }

    /// Reserves memory in the batch for the given number of writes.
    pub fn reserve(&mut self, writes: usize) {
        self.batch.reserve(writes);
    }

    /// Accounts for the memory of an outcome that a session may retain.
    pub fn count_outcome(&mut self, bytes: usize) {
        self.bytes.writes += bytes;
    }

    /// Records that `log_id` is applied, along with any membership change.
    pub fn advance(&mut self, log_id: LogId, membership: Option<StoredMembership>) {
        self.progress.applied = Some(log_id);
        self.digests.push((log_id.index, self.progress.header.digest));
        if let Some(membership) = membership {
            self.membership = membership;
        }
    }

    /// Commits a batch, making its changes visible.
    pub fn commit(&mut self) -> Result<(), HostError> {
        self.stored.clear();
        self.replaced = vec![];
        if self.is_reading.take() {
            let end = self.db.prepare_cached("COMMIT").and_then(|mut end| end.execute([]));
            end.map_err(|error| HostError::new("committing a batch", error))?;
        }
        // Drop this reference to the newest memtable, so that the batch can be merged into the
        // memtable without copying it.
        self.below = Memtables::default();
        self.close_changes();
        let batch = std::mem::take(&mut self.batch);
        let changes = std::mem::take(&mut self.changes);
        let digests = self.digests.drain(..);
        let mut live = self.live.lock();
        self.bytes.replaced += live.commit(batch, changes, digests, self.progress, &self.resident);
        live.active_bytes = self.held_bytes();
        let retained = live.status.change_log.bytes_max() as usize;
        live.expired_bytes = self.unspilled_bytes().saturating_sub(retained);
        Ok(())
    }

    /// Returns all unflushed data. Must be called between batches.
    pub fn flush(&mut self) -> Flush {
        assert!(self.batch.is_empty(), "cannot flush in the middle of a batch");
        let UnflushedBytes { writes, replaced, .. } = std::mem::take(&mut self.bytes);
        self.call_time = Duration::ZERO;
        self.prefetched = Memtable::default();
        let (memtables, changes) = self.live.lock().begin_flush();
        Flush {
            memtables,
            cache: self.stored.cache.clone(),
            fills_cache: self.stored.cache.admits(writes - replaced),
            page_cache_bytes: self.memory.page_cache_limit(),
            read_ahead: None,
            changes,
            resident: self.resident.take_changes(),
            progress: self.progress,
            membership: self.membership.clone(),
        }
    }

    fn read(&self, key: &Key, access: Access) -> Result<Option<Record>, HostError> {
        if let Some(record) = self.batch.get(key) {
            return Ok(record.clone());
        }
        if let Ok(at) = self.replaced.binary_search_by(|(replaced, _)| replaced.cmp(key)) {
            return Ok(self.replaced[at].1.clone());
        }
        match find(self.below.newest_first(), key) {
            Some(record) => Ok(record.clone()),
            None => self.stored.get(key, access, Some(&self.prefetched), self),
        }
    }

    fn write(&mut self, key: &Key, record: Option<Record>) {
        self.bytes.writes += write_bytes(key, &record);
        self.bytes.replaced += self.batch.insert(key.clone(), record);
    }

    fn close_changes(&mut self) {
        if let Some(batch) = self.open_changes.take() {
            self.bytes.changes += batch.encoded().len() + RECORD_OVERHEAD_BYTES;
            self.changes.push(Arc::new(batch));
        }
    }

    fn overlay(&self) -> OverlayView<'_> {
        OverlayView {
            batch: Some(&self.batch),
            memtables: &self.below,
            cache: None,
            db: Some(self),
            file_applied: None,
            owned: self.progress.header.ownership(),
        }
    }
}

impl FileSource for BufferedState {
    /// Returns the read connection. Its transaction starts after the batch begins, so it sees all
    /// writes that have been flushed out of the memtables.
    fn connection(&self) -> Result<&Connection, HostError> {
        if !self.is_reading.get() {
            let limit = self.memory.page_cache_limit();
            if self.page_cache_bytes.replace(limit) != limit {
                let set = state::set_cache_size(&self.db, limit);
                set.map_err(|error| HostError::new("sizing the page cache", error))?;
            }
            let begin = self.db.prepare_cached("BEGIN").and_then(|mut begin| begin.execute([]));
            begin.map_err(|error| HostError::new("starting a read transaction", error))?;
            self.is_reading.set(true);
        }
        Ok(&self.db)
    }
}

impl View for BufferedState {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        self.read(key, Access::Read)
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        self.overlay().scan(range, reverse, visit)
    }

    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        self.overlay().scan_keys(range, reverse, visit)
    }

    fn scan_stored(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        self.overlay().scan_stored(range, reverse, visit)
    }

    fn scan_tombstones(
        &self,
        visit: &mut dyn FnMut(&[u8], Revision) -> bool,
    ) -> Result<(), HostError> {
        self.overlay().scan_tombstones(visit)
    }

    fn components(&self) -> &dyn Components {
        self
    }
}

impl Components for BufferedState {
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError> {
        self.overlay().component(hash)
    }

    fn component_size(&self, hash: &ComponentHash) -> Result<Option<usize>, HostError> {
        self.overlay().component_size(hash)
    }

    fn alias(&self, name: &Name) -> Result<Option<Arc<Alias>>, HostError> {
        self.overlay().alias(name)
    }

    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError> {
        self.overlay().aliases()
    }
}

impl State for BufferedState {
    fn get_for_write(&self, key: &Key) -> Result<Option<Record>, HostError> {
        self.read(key, Access::Write)
    }

    fn set(&mut self, key: &Key, record: Record) {
        self.write(key, Some(record));
    }

    fn remove(&mut self, key: &Key) {
        self.write(key, None);
    }

    fn add_tombstone(&mut self, key: &Key, revision: Revision) {
        self.bytes.writes += key.as_bytes().len() + size_of::<(Key, Revision)>();
        self.batch.tombstones.push((key.clone(), revision));
    }

    fn set_component(&mut self, hash: &ComponentHash, bytes: &Bytes) {
        self.bytes.writes += bytes.len() + RECORD_OVERHEAD_BYTES;
        self.batch.components.insert(*hash, Some(bytes.clone()));
    }

    fn remove_component(&mut self, hash: &ComponentHash) {
        self.bytes.writes += RECORD_OVERHEAD_BYTES;
        self.batch.components.insert(*hash, None);
    }

    fn set_alias(&mut self, name: &Name, alias: Arc<Alias>) {
        let history = alias.history.len() * size_of::<AliasTarget>();
        self.bytes.writes += name.as_str().len() + history + RECORD_OVERHEAD_BYTES;
        self.batch.aliases.insert(name.clone(), Some(alias));
    }

    fn remove_alias(&mut self, name: &Name) {
        self.bytes.writes += name.as_str().len() + RECORD_OVERHEAD_BYTES;
        self.batch.aliases.insert(name.clone(), None);
    }

    fn log_changes(&mut self, set: ChangeSet) {
        self.open_changes.push(&set);
        self.change_buffer = set.changes;
        self.change_buffer.clear();
        self.change_buffer.shrink_to(16);
        if self.open_changes.encoded().len() >= CHANGE_ROW_BYTES {
            self.close_changes();
        }
    }

    fn change_buffer(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.change_buffer)
    }

    fn header(&self) -> Header {
        self.progress.header
    }

    fn set_header(&mut self, header: Header) {
        self.progress.header = header;
    }

    fn resident(&self) -> &Resident {
        &self.resident
    }

    fn resident_mut(&mut self) -> &mut Resident {
        &mut self.resident
    }
}
