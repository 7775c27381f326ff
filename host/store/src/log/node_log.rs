//! The node-wide log, which is opened once and provides a [`ShardLog`] per shard.
//!
//! Guarantees that an invalid file is rejected before it is used, and that dropping the last handle
//! stops the writer and releases the files.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use aspen_core::function::Histogram;
use aspen_core::ids::ShardId;
use aspen_core::panic::contain;
use aspen_core::sync::Mutex;
use snafu::ResultExt;
use tokio::sync::mpsc;

use super::directory::{LogDirectory, LogFiles, segment_number};
use super::failure::Failure;
use super::load::load;
use super::request::LogRequest;
use super::segment::Segment;
use super::shard_log::{LogHandle, ShardLog};
use super::tail::tail_of;
use super::writer::{LogWriter, clean};
use crate::error::{FileSnafu, Identity, LogCorruptSnafu, StoreError};
use crate::files;
use crate::limits::{LOG_REQUESTS_MAX, LOG_SEGMENT_BYTES, SCRUB_STEP_BYTES};
use crate::runtime::{on_reader, spawn_worker};
use crate::space::DiskSpace;
use crate::throttle::{IoThrottle, Reservation};

/// Stack size for the log writer, whose recursion is bounded by the B-tree depth.
const LOG_WRITER_STACK_BYTES: usize = 2 << 20;

/// The log of a node. A clone is another handle to the same log.
#[derive(Clone)]
pub struct Log {
    handle: Arc<LogHandle>,
    throttle: IoThrottle,
}

impl Log {
    /// Opens the log of node `identity` in directory `path`, creating it if none exists. Older
    /// segments are verified only when they are first read.
    pub fn open(path: impl AsRef<Path>, identity: Identity) -> Result<Log, StoreError> {
        let path = path.as_ref();
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.context(FileSnafu { what: "creating", path })?;
        files::sync_directory(path)?;
        let scaled = DiskSpace::of(path).map(|disk| disk.scaled(LOG_SEGMENT_BYTES));
        let segment_bytes = scaled.unwrap_or(LOG_SEGMENT_BYTES);
        Self::open_in(Arc::new(LogFiles(path.into())), identity, segment_bytes)
    }

    /// Like [`Self::open`], but with the given files and segment size, for simulations.
    pub fn open_in(
        directory: Arc<dyn LogDirectory>,
        identity: Identity,
        segment_bytes: u64,
    ) -> Result<Log, StoreError> {
        let (path, (cleaner, tasks)) = (directory.path().to_path_buf(), mpsc::unbounded_channel());
        // redb may panic on a corrupt file instead of returning an error.
        let load = || load(&directory, identity, segment_bytes, cleaner);
        let (segments, journal) = contain(load).unwrap_or_else(|| {
            Err("redb panicked while reading it".into()).context(LogCorruptSnafu { path: &path })
        })?;
        let failure = Failure::default();
        let throttle = IoThrottle::new();
        let (sender, requests) = mpsc::channel(LOG_REQUESTS_MAX);
        let starting = FileSnafu { what: "starting the writer for", path: &path };
        let clean = clean(directory, tasks, failure.clone());
        let writer = LogWriter {
            segments,
            cleaner: spawn_worker("aspen-log-clean", LOG_WRITER_STACK_BYTES, clean)
                .context(starting)?,
            journal,
            journaled: vec![],
            requests,
            commits: Arc::default(),
            throttle: throttle.clone(),
            reservation: Reservation::default(),
            #[cfg(madsim)]
            delay: crate::runtime::Delay::default(),
        };
        let handle = LogHandle {
            requests: sender,
            worker: Mutex::default(),
            path: path.clone(),
            shards: writer.segments.shards.clone(),
            failure: failure.clone(),
            commits: writer.commits.clone(),
            #[cfg(madsim)]
            delay: writer.delay.clone(),
        };
        let worker = spawn_worker("aspen-log", LOG_WRITER_STACK_BYTES, writer.run(failure));
        *handle.worker.lock() = Some(worker.context(starting)?);
        Ok(Log { handle: Arc::new(handle), throttle })
    }

    /// Verifies the segments that have not been read since the log was opened. Blocks on disk I/O.
    pub fn verify(&self) -> Result<(), StoreError> {
        self.segments().values().try_for_each(|segment| segment.verify_once().map(drop))
    }

    /// Returns the numbers of the segments that hold entries.
    pub fn segment_numbers(&self) -> Vec<u64> {
        self.segments().into_keys().collect()
    }

    /// Verifies a segment on the reader pool, if it is sealed and still in use. Returns the amount
    /// of work, in steps of a [`crate::Scrub`].
    pub async fn scrub(&self, number: u64) -> io::Result<u32> {
        let Some(segment) = self.segments().remove(&number) else { return Ok(0) };
        let was_read = on_reader(move || segment.scrub()).await??;
        Ok(if was_read { (LOG_SEGMENT_BYTES / SCRUB_STEP_BYTES as u64) as u32 } else { 0 })
    }

    fn segments(&self) -> BTreeMap<u64, Arc<Segment>> {
        let mut segments = BTreeMap::new();
        for tail in self.handle.shards.lock().values() {
            let memory = tail.memory.lock();
            segments.extend(memory.extents.iter().map(|(_, it)| (it.number, it.clone())));
        }
        segments
    }

    /// Returns true if directory `path` contains a log, which is not necessarily intact.
    pub fn exists(path: &Path) -> io::Result<bool> {
        let has_segment = |names: Vec<String>| names.iter().any(|it| segment_number(it).is_some());
        Ok(path.try_exists()? && has_segment(LogFiles(path.into()).names()?))
    }

    /// Adds simulated latency to every subsequent commit.
    #[cfg(madsim)]
    pub fn slow_down(&self, commit: std::time::Duration) {
        self.handle.delay.set(commit);
    }

    /// Returns the log of `shard`, which is empty if the shard has no log on this node yet.
    pub fn shard(&self, shard: ShardId) -> ShardLog {
        ShardLog { log: self.handle.clone(), tail: tail_of(&self.handle.shards, shard) }
    }

    /// Returns the node's I/O throttle, which the log shares with every state machine.
    pub fn throttle(&self) -> IoThrottle {
        self.throttle.clone()
    }

    /// Returns the shards that have a log on this node.
    pub fn shards(&self) -> Vec<ShardId> {
        self.handle.shards.lock().keys().copied().collect()
    }

    /// Returns the log's disk usage in bytes, excluding the holes in redb's sparse files.
    pub fn disk_bytes(&self) -> u64 {
        // This is only a metric, so ignore errors.
        let files = fs::read_dir(&self.handle.path).into_iter().flatten().flatten();
        files.flat_map(|file| file.metadata()).map(|file| file.blocks() * 512).sum()
    }

    /// Returns the size of the entries that are cached in memory, in bytes.
    pub fn cache_bytes(&self) -> u64 {
        self.handle.shards.lock().values().map(|tail| tail.memory.lock().bytes as u64).sum()
    }

    /// Returns write latencies in microseconds, including fsync, since the log was opened.
    pub fn commits(&self) -> Histogram {
        self.handle.commits.lock().clone()
    }

    /// Returns the reason the log has failed, if any.
    pub fn failed(&self) -> Option<String> {
        self.handle.failure.get().cloned()
    }

    /// Saves the commit indexes, stops the writer and closes the files. Later operations on other
    /// handles fail.
    pub async fn close(self) -> io::Result<()> {
        let closed = self.handle.request(|done| LogRequest::Close { done }).await;
        let worker = self.handle.worker.lock().take();
        let has_panicked = match worker {
            Some(worker) => !worker.join().await,
            None => false,
        };
        if has_panicked { Err(io::Error::other("the raft log writer panicked")) } else { closed }
    }
}
