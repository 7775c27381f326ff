//! The parts of a replica's state that apply, readers and snapshots share, in one structure.
//!
//! Promises that the first failure is remembered: after it the replica applies and answers nothing.

use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use aspen_core::function::Histogram;
use aspen_core::view::HostError;
use rusqlite::Connection;
use tokio::sync::Notify;

use super::call_recorder::CallRecorder;
use super::read_transaction::ReadTransaction;
use super::verifications::Verifications;
use crate::buffer::LiveState;
use crate::error::chain;
use crate::files;
use crate::limits::IDLE_CONNECTIONS_MAX;
use crate::snapshot::{Confirmation, SnapshotDue, Snapshots};
use crate::state::Owner;
use crate::sync::lock;

/// The shared parts of one replica's state.
pub struct Shared {
    pub dir: PathBuf,
    pub owner: Owner,
    pub snapshots: Snapshots,
    pub snapshot_due: SnapshotDue,
    pub confirmation: Confirmation,
    pub live: Arc<Mutex<LiveState>>,
    /// Held while a snapshot is copied from the state's file, and while the state moves to another file.
    pub copying: Arc<tokio::sync::Mutex<()>>,
    /// Connections for the next reads, each with the number of its file.
    idle: Mutex<Vec<(u64, Connection)>>,
    pub calls: CallRecorder,
    /// Entries that were applied since the start and were not the first of their pack.
    pub packed: AtomicU64,
    /// Microseconds that each flush took.
    pub flush_times: Mutex<Histogram>,
    /// Microseconds that the copy for each snapshot took.
    pub snapshot_times: Mutex<Histogram>,
    pub verifications: Verifications,
    /// Told after each batch. One task at a time waits for it.
    pub changed: Notify,
}

impl Shared {
    /// Makes the shared parts of a replica that was just opened.
    pub fn new(
        dir: PathBuf,
        owner: Owner,
        snapshots: Snapshots,
        live: Arc<Mutex<LiveState>>,
    ) -> Self {
        let calls = CallRecorder::new(owner.shard);
        let (copying, idle, verifications, snapshot_due, confirmation, changed) =
            Default::default();
        Self {
            dir,
            owner,
            snapshots,
            snapshot_due,
            confirmation,
            live,
            copying,
            idle,
            calls,
            packed: AtomicU64::new(0),
            flush_times: Mutex::default(),
            snapshot_times: Mutex::default(),
            verifications,
            changed,
        }
    }

    /// Remembers why the replica stops, if this is the first failure.
    pub fn fail(&self, error: &dyn std::error::Error) {
        let reason = chain(error);
        tracing::error!("{} stops: {reason}", self.owner.shard);
        lock(&self.live).status.failed.get_or_insert(reason);
    }

    /// Returns why the replica stopped, if it did.
    pub fn failed(&self) -> Option<String> {
        lock(&self.live).status.failed.clone()
    }

    /// Returns the bytes of the state's file and of its write-ahead log.
    pub fn file_bytes(&self) -> u64 {
        let path = lock(&self.live).file.path.clone();
        let log = files::with_suffix(&path, "-wal");
        // A file that cannot be asked, or is being replaced, counts as empty: it is only a figure.
        [path, log].iter().filter_map(|path| Some(std::fs::metadata(path).ok()?.len())).sum()
    }

    /// Returns the bytes that the stored rows take in the state's file, whole pages counted.
    pub fn used_bytes(&self) -> u64 {
        lock(&self.live).page_bytes.0
    }

    /// Begins to read the live state, on an idle connection if there is one.
    pub fn begin_read(&self) -> Result<ReadTransaction, HostError> {
        ReadTransaction::begin(&self.live, |file| self.take_idle(file.number))
    }

    /// Begins to read the live state, on a connection of its own.
    pub fn begin_read_apart(&self) -> Result<ReadTransaction, HostError> {
        ReadTransaction::begin(&self.live, |_| None)
    }

    /// Ends a read, and keeps its connection for the next one, unless the state has another file now.
    pub fn end_read(&self, transaction: ReadTransaction) -> Result<(), HostError> {
        let (number, db) = transaction.end()?;
        let live = lock(&self.live);
        let mut idle = lock(&self.idle);
        if number == live.file.number && idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((number, db));
        }
        Ok(())
    }

    /// Closes the idle connections.
    pub fn close_idle(&self) {
        lock(&self.idle).clear();
    }

    fn take_idle(&self, number: u64) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        idle.retain(|(of, _)| *of == number);
        idle.pop().map(|(_, db)| db)
    }
}
