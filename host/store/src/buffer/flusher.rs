//! The worker that flushes memtables and vacuums a shard's state file, concurrently with apply.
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

use rusqlite::InterruptHandle;
use tokio::sync::{mpsc, oneshot};

use crate::memtable::{ChangeBatches, Memtables};
use crate::runtime::{Pool, Worker};
use crate::state::{Flush, MovedState, SqliteState, StateBytes, StateFile, vacuum};
use crate::throttle::{Boost, IoThrottle};
use crate::types::LogId;

/// A background task that operates on the state file.
pub struct FileTask {
    file: SqliteState,
    work: FileWork,
    throttle: IoThrottle,
    is_interrupted: Arc<AtomicBool>,
    done: oneshot::Sender<(SqliteState, io::Result<FileResult>)>,
}

enum FileWork {
    Flush(Box<Flush>),
    /// Reclaims space in the given file.
    Vacuum(StateFile),
    /// Closes and deletes the previous state file.
    Remove(Box<SqliteState>),
}

/// The writes of a flush, and a receiver that resolves when the apply worker has released them.
type FlushedWrites = Option<(Memtables, Arc<ChangeBatches>, oneshot::Receiver<()>)>;

/// The result of a background task on the state file.
pub enum FileResult {
    /// The memtables were flushed, up to this entry. The recipient must drop the sender after it
    /// has released the memtables.
    Flushed(Option<LogId>, oneshot::Sender<()>),
    /// Any reclaimable space was freed.
    Vacuumed,
    /// The state is in a new file; the old one is still open.
    Moved { file: StateFile, old: Box<SqliteState> },
}

/// The apply worker's handle for background file tasks.
pub struct Flusher {
    /// The state file, or `None` while a task is running or after a task has panicked.
    file: Option<SqliteState>,
    running: Option<RunningTask>,
    throttle: IoThrottle,
    /// Start time of the latest task.
    begun: Instant,
    // Drop order matters: dropping the senders stops the worker, which is then joined.
    tasks: mpsc::Sender<FileTask>,
    worker: Option<Worker>,
}

struct RunningTask {
    boost: Option<Boost>,
    /// A handle for interrupting the running task, if that task can be deferred.
    interrupt: Option<InterruptHandle>,
    /// A flag that interrupts work that has not started yet. It is needed because SQLite ignores
    /// interrupts when no statement is running.
    is_interrupted: Arc<AtomicBool>,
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
        let (tasks, receiver) = mpsc::channel(1);
        let (file, begun) = (Some(file), Instant::now());
        (Self { file, running: None, throttle, begun, tasks, worker: None }, receiver)
    }

    /// Returns true if a flush or other file task is running.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Returns the time since the latest task started.
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Starts a flush. The flusher must be idle.
    pub fn flush(&mut self, flush: Flush) {
        self.begin(FileWork::Flush(Box::new(flush)), None);
    }

    /// Starts vacuuming `current`. The flusher must be idle.
    pub fn vacuum(&mut self, current: StateFile) {
        let interrupt = self.file.as_ref().map(SqliteState::interrupt_handle);
        self.begin(FileWork::Vacuum(current), interrupt);
    }

    /// Starts deleting the previous state file, which can be slow. The flusher must be idle.
    pub fn remove(&mut self, old: Box<SqliteState>) {
        self.begin(FileWork::Remove(old), None);
    }

    fn begin(&mut self, work: FileWork, interrupt: Option<InterruptHandle>) {
        let (sender, done) = oneshot::channel();
        self.begun = Instant::now();
        let is_interrupted = Arc::<AtomicBool>::default();
        self.running = Some(RunningTask {
            boost: None,
            interrupt,
            is_interrupted: is_interrupted.clone(),
            done,
        });
        if let Some(file) = self.file.take() {
            let throttle = self.throttle.clone();
            // One task runs at a time, so the channel is never full. If the worker has died, the
            // failure is detected through `done`.
            let _: Result<(), _> = self.tasks.try_send(FileTask {
                file,
                work,
                throttle,
                is_interrupted,
                done: sender,
            });
        }
    }

    /// Suspends throttling until the running task, if any, has finished.
    pub fn boost(&mut self) {
        if let Some(running) = &mut self.running {
            running.boost.get_or_insert_with(|| self.throttle.boost());
        }
    }

    /// Interrupts any task other than a flush, so that the state file becomes available.
    pub fn interrupt(&self) {
        if let Some(RunningTask { interrupt: Some(interrupt), is_interrupted, .. }) = &self.running
        {
            is_interrupted.store(true, Ordering::Relaxed);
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
        #[cfg(madsim)]
        task.throttle.drain().await;
        // Whichever thread drops the flushed writes last must free hundreds of thousands of
        // allocations. Keep the writes until the apply worker has released them, so that this
        // thread pays that cost instead.
        if let Some((_memtables, _changes, released)) = task.run() {
            let _: Result<(), _> = released.await;
        }
    }
}

impl FileTask {
    /// Runs the task, hands the file back, and returns any flushed writes.
    pub fn run(self) -> FlushedWrites {
        let Self { mut file, work, throttle, is_interrupted, done } = self;
        let (file, result, written) = match work {
            FileWork::Flush(flush) => {
                let (in_use, released) = oneshot::channel();
                let flushed = FileResult::Flushed(flush.progress.applied, in_use);
                let result = file.write(&flush, &throttle).map(|()| flushed);
                (file, result, Some((flush.memtables, flush.changes, released)))
            }
            FileWork::Vacuum(current) => {
                match vacuum(&mut file, &current, &throttle, &is_interrupted) {
                    Ok(Some(MovedState { state, file: moved })) => {
                        let result = FileResult::Moved { file: moved, old: Box::new(file) };
                        (state, Ok(result), None)
                    }
                    other => (file, other.map(|_| FileResult::Vacuumed), None),
                }
            }
            FileWork::Remove(old) => (file, old.remove().map(|()| FileResult::Vacuumed), None),
        };
        // The apply worker may have panicked in the meantime.
        let _: Result<(), _> = done.send((file, result.map_err(io::Error::from)));
        written
    }
}
