//! A structure that holds the parts of a replica's state shared by the apply worker, readers and
//! snapshot builders.
//!
//! Guarantees that the first failure is recorded. A failed replica stops applying entries and
//! serving reads.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aspen_core::function::Histogram;
use aspen_core::sync::Mutex;
use aspen_core::view::HostError;
use rusqlite::Connection;
use tokio::sync::Notify;

use super::call_recorder::CallRecorder;
use super::read_transaction::ReadTransaction;
use super::verifications::Verifications;
use crate::buffer::{LiveState, ReadLatency};
use crate::error::chain;
use crate::files;
use crate::memory::MemoryBudget;
use crate::recovery::mark_suspect;
use crate::snapshot::{Confirmation, SnapshotDue, Snapshots};
use crate::space::SpaceClaim;
use crate::state::{Owner, StateBytes, StateFile, is_corruption};
use crate::throttle::IoThrottle;

/// The shared parts of one replica's state.
pub struct Shared {
    pub dir: PathBuf,
    pub owner: Owner,
    pub snapshots: Snapshots,
    pub snapshot_due: SnapshotDue,
    pub throttle: IoThrottle,
    pub confirmation: Confirmation,
    pub live: Arc<Mutex<LiveState>>,
    /// A lock that is held while a snapshot is copied from the state's file, and while the state is
    /// moved to another file.
    pub copying: Arc<tokio::sync::Mutex<()>>,
    /// Identifies this replica's idle connections in `memory`.
    id: u64,
    pub memory: MemoryBudget,
    pub latency: Arc<ReadLatency>,
    /// True if corruption has stopped the replica.
    pub is_corrupt: AtomicBool,
    /// Set when the replica is being closed, to interrupt a snapshot.
    pub is_closing: Arc<AtomicBool>,
    pub calls: CallRecorder,
    /// The number of entries applied since startup, excluding the first of the entries batched in
    /// each Raft entry. Adding this number to the applied index gives a counter that includes
    /// batched entries.
    pub batched: AtomicU64,
    /// The time spent applying entries, in microseconds.
    pub apply_micros: AtomicU64,
    /// The calls that ran ahead of their turn, and whose results were used.
    pub parallel_calls: AtomicU64,
    /// The calls that ran ahead of their turn, and had to run again.
    pub repeated_calls: AtomicU64,
    /// Flush durations, in microseconds.
    pub flush_times: Mutex<Histogram>,
    /// Snapshot copy durations, in microseconds.
    pub snapshot_times: Mutex<Histogram>,
    pub verifications: Verifications,
    /// Notified after each batch. At most one task waits on it.
    pub changed: Notify,
    /// Notifies all waiters when the locks change.
    pub locks_changed: Notify,
}

impl Shared {
    /// Creates the shared state for a newly opened replica.
    pub fn new(
        dir: PathBuf,
        owner: Owner,
        snapshots: Snapshots,
        live: Arc<Mutex<LiveState>>,
        throttle: IoThrottle,
    ) -> Self {
        let calls = CallRecorder::new(owner.shard);
        let id = live.lock().cache.state();
        let memory = live.lock().memory.clone();
        let latency = live.lock().latency.clone();
        let (copying, verifications, snapshot_due, confirmation, changed) = Default::default();
        Self {
            dir,
            owner,
            snapshots,
            snapshot_due,
            throttle,
            confirmation,
            live,
            copying,
            id,
            memory,
            latency,
            is_corrupt: AtomicBool::default(),
            is_closing: Arc::default(),
            calls,
            batched: AtomicU64::new(0),
            apply_micros: AtomicU64::new(0),
            parallel_calls: AtomicU64::new(0),
            repeated_calls: AtomicU64::new(0),
            flush_times: Mutex::default(),
            snapshot_times: Mutex::default(),
            verifications,
            changed,
            locks_changed: Notify::new(),
        }
    }

    /// Records the error that stops the replica, unless one is already recorded.
    pub fn fail(&self, error: &(dyn std::error::Error + 'static)) {
        // Once the replica is closed, its directory may belong to its successor.
        if is_corruption(error) && self.failed().is_none() && !self.is_closing() {
            // Without the marker, the corruption is detected again after the replica is reopened.
            if let Err(error) = mark_suspect(&self.dir) {
                tracing::warn!("{}", chain(&error));
            }
            self.is_corrupt.store(true, Ordering::Relaxed);
        }
        let reason = chain(error);
        tracing::error!("{} stopped: {reason}", self.owner.shard);
        self.live.lock().status.failed.get_or_insert(reason);
    }

    /// Stops the replica if a read has found corruption.
    pub fn checked<T>(&self, result: Result<T, HostError>) -> Result<T, HostError> {
        result.inspect_err(|error| {
            if is_corruption(error) && self.failed().is_none() {
                self.fail(error);
            }
        })
    }

    pub fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    /// Returns the reason that the replica stopped, or `None` if it has not failed.
    pub fn failed(&self) -> Option<String> {
        self.live.lock().status.failed.clone()
    }

    /// Returns the combined size of the state file and its WAL, in bytes.
    pub fn file_bytes(&self) -> u64 {
        let path = self.live.lock().file.path.clone();
        let log = files::with_suffix(&path, "-wal");
        // This is only a metric, so a file that is inaccessible or being replaced counts as empty.
        [path, log].iter().filter_map(|path| Some(std::fs::metadata(path).ok()?.len())).sum()
    }

    /// Returns the size of the state's write-ahead log, or 0 if it is inaccessible.
    pub fn wal_bytes(&self) -> u64 {
        let log = files::with_suffix(&self.live.lock().file.path, "-wal");
        std::fs::metadata(log).map_or(0, |file| file.len())
    }

    /// Returns the disk usage as of the last flush.
    pub fn state_bytes(&self) -> StateBytes {
        self.live.lock().bytes
    }

    /// Returns the size of the memtables, without the data that will never be written.
    pub fn unflushed_bytes(&self) -> u64 {
        let live = self.live.lock();
        (live.active_bytes - live.expired_bytes + live.immutable_bytes) as u64
    }

    /// Claims the disk space for a flush, which writes to the write-ahead log and then to the file.
    pub(crate) fn claim_flush(&self) -> Option<SpaceClaim> {
        self.throttle.space().claim_briefly(&self.dir, 2 * self.unflushed_bytes())
    }

    /// Claims the disk space for a snapshot, including its flush.
    pub(crate) fn claim_snapshot(&self) -> Option<SpaceClaim> {
        let bytes = self.state_bytes().pages + 2 * self.unflushed_bytes();
        self.throttle.space().claim(&self.dir, bytes)
    }

    /// Begins to read the live state, on an idle connection if there is one.
    pub fn begin_read(&self) -> Result<ReadTransaction, HostError> {
        self.begin(|file| self.memory.take_connection((self.id, file.number)))
    }

    /// Begins a read of the live state on a dedicated connection.
    pub fn begin_dedicated_read(&self) -> Result<ReadTransaction, HostError> {
        self.begin(|_| None)
    }

    fn begin(
        &self,
        kept: impl Fn(&StateFile) -> Option<Connection>,
    ) -> Result<ReadTransaction, HostError> {
        // A repair may reuse the file's name.
        if self.is_corrupt.load(Ordering::Relaxed) {
            return Err(HostError::new("starting a read", "the replica's state is corrupt"));
        }
        self.checked(ReadTransaction::begin(&self.live, kept))
    }

    /// Ends a read and keeps the connection for reuse, unless the state file has been replaced.
    pub fn end_read(&self, transaction: ReadTransaction) -> Result<(), HostError> {
        let (number, db) = transaction.into_connection();
        self.end_transaction(number, db)
    }

    /// Like [`Self::end_read`], for a connection to state file `number`.
    pub(super) fn end_transaction(&self, number: u64, db: Connection) -> Result<(), HostError> {
        let end = db.prepare_cached("COMMIT").and_then(|mut end| end.execute([]));
        end.map_err(|error| HostError::new("ending a read", error))?;
        let live = self.live.lock();
        if number == live.file.number && !self.is_closing() {
            let evicted = self.memory.keep_connection((self.id, number), db);
            drop((live, evicted));
        }
        Ok(())
    }

    /// Closes the idle connections.
    pub fn close_idle(&self) {
        self.memory.close_connections(self.id);
    }
}
