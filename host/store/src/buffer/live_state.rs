//! A shard's current state: its file, memtables and header.
//!
//! ```text
//! entries   1 ........ 400 | 401 ........ 700 | 701 ..... 900
//!           in the file      immutable: a      active: new
//!                            flush runs        batches go here
//! ```
//!
//! A single lock guarantees that all parts reflect the same batch. The file contains at least the
//! entries up to `flushed`, and the memtables cover everything from there to the applied entry in
//! `status`. The file may be further ahead just after a flush commits, which is harmless because
//! the immutable memtables hold the same writes. Memtables do not change while in use, so readers
//! hold no lock. After a crash, Raft reapplies the unflushed entries.

use std::sync::Arc;

use aspen_core::digest::Digest;
use aspen_core::ids::Timestamp;
use aspen_core::state::{ChangeLogStatus, Header, Resident};
use aspen_core::two_phase::Locks;

use super::digests::DigestRing;
use super::read_latency::ReadLatency;
use crate::memory::MemoryBudget;
use crate::memtable::{ChangeBatches, ChangeTail, Memtable, Memtables, RecordCache};
use crate::state::{Block, Progress, SqliteState, StateBytes, StateFile};
use crate::types::LogId;

/// A state, as of the last applied batch.
pub struct LiveState {
    pub file: StateFile,
    pub status: Status,
    /// A snapshot of the locks.
    pub locks: Arc<Locks>,
    /// Disk usage, as of the last flush or spill.
    pub bytes: StateBytes,
    /// The digests after the latest entries.
    pub digests: DigestRing,
    /// The change sets that are still in memory.
    pub changes: ChangeTail,
    /// The blocks between the change log's index and `changes`.
    pub spilled: Arc<[Block]>,
    pub cache: RecordCache,
    pub memory: MemoryBudget,
    pub latency: Arc<ReadLatency>,
    /// The memory of the active memtables and change sets.
    pub active_bytes: usize,
    /// The part of `active_bytes` that a flush will not write, because it has expired.
    pub expired_bytes: usize,
    /// The memory of those that are being flushed.
    pub immutable_bytes: usize,
    flushes: u64,
    memtables: Memtables,
    /// The number of memtables being flushed. These are always the oldest ones.
    immutable: usize,
    flushed: Option<LogId>,
}

/// The status of a replica's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The header as of the last applied batch.
    pub header: Header,
    /// The last applied entry.
    pub applied: Option<LogId>,
    /// The last entry in the current snapshot.
    pub snapshot: Option<LogId>,
    /// Entry time of the next lease expiry or other work for a tick.
    pub next_due: Option<Timestamp>,
    /// The range of changes that the change log retains.
    pub change_log: ChangeLogStatus,
    /// The estimated memory of the [`Resident`] state, in bytes.
    pub resident_bytes: u64,
    /// The reason that the replica stopped applying entries, or `None` if it has not failed.
    pub failed: Option<String>,
}

impl LiveState {
    /// Creates the live state for a newly opened state file.
    pub fn new(state: &SqliteState, snapshot: Option<LogId>, memory: &MemoryBudget) -> Self {
        let (Progress { header, applied }, next_due) = (state.progress, state.resident.next_due());
        let change_log = state.resident.change_log.status();
        let resident_bytes = state.resident.memory_bytes() as u64;
        let status = Status {
            header,
            applied,
            snapshot,
            next_due,
            change_log,
            resident_bytes,
            failed: None,
        };
        let start = |applied: LogId| DigestRing::starting(applied.index, header.digest);
        let digests = applied.map(start).unwrap_or_default();
        let changes = ChangeTail::new(header.clock);
        let memtables = Memtables::default();
        let immutable = 0;
        let file = state.file.clone();
        let bytes = state.bytes();
        let flushed = applied;
        let cache = memory.records().for_new_state();
        let spilled = Arc::default();
        Self {
            file,
            status,
            locks: state.resident.locks.snapshot().into(),
            bytes,
            digests,
            changes,
            spilled,
            cache,
            memory: memory.clone(),
            latency: Arc::default(),
            active_bytes: 0,
            expired_bytes: 0,
            immutable_bytes: 0,
            flushes: 0,
            memtables,
            immutable,
            flushed,
        }
    }

    /// Returns the last entry known to be flushed.
    pub fn flushed(&self) -> Option<LogId> {
        self.flushed
    }

    /// Returns a value that changes before the file's record of a key that is now in no memtable.
    pub fn generation(&self) -> (u64, u64) {
        (self.cache.state(), self.flushes)
    }

    /// Returns the memtables, for reading.
    pub fn memtables(&self) -> Memtables {
        self.memtables.clone()
    }

    /// Adds the writes of a batch of entries, their change sets, and the digest after each entry.
    /// Returns the size of the buffered records that the writes replaced.
    pub fn commit(
        &mut self,
        batch: Memtable,
        changes: ChangeBatches,
        digests: impl Iterator<Item = (u64, Digest)>,
        progress: Progress,
        resident: &Resident,
    ) -> usize {
        let before = &self.status;
        assert!(progress.applied >= before.applied, "the applied entry moved backward");
        assert!(progress.header.revision >= before.header.revision, "the revision decreased");
        self.changes.extend(changes);
        let digest_limit = self.memory.digest_limit();
        digests.for_each(|(index, digest)| self.digests.push(index, digest, digest_limit));
        self.status.header = progress.header;
        self.status.applied = progress.applied;
        if !resident.locks.is_as_in(&self.locks) {
            self.locks = resident.locks.snapshot().into();
        }
        self.status.next_due = resident.next_due();
        self.status.change_log = resident.change_log.status();
        self.status.resident_bytes = resident.memory_bytes() as u64;
        self.memtables.push(batch, self.immutable)
    }

    /// Freezes all memtables and returns them with their change sets for flushing.
    pub fn begin_flush(&mut self) -> (Memtables, Arc<ChangeBatches>) {
        assert_eq!(self.immutable, 0, "a flush is already in progress");
        self.immutable = self.memtables.count();
        self.immutable_bytes = std::mem::take(&mut self.active_bytes);
        self.expired_bytes = 0;
        self.flushes += 1;
        (self.memtables.clone(), self.changes.begin_flush(self.status.header.clock))
    }

    /// Directs readers to the disk for the change sets that were just written.
    pub fn end_spill(&mut self, spilled: Arc<[Block]>) {
        self.changes.end_flush();
        self.spilled = spilled;
    }

    /// Drops the immutable memtables once they are flushed up to `reached`.
    pub fn end_flush(&mut self, reached: Option<LogId>) {
        assert!(
            (self.flushed..=self.status.applied).contains(&reached),
            "a flush to {reached:?} follows one to {:?}, with {:?} applied",
            self.flushed,
            self.status.applied
        );
        self.memtables.drop_oldest(self.immutable);
        self.end_spill(Arc::default());
        self.immutable = 0;
        self.immutable_bytes = 0;
        self.flushed = reached;
    }
}
