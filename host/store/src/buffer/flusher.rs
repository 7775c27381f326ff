//! The worker that writes to the file of a shard's state, while apply goes on above it: it flushes memtables,
//! and gives room back.
//!
//! ```text
//! apply    batch batch batch batch batch batch batch batch
//!               \ flush 1                 / done, then flush 2
//! flusher        one SQLite transaction, and a checkpoint if one is due
//! ```
//!
//! Promises that one piece of work runs at a time and that the file has one writer: the file is handed to
//! the worker with each piece and comes back with the result. Leaves out when a flush is due, and the
//! consequences of its failure (`apply/worker.rs`).

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rusqlite::InterruptHandle;
use tokio::sync::{mpsc, oneshot};

use crate::files::{PacedWork, pace};
use crate::memtable::{ChangeBatches, Memtables};
use crate::runtime::{Pool, Worker};
use crate::state::{Flush, MovedState, SqliteState, StateFile, tidy};
use crate::types::LogId;

/// Work to be done on the file.
pub struct FileTask {
    file: SqliteState,
    work: FileWork,
    is_interrupted: Arc<AtomicBool>,
    done: oneshot::Sender<(SqliteState, io::Result<FileResult>)>,
}

enum FileWork {
    Flush(Box<Flush>),
    /// Gives room back; the file is this one.
    Tidy(StateFile),
    /// Closes and deletes the file that the state has left.
    Remove(Box<SqliteState>),
}

/// The writes of a flush.
type FlushedWrites = (Memtables, Arc<ChangeBatches>);

/// The result of work on the file.
pub enum FileResult {
    /// The memtables are in the file, which reaches to this entry.
    Flushed(Option<LogId>),
    /// Room was given back, if there was any.
    Tidied,
    /// The state is in a new file; the old one is still open.
    Moved { file: StateFile, old: Box<SqliteState> },
}

/// Apply's side of the work on the file.
pub struct Flusher {
    /// `None` while work is being done, and after a panic in it.
    file: Option<SqliteState>,
    running: Option<RunningTask>,
    /// The begin of the latest work.
    begun: Instant,
    // In this order they are dropped: without senders the worker ends, then it is waited for.
    tasks: mpsc::Sender<FileTask>,
    worker: Option<Worker>,
}

struct RunningTask {
    /// Ends work that may as well be done later.
    interrupt: Option<InterruptHandle>,
    /// Does the same for work that has not begun: SQLite forgets an interrupt while no statement runs.
    is_interrupted: Arc<AtomicBool>,
    done: oneshot::Receiver<(SqliteState, io::Result<FileResult>)>,
}

impl Flusher {
    /// Starts a worker for `file`.
    pub fn start(file: SqliteState) -> io::Result<Self> {
        let (mut flusher, tasks) = Self::unattended(file);
        flusher.worker = Some(Pool::Flush.spawn(work(tasks))?);
        Ok(flusher)
    }

    /// Makes a flusher without a worker: the receiver of the tasks runs them.
    pub fn unattended(file: SqliteState) -> (Self, mpsc::Receiver<FileTask>) {
        let (tasks, receiver) = mpsc::channel(1);
        (
            Self { file: Some(file), running: None, begun: Instant::now(), tasks, worker: None },
            receiver,
        )
    }

    /// Returns true if a flush runs, or other work on the file.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Returns the time since the latest work began.
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Starts a flush; no work may run.
    pub fn flush(&mut self, flush: Flush) {
        self.begin(FileWork::Flush(Box::new(flush)), None);
    }

    /// Starts to give room back; no work may run. The file is `current`.
    pub fn tidy(&mut self, current: StateFile) {
        let interrupt = self.file.as_ref().map(SqliteState::interrupt_handle);
        self.begin(FileWork::Tidy(current), interrupt);
    }

    /// Starts to delete the file that the state has left, which takes long if the file is large; no work may run.
    pub fn remove(&mut self, old: Box<SqliteState>) {
        self.begin(FileWork::Remove(old), None);
    }

    fn begin(&mut self, work: FileWork, interrupt: Option<InterruptHandle>) {
        let (sender, done) = oneshot::channel();
        self.begun = Instant::now();
        let is_interrupted = Arc::<AtomicBool>::default();
        self.running =
            Some(RunningTask { interrupt, is_interrupted: is_interrupted.clone(), done });
        if let Some(file) = self.file.take() {
            // It cannot be full, for one task runs at a time. If nobody receives, `done` says so.
            let _: Result<(), _> =
                self.tasks.try_send(FileTask { file, work, is_interrupted, done: sender });
        }
    }

    /// Ends work early that is no flush: somebody waits for the file.
    pub fn interrupt(&self) {
        if let Some(RunningTask { interrupt: Some(interrupt), is_interrupted, .. }) = &self.running
        {
            is_interrupted.store(true, Ordering::Relaxed);
            interrupt.interrupt();
        }
    }

    /// Waits for the end of the work that runs, for ever if none does. Nothing is lost if the caller gives
    /// up the wait.
    pub async fn finished(&mut self) -> io::Result<FileResult> {
        let Some(running) = &mut self.running else { return pending().await };
        let ended = (&mut running.done).await;
        self.running = None;
        let (file, result) = ended.map_err(|_| io::Error::other("the flusher panicked"))?;
        self.file = Some(file);
        result
    }

    /// Returns the bytes of pages in use and of free ones; 0 while work runs.
    pub fn page_bytes(&self) -> (u64, u64) {
        // It is only a figure.
        self.file.as_ref().and_then(|file| file.page_bytes().ok()).unwrap_or_default()
    }

    /// Replaces the file and returns the one before; no work may run.
    pub fn replace(&mut self, file: SqliteState) -> Option<SqliteState> {
        assert!(!self.is_running(), "work still goes on in the file");
        self.file.replace(file)
    }

    /// Ends the worker and returns the file; no work may run.
    pub async fn stop(self) -> Option<SqliteState> {
        let Self { file, tasks, worker, .. } = self;
        drop(tasks);
        if let Some(worker) = worker {
            worker.join().await;
        }
        file
    }
}

async fn work(mut tasks: mpsc::Receiver<FileTask>) {
    // Apply may still read the memtables that were just written. The last owner to drop them frees some
    // hundred thousand pieces of memory. They stay here until the next flush, so that owner is not apply.
    let mut written = FlushedWrites::default();
    while let Some(task) = tasks.recv().await {
        let _paced = PacedWork::begin();
        written.0.free(pace);
        drop(written.1);
        written = task.run();
    }
}

impl FileTask {
    /// Does the work, gives the file back, and returns the writes of a flush.
    pub fn run(self) -> FlushedWrites {
        let Self { mut file, work, is_interrupted, done } = self;
        let must_end = is_interrupted.clone();
        file.on_progress(move || {
            pace();
            must_end.load(Ordering::Relaxed)
        });
        let (mut file, result, written) = match work {
            FileWork::Flush(flush) => {
                let reached = flush.progress.applied;
                let result = file.write(&flush).map(|()| FileResult::Flushed(reached));
                (file, result, (flush.memtables, flush.changes))
            }
            FileWork::Tidy(current) => match tidy(&mut file, &current, &is_interrupted) {
                Ok(Some(MovedState { state, file: moved })) => {
                    let result = FileResult::Moved { file: moved, old: Box::new(file) };
                    (state, Ok(result), FlushedWrites::default())
                }
                other => (file, other.map(|_| FileResult::Tidied), FlushedWrites::default()),
            },
            FileWork::Remove(old) => {
                (file, old.remove().map(|()| FileResult::Tidied), FlushedWrites::default())
            }
        };
        // Apply uses the file too, and is never interrupted.
        file.on_progress(|| false);
        // Apply may have panicked since.
        let _: Result<(), _> = done.send((file, result.map_err(io::Error::from)));
        written
    }
}
