//! A worker is a future that does blocking work on a dedicated thread or a thread pool.
//!
//! A worker reads a bounded channel and does the blocking work (log transactions, apply), so that
//! async tasks never block on disk I/O. Guarantees that [`Worker::join`] returns once the worker
//! exits, even after a panic. In production, dropping a worker also waits for it to exit.
//!
//! A node has hundreds of shards, most of them idle, so their workers share process-wide pools that
//! are sized by the core count. A pool starts its threads on first use, and they run until the
//! process exits. Out of scope: scheduling workers on threads (`threads.rs`).

use std::io;
#[cfg(not(madsim))]
use std::sync::Arc;
#[cfg(not(madsim))]
use std::thread::{self, ThreadId};
use std::time::Duration;

#[cfg(not(madsim))]
use aspen_core::sync::Mutex;
use tokio::sync::oneshot;

use super::supervisor::supervised;
#[cfg(not(madsim))]
use super::threads::Threads;

/// Stack size for flush and reader threads, whose SQLite calls do not recurse deeply.
#[cfg(not(madsim))]
const FLUSH_STACK_BYTES: usize = 2 << 20;

/// Number of threads per CPU core in each thread pool. More than one is needed because threads can
/// block on disk I/O.
#[cfg(not(madsim))]
const POOL_THREADS_PER_CORE: usize = 2;

/// Minimum number of threads in each thread pool. This minimum takes effect on single-core
/// machines.
#[cfg(not(madsim))]
const POOL_THREADS_MIN: usize = 4;

/// A thread pool for workers. An apply worker may wait for a flush worker, and either may wait for
/// a reader. An apply worker may also wait for a call that has started on the speculation pool. No
/// other worker may wait for a pooled worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    /// Applies entries.
    Apply,
    /// Flushes memtables.
    Flush,
    /// Reads from disk for requests, and ahead of apply and flushes.
    Read,
    /// Runs functions that are not invoked by a log entry, and computes state hashes.
    Background,
    /// Runs the calls of a batch ahead of their turn, for an apply worker.
    Speculation,
}

/// The threads of each pool that has been used.
#[cfg(not(madsim))]
static STARTED: Mutex<[Option<Arc<Threads>>; 5]> = Mutex::new([const { None }; 5]);

#[cfg(not(madsim))]
thread_local! {
    /// The pool that this thread belongs to.
    static POOL: std::cell::Cell<Option<Pool>> = const { std::cell::Cell::new(None) };
}

/// A running worker. In production, dropping it blocks until the worker exits, so the owner must
/// stop the worker first, usually by dropping the channel's sender.
#[derive(Debug)]
pub struct Worker {
    ended: Option<oneshot::Receiver<()>>,
    #[cfg(not(madsim))]
    thread: WorkerThread,
}

/// The thread that runs a worker.
#[cfg(not(madsim))]
#[derive(Debug)]
enum WorkerThread {
    Own(ThreadId),
    Pooled(Pool),
}

impl Worker {
    /// Waits asynchronously for the worker to exit. Returns false if it panicked.
    pub async fn join(mut self) -> bool {
        match self.ended.take() {
            Some(ended) => ended.await.is_ok(),
            None => true,
        }
    }
}

/// Runs blocking reads on the reader pool. They are skipped if this future is dropped while they
/// are still queued.
pub async fn on_reader<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    let job = async move {
        if !sender.is_closed() {
            drop(sender.send(work()));
        }
    };
    Pool::Read.spawn(job)?.join().await;
    result.await.map_err(|_| io::Error::other("panic while reading"))
}

/// Runs `work`. If the disk `is_slow`, the other workers of this thread's pool do not wait for it.
pub fn using_disk<T>(is_slow: bool, work: impl FnOnce() -> T) -> T {
    match is_slow {
        #[cfg(not(madsim))]
        true if POOL.get() != Some(Pool::Read) => super::threads::waiting_for_disk(work),
        _ => work(),
    }
}

/// Waits up to `timeout` for `future`, in simulated time.
#[cfg(madsim)]
pub async fn worker_timeout<F: Future>(timeout: Duration, future: F) -> Option<F::Output> {
    madsim::time::timeout(timeout, future).await.ok()
}

/// Waits up to `timeout` for `future`. Blocks the worker's dedicated thread, which has no timers.
#[cfg(not(madsim))]
pub async fn worker_timeout<F: Future>(timeout: Duration, future: F) -> Option<F::Output> {
    block_for(timeout, future)
}

/// Blocks this thread until `future` completes or `timeout` elapses. Unlike `block_on`, it may be
/// called inside an executor.
#[cfg(not(madsim))]
fn block_for<F: Future>(timeout: Duration, future: F) -> Option<F::Output> {
    use std::pin::pin;
    use std::task::{Context, Poll, Wake, Waker};
    use std::time::Instant;

    struct Unpark(thread::Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let mut future = pin!(future);
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let deadline = Instant::now() + timeout;
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        thread::park_timeout(deadline.checked_duration_since(Instant::now())?);
    }
}

/// Drives `future` on a thread of its own with a stack of `stack_bytes`.
#[cfg(not(madsim))]
pub fn spawn_worker(
    name: &str,
    stack_bytes: usize,
    future: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Worker> {
    let (future, ended) = report_exit(future);
    let thread = thread::Builder::new().name(name.to_string()).stack_size(stack_bytes);
    let thread = thread.spawn(move || futures::executor::block_on(future))?;
    Ok(Worker { ended: Some(ended), thread: WorkerThread::Own(thread.thread().id()) })
}

/// Drives `future` as a task of the simulated node.
#[cfg(madsim)]
pub fn spawn_worker(
    _name: &str,
    _stack_bytes: usize,
    future: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Worker> {
    let (future, ended) = report_exit(future);
    tokio::spawn(future);
    Ok(Worker { ended: Some(ended) })
}

#[cfg(not(madsim))]
impl Pool {
    /// Drives `future` on the threads of the pool.
    pub fn spawn(self, future: impl Future<Output = ()> + Send + 'static) -> io::Result<Worker> {
        let (future, ended) = report_exit(future);
        self.threads()?.spawn(future);
        Ok(Worker { ended: Some(ended), thread: WorkerThread::Pooled(self) })
    }

    /// Runs `work` on a thread of the pool, unless none can be started. Nothing may depend on it.
    pub(crate) fn offer(self, work: impl FnOnce() + Send + 'static) {
        if let Ok(threads) = self.threads() {
            threads.spawn(async move { work() });
        }
    }

    fn threads(self) -> io::Result<Arc<Threads>> {
        use crate::limits::{APPLY_STACK_BYTES, READER_THREADS, SPECULATION_THREADS};

        let mut started = STARTED.lock();
        if let Some(threads) = &started[self as usize] {
            return Ok(threads.clone());
        }
        let (name, stack_bytes, least) = match self {
            Pool::Apply => ("aspen-apply", APPLY_STACK_BYTES, POOL_THREADS_MIN),
            Pool::Flush => ("aspen-flush", FLUSH_STACK_BYTES, POOL_THREADS_MIN),
            Pool::Read => ("aspen-read", FLUSH_STACK_BYTES, READER_THREADS),
            Pool::Background => ("aspen-backg", APPLY_STACK_BYTES, POOL_THREADS_MIN),
            Pool::Speculation => ("aspen-call", APPLY_STACK_BYTES, SPECULATION_THREADS),
        };
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let count = (POOL_THREADS_PER_CORE * cores).max(least);
        let threads = Threads::start(name, count, stack_bytes, move || POOL.set(Some(self)))?;
        Ok(started[self as usize].insert(threads).clone())
    }

    /// Makes every thread of every pool call `task`, when it is next between workers.
    pub fn broadcast(task: fn()) {
        let started = STARTED.lock().clone();
        started.iter().flatten().for_each(|threads| threads.broadcast(task));
    }
}

#[cfg(madsim)]
impl Pool {
    /// Drives `future` as a task of the simulated node.
    pub fn spawn(self, future: impl Future<Output = ()> + Send + 'static) -> io::Result<Worker> {
        spawn_worker("", 0, future)
    }

    /// Runs `work` at once or never, at random. These are the extremes of a thread's timing.
    pub(crate) fn offer(self, work: impl FnOnce() + Send + 'static) {
        if rand::random_bool(0.3) {
            work();
        }
    }

    /// Does nothing, because the simulator has no threads.
    pub fn broadcast(_task: fn()) {}
}

#[cfg(not(madsim))]
impl Drop for Worker {
    fn drop(&mut self) {
        let Some(mut ended) = self.ended.take() else { return };
        // This destructor can run on the worker itself, if the worker drops a request that holds
        // the last handle.
        let waits_for_itself = match self.thread {
            WorkerThread::Own(thread) => thread == thread::current().id(),
            WorkerThread::Pooled(Pool::Apply) => POOL.get().is_some(),
            WorkerThread::Pooled(pool) => POOL.get() == Some(pool),
        };
        if !waits_for_itself {
            // Any panic has already been reported by the panic hook, and as an error to every
            // pending request.
            while block_for(Duration::from_secs(60), &mut ended).is_none() {}
        }
    }
}

/// Wraps `future` so that the receiver resolves when it completes, or fails if it panics.
fn report_exit(future: impl Future) -> (impl Future<Output = ()>, oneshot::Receiver<()>) {
    let (running, ended) = oneshot::channel();
    let reporting = async move {
        future.await;
        // The receiver may have been dropped.
        let _ = running.send(());
    };
    (supervised(reporting), ended)
}
