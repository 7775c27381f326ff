//! The node-wide log, which is opened once and provides a [`ShardLog`] per shard.
//!
//! Guarantees that an invalid file is rejected on open, and that dropping the last handle stops the
//! writer and releases the file.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use aspen_core::function::Histogram;
use aspen_core::ids::ShardId;
use redb::{Database, DatabaseError};
use snafu::ResultExt;
use tokio::sync::mpsc;

use super::compaction::{Compaction, CopyBounds};
use super::directory::{LogDirectory, LogFile, disk_bytes};
use super::journal::JournalFile;
use super::load::{load, open_error};
use super::request::LogRequest;
use super::shard_log::{LogHandle, ShardLog};
use super::tail::{ShardTail, Tail};
use super::writer::LogWriter;
use crate::error::{FileSnafu, Identity, LogCorruptSnafu, StoreError};
use crate::limits::{LOG_PAGE_CACHE_BYTES, LOG_REQUESTS_MAX, LOG_WRITER_STACK_BYTES};
use crate::runtime::spawn_worker;
use crate::sync::lock;
use crate::throttle::IoThrottle;

/// The log of a node. A clone is another handle to the same log.
#[derive(Clone)]
pub struct Log {
    handle: Arc<LogHandle>,
    throttle: IoThrottle,
}

impl Log {
    /// Opens the log of node `identity` in file `path`, creating the file if none exists. Reads and
    /// verifies the whole file.
    pub fn open(path: impl AsRef<Path>, identity: Identity) -> Result<Log, StoreError> {
        let path = path.as_ref().to_path_buf();
        let directory = Arc::new(LogFile(path.clone()));
        Self::open_in(directory, path, identity, CopyBounds::default())
    }

    /// Like [`Self::open`], but uses the files in `directory`. `path` is used in error messages.
    pub(crate) fn open_in(
        directory: Arc<dyn LogDirectory>,
        path: PathBuf,
        identity: Identity,
        bounds: CopyBounds,
    ) -> Result<Log, StoreError> {
        let compaction = Some((directory.clone(), bounds));
        Self::start(
            path,
            identity,
            compaction,
            |builder| directory.open(builder),
            || directory.open_journal(),
        )
    }

    /// Like [`Self::open`], but uses two caller-provided files, for the simulator.
    pub fn with_backend(
        backend: impl redb::StorageBackend,
        journal: impl redb::StorageBackend,
        identity: Identity,
    ) -> Result<Log, StoreError> {
        let path = PathBuf::from("(simulated)");
        let create = |builder: &redb::Builder| builder.create_with_backend(backend);
        Self::start(path, identity, None, create, || Ok(Box::new(journal)))
    }

    /// Adds simulated time to every commit from now on.
    #[cfg(madsim)]
    pub fn slow_down(&self, commit: std::time::Duration) {
        self.handle.delay.set(commit);
    }

    /// Returns the log of `shard`, empty if it has none yet.
    pub fn shard(&self, shard: ShardId) -> ShardLog {
        let mut shards = lock(&self.handle.shards);
        let fresh = || ShardTail::new(shard, Tail::default());
        let tail = shards.entry(shard).or_insert_with(fresh).clone();
        ShardLog::new(self.handle.clone(), tail)
    }

    /// Returns the node's I/O throttle, which the log shares with every state machine.
    pub fn throttle(&self) -> IoThrottle {
        self.throttle.clone()
    }

    /// Returns the shards that have a log here.
    pub fn shards(&self) -> Vec<ShardId> {
        lock(&self.handle.shards).keys().copied().collect()
    }

    /// Returns the log file's disk usage in bytes, or 0 if there is no file.
    pub fn disk_bytes(&self) -> u64 {
        disk_bytes(&self.handle.path)
    }

    /// Returns write latencies in microseconds, including fsync, since the log was opened.
    pub fn commits(&self) -> Histogram {
        lock(&self.handle.commits).clone()
    }

    /// Returns the reason the log has failed, if any.
    pub fn failed(&self) -> Option<String> {
        self.handle.failure.get().cloned()
    }

    /// Saves the commit indexes, stops the writer and closes the file. Later operations on other
    /// handles fail.
    pub async fn close(self) -> io::Result<()> {
        let closed = self.handle.request(|done| LogRequest::Close { done }).await;
        let worker = lock(&self.handle.worker).take();
        let has_panicked = match worker {
            Some(worker) => !worker.join().await,
            None => false,
        };
        let db = lock(&self.handle.db).take();
        // Wait for brief in-flight reads on other threads.
        while db.as_ref().is_some_and(|db| Arc::strong_count(db) > 1) {
            tokio::task::yield_now().await;
        }
        if has_panicked { Err(io::Error::other("the raft log writer panicked")) } else { closed }
    }

    fn start(
        path: PathBuf,
        identity: Identity,
        compaction: Option<(Arc<dyn LogDirectory>, CopyBounds)>,
        create: impl FnOnce(&redb::Builder) -> Result<Database, DatabaseError>,
        open_journal: impl FnOnce() -> Result<JournalFile, DatabaseError>,
    ) -> Result<Log, StoreError> {
        // redb may panic on a corrupt file instead of returning an error.
        let opened = catch_unwind(AssertUnwindSafe(|| {
            let mut builder = Database::builder();
            builder.set_cache_size(LOG_PAGE_CACHE_BYTES).set_check_integrity_on_open(true);
            let db = create(&builder).map_err(|error| open_error(&path, error))?;
            if let Some((directory, _)) = &compaction {
                // Remove any partial copy first, since loading may need the space.
                directory.remove_copy()?;
            }
            Ok((load(&db, &path, identity, open_journal)?, db))
        }));
        let ((shards, journal), db) = opened.unwrap_or_else(|_| {
            Err("redb panicked while reading it".into()).context(LogCorruptSnafu { path: &path })
        })?;
        let (db, shards) = (Arc::new(db), Arc::new(Mutex::new(shards)));
        let open = Arc::new(Mutex::new(Some(db.clone())));
        let (failure, commits) = <(_, Arc<Mutex<Histogram>>)>::default();
        let (sender, requests) = mpsc::channel(LOG_REQUESTS_MAX);
        #[cfg(madsim)]
        let delay = crate::runtime::Delay::default();
        let throttle = IoThrottle::new();
        let compaction = compaction.map(|(directory, bounds)| Compaction {
            directory,
            bounds,
            writer: sender.downgrade(),
            copier: None,
            copying: None,
            throttle: throttle.clone(),
        });
        let writer = LogWriter {
            db,
            open: open.clone(),
            identity,
            journal,
            journaled: vec![],
            path: path.clone(),
            shards: shards.clone(),
            requests,
            failure: Arc::clone(&failure),
            commits: commits.clone(),
            purging: Default::default(),
            throttle: throttle.clone(),
            since_committed: 0,
            has_deleted: true,
            compaction,
            #[cfg(madsim)]
            delay: delay.clone(),
        };
        let worker = spawn_worker("aspen-log", LOG_WRITER_STACK_BYTES, writer.run())
            .context(FileSnafu { what: "starting the writer for", path: &path })?;
        let handle = LogHandle {
            requests: sender,
            worker: Mutex::new(Some(worker)),
            db: open,
            path,
            shards,
            failure,
            commits,
            #[cfg(madsim)]
            delay,
        };
        Ok(Log { handle: Arc::new(handle), throttle })
    }
}
