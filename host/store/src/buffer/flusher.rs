//! The worker that runs a shard's flushes, spills and vacuums, concurrently with apply.
//!
//! ```text
//! apply    batch batch batch batch batch batch batch batch
//!               \ flush 1                 / done, then flush 2
//! flusher        one SQLite transaction, and a checkpoint if one is due
//! ```
//!
//! Guarantees that only one task runs at a time and that the file has a single writer: ownership of
//! the file passes to the worker with each task and returns with the result. Out of scope: flush
//! scheduling and failure handling (`apply/worker.rs`).

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use aspen_core::ids::Revision;
use futures::future::BoxFuture;
use rusqlite::InterruptHandle;
use tokio::sync::{mpsc, oneshot};

use crate::error::StoreError;
use crate::memtable::ChangeBatches;
use crate::runtime::{Pool, Worker};
use crate::state::{
    Block, Flush, RemoveOldFile, SqliteState, StateBytes, StateFile, to_io_error, vacuum,
};
use crate::throttle::{Boost, IoThrottle};

/// A background task that operates on the state file.
type FileTask = BoxFuture<'static, ()>;

/// The result of a background task on the state file.
pub enum FileResult {
    /// These writes were flushed. The recipient should pass them to [`Flusher::free`].
    Flushed(Box<Flush>),
    /// These change sets were spilled. The blocks are all those that are not in the index yet.
    Spilled(Arc<[Block]>, Arc<ChangeBatches>),
    /// Any reclaimable space was freed.
    Vacuumed,
    /// The state is in a new file; the old one is still open.
    Moved(StateFile, RemoveOldFile),
}

/// The apply worker's handle for background file tasks.
pub struct Flusher {
    /// The state file, or `None` while a task is running or after a task has panicked.
    file: Option<SqliteState>,
    running: Option<RunningTask>,
    throttle: IoThrottle,
    /// Start time of the latest task.
    started: Instant,
    // Drop order matters: dropping the senders stops the worker, which is then joined.
    tasks: mpsc::Sender<FileTask>,
    worker: Option<Worker>,
}

/// Interrupts a task that can be deferred. The flag is needed because SQLite ignores interrupts
/// when no statement is running.
type Interrupt = (InterruptHandle, Arc<AtomicBool>);

struct RunningTask {
    is_spill: bool,
    boost: Option<Boost>,
    interrupt: Option<Interrupt>,
    done: oneshot::Receiver<(SqliteState, io::Result<FileResult>)>,
}

impl Flusher {
    /// Starts a worker for `file`.
    pub fn start(file: SqliteState, throttle: IoThrottle) -> io::Result<Self> {
        let (mut flusher, tasks) = Self::without_worker(file, throttle);
        flusher.worker = Some(Pool::Flush.spawn(work(tasks))?);
        Ok(flusher)
    }

    /// Creates a flusher with no worker. The caller runs the tasks from the receiver.
    pub fn without_worker(
        file: SqliteState,
        throttle: IoThrottle,
    ) -> (Self, mpsc::Receiver<FileTask>) {
        // The queue holds at most one task, preceded by the freeing of the previous flush.
        let (tasks, receiver) = mpsc::channel(2);
        let file = Some(file);
        let started = Instant::now();
        (Self { file, running: None, throttle, started, tasks, worker: None }, receiver)
    }

    /// Returns true if a flush or other file task is running.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub fn is_spilling(&self) -> bool {
        self.running.as_ref().is_some_and(|task| task.is_spill)
    }

    /// Returns the time since the latest task started.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Starts a flush. The flusher must be idle.
    pub fn flush(&mut self, flush: Flush) {
        self.begin(None, |file, throttle| {
            file.write(&flush, throttle).map(|()| FileResult::Flushed(Box::new(flush)))
        });
    }

    /// Starts spilling the change sets after `horizon`. The flusher must be idle.
    pub fn spill(&mut self, changes: Arc<ChangeBatches>, horizon: Revision) {
        self.begin(None, move |file, throttle| {
            file.spill(&changes, horizon, throttle)
                .map(|blocks| FileResult::Spilled(blocks, changes))
        });
        self.running.iter_mut().for_each(|task| task.is_spill = true);
    }

    /// Drops flushed writes on the worker, because that frees hundreds of thousands of allocations.
    /// The caller must release its other references to them first.
    pub fn free(&self, writes: impl Send + 'static) {
        let _: Result<(), _> = self.tasks.try_send(Box::pin(async move { drop(writes) }));
    }

    /// Starts a vacuum. The flusher must be idle.
    pub fn vacuum(&mut self) {
        let flag = Arc::<AtomicBool>::default();
        let interrupt = self.file.as_ref().map(|file| (file.interrupt_handle(), flag.clone()));
        self.begin(interrupt, move |state, throttle| {
            let old = vacuum(state, throttle, &flag)?;
            Ok(old.map_or(FileResult::Vacuumed, |old| FileResult::Moved(state.file.clone(), old)))
        });
    }

    /// Starts deleting the previous state file. The flusher must be idle.
    pub fn remove(&mut self, remove: RemoveOldFile) {
        self.begin(None, |_, _| remove().map(|()| FileResult::Vacuumed));
    }

    fn begin<W>(&mut self, interrupt: Option<Interrupt>, work: W)
    where
        W: FnOnce(&mut SqliteState, &IoThrottle) -> Result<FileResult, StoreError> + Send + 'static,
    {
        let (sender, done) = oneshot::channel();
        self.started = Instant::now();
        self.running = Some(RunningTask { is_spill: false, boost: None, interrupt, done });
        let Some(mut file) = self.file.take() else { return };
        let throttle = self.throttle.clone();
        // If the worker has died, the failure is detected through `done`.
        let _: Result<(), _> = self.tasks.try_send(Box::pin(async move {
            #[cfg(madsim)]
            throttle.drain().await;
            let result = work(&mut file, &throttle).map_err(|error| to_io_error("", &error));
            // The apply worker may have panicked in the meantime.
            let _: Result<(), _> = sender.send((file, result));
        }));
    }

    /// Suspends throttling until the running task, if any, has finished.
    pub fn boost(&mut self) {
        if let Some(running) = &mut self.running {
            running.boost.get_or_insert_with(|| self.throttle.boost());
        }
    }

    /// Interrupts a running vacuum, so that the state file becomes available.
    pub fn interrupt(&self) {
        if let Some(RunningTask { interrupt: Some((interrupt, flag)), .. }) = &self.running {
            flag.store(true, Ordering::Relaxed);
            interrupt.interrupt();
        }
    }

    /// Waits for the running task to finish. Never completes if no task is running. This method is
    /// cancel safe.
    pub async fn finished(&mut self) -> io::Result<FileResult> {
        let Some(running) = &mut self.running else { return pending().await };
        let ended = (&mut running.done).await;
        self.running = None;
        let (file, result) = ended.map_err(|_| io::Error::other("the flusher panicked"))?;
        self.file = Some(file);
        result
    }

    /// Returns the disk usage, or zeros while a task is running.
    pub fn bytes(&self) -> StateBytes {
        self.file.as_ref().map(SqliteState::bytes).unwrap_or_default()
    }

    /// Replaces the file and returns the previous one. The flusher must be idle.
    pub fn replace(&mut self, file: SqliteState) -> Option<SqliteState> {
        assert!(!self.is_running(), "the file is still in use");
        self.file.replace(file)
    }

    /// Stops the worker and returns the file. The flusher must be idle.
    pub async fn stop(self) -> Option<SqliteState> {
        drop(self.tasks);
        if let Some(worker) = self.worker {
            worker.join().await;
        }
        self.file
    }
}

async fn work(mut tasks: mpsc::Receiver<FileTask>) {
    while let Some(task) = tasks.recv().await {
        task.await;
    }
}
