//! A small thread pool shared by many workers. Each worker is a future that can run on any thread.
//!
//! Guarantees that workers run in wakeup order, that waking a worker wakes at most one thread (the
//! most recently parked), and that a panic terminates only the worker that panicked. By contrast, a
//! tokio thread that finds work wakes a second thread to search for more. On an embedded node, that
//! search costs more than the original wakeup.
//!
//! Out of scope: timers, sockets and work stealing. Workers wait on channels, and the pool is
//! small.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, Thread};

use aspen_core::sync::{Mutex, MutexGuard};
use async_task::Runnable;

/// Maximum number of threads that a pool adds in place of those that wait for a slow disk.
const SPARE_THREADS_MAX: usize = 32;

/// The threads and their run queue. Threads start when needed, and run until the process exits.
pub struct Threads {
    name: &'static str,
    stack_bytes: usize,
    /// The number of threads that run at a time, excluding those that wait for a slow disk.
    limit: usize,
    begin: Box<dyn Fn() + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Runnable workers, in wakeup order.
    woken: VecDeque<Runnable>,
    /// Idle threads, in the order they were parked.
    asleep: Vec<Thread>,
    started: usize,
    /// The number of threads inside [`waiting_for_disk`].
    waiting: usize,
    /// The number of broadcasts so far, and the task of the latest one.
    broadcast: Option<(u64, fn())>,
}

/// Counts a thread as waiting until it is dropped.
struct Waiting(Arc<Threads>);

thread_local! {
    /// The pool of this thread, unless the thread is waiting.
    static CURRENT: Cell<Option<Arc<Threads>>> = const { Cell::new(None) };
}

/// Runs `work`, which mostly waits. If this is a pool's thread, a spare thread takes its place in
/// the meantime, like a compensation thread in Java's `ForkJoinPool`.
pub fn waiting_for_disk<T>(work: impl FnOnce() -> T) -> T {
    let _waiting = CURRENT.take().map(|threads| {
        let mut state = threads.state.lock();
        state.waiting += 1;
        threads.wake_thread(state);
        Waiting(threads)
    });
    work()
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.state.lock().waiting -= 1;
        CURRENT.set(Some(self.0.clone()));
    }
}

impl State {
    fn running(&self) -> usize {
        self.started - self.asleep.len() - self.waiting.min(SPARE_THREADS_MAX)
    }
}

impl Threads {
    /// Creates a pool whose threads call `begin` first.
    pub fn start(
        name: &'static str,
        limit: usize,
        stack_bytes: usize,
        begin: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Arc<Threads>> {
        let begin = Box::new(begin);
        let threads =
            Arc::new(Threads { name, stack_bytes, limit, begin, state: Mutex::default() });
        threads.add_thread(&mut threads.state.lock())?;
        Ok(threads)
    }

    /// Runs a worker on the threads.
    pub fn spawn(self: &Arc<Self>, worker: impl Future<Output = ()> + Send + 'static) {
        let threads = self.clone();
        let (runnable, task) = async_task::spawn(worker, move |runnable| threads.wake(runnable));
        task.detach();
        runnable.schedule();
    }

    /// Makes each thread call `task` when it is next between workers. Does not wait. A thread that
    /// misses several broadcasts runs only the latest.
    pub fn broadcast(&self, task: fn()) {
        let mut state = self.state.lock();
        state.broadcast = Some((state.broadcast.map_or(1, |(count, _)| count + 1), task));
        let asleep = state.asleep.clone();
        drop(state);
        asleep.iter().for_each(Thread::unpark);
    }

    fn wake(self: &Arc<Self>, runnable: Runnable) {
        let mut state = self.state.lock();
        state.woken.push_back(runnable);
        self.wake_thread(state);
    }

    fn wake_thread(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.woken.is_empty() || state.running() >= self.limit {
            return;
        }
        if let Some(thread) = state.asleep.pop() {
            drop(state);
            thread.unpark();
        } else {
            // After a failure, an existing thread runs the worker later.
            let _: io::Result<()> = self.add_thread(&mut state);
        }
    }

    fn add_thread(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        let threads = self.clone();
        let thread = thread::Builder::new().name(self.name.into()).stack_size(self.stack_bytes);
        thread.spawn(move || threads.work()).map(|_| state.started += 1)
    }

    fn work(self: Arc<Self>) {
        (self.begin)();
        CURRENT.set(Some(self.clone()));
        let this = thread::current();
        let mut broadcasts = 0;
        loop {
            let mut state = self.state.lock();
            if let Some((count, task)) = state.broadcast.filter(|(count, _)| *count > broadcasts) {
                broadcasts = count;
                drop(state);
                task();
                continue;
            }
            // Wakeups can be spurious.
            state.asleep.retain(|thread| thread.id() != this.id());
            let may_run = state.running() <= self.limit;
            let Some(runnable) = state.woken.pop_front_if(|_| may_run) else {
                state.asleep.push(this.clone());
                drop(state);
                thread::park();
                continue;
            };
            drop(state);
            // The worker's supervisor handles a panic. Other stores still need this thread.
            let _ = catch_unwind(AssertUnwindSafe(|| runnable.run()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn storage_threads_run_workers_concurrently_and_survive_a_panic() {
        let threads = Threads::start("test", 2, 1 << 20, || ()).unwrap();
        threads.spawn(async { panic!("on purpose") });
        threads.spawn(async { panic!("on purpose") });
        // The two workers block on each other, so their completion proves that both threads
        // survived.
        let ((to_a, at_a), (to_b, at_b)) = (mpsc::channel(), mpsc::channel());
        let (done, ended) = mpsc::channel();
        let done_too = done.clone();
        threads.spawn(async move {
            to_b.send(()).unwrap();
            done.send(at_a.recv_timeout(LONG).is_ok()).unwrap();
        });
        threads.spawn(async move {
            to_a.send(()).unwrap();
            done_too.send(at_b.recv_timeout(LONG).is_ok()).unwrap();
        });
        assert_eq!((ended.recv_timeout(LONG), ended.recv_timeout(LONG)), (Ok(true), Ok(true)));
    }

    #[test]
    fn storage_threads_run_every_worker_on_each_wakeup() {
        const WORKERS: usize = 100;
        const ROUNDS: usize = 200;
        let threads = Threads::start("test", 4, 1 << 20, || ()).unwrap();
        let (done, ended) = mpsc::channel();
        for _ in 0..WORKERS {
            let done = done.clone();
            let mut first = tokio::sync::mpsc::channel(1);
            let second = tokio::sync::mpsc::channel(1);
            let (to_second, mut at_second) = second;
            let to_first = first.0.clone();
            threads.spawn(async move {
                for round in 0..ROUNDS {
                    to_second.send(round).await.unwrap();
                    assert_eq!(first.1.recv().await, Some(round));
                }
                done.send(()).unwrap();
            });
            threads.spawn(async move {
                while let Some(round) = at_second.recv().await {
                    to_first.send(round).await.unwrap();
                }
            });
        }
        for _ in 0..WORKERS {
            ended.recv_timeout(LONG).unwrap();
        }
    }

    #[test]
    fn storage_worker_that_waits_for_the_disk_does_not_delay_others() {
        let threads = Threads::start("test", 1, 1 << 20, || ()).unwrap();
        let (release, released) = mpsc::channel();
        let (done, ended) = mpsc::channel();
        threads.spawn(async move { done.send(waiting_for_disk(|| released.recv())).unwrap() });
        threads.spawn(async move { release.send(()).unwrap() });
        assert_eq!(ended.recv_timeout(LONG), Ok(Ok(())));
    }

    #[test]
    fn storage_broadcast_reaches_idle_and_busy_threads() {
        static REACHED: Mutex<Option<mpsc::Sender<thread::ThreadId>>> = Mutex::new(None);
        let (sender, reached) = mpsc::channel();
        *REACHED.lock() = Some(sender);
        let threads = Threads::start("test", 2, 1 << 20, || ()).unwrap();
        let (started, running) = mpsc::channel();
        let releases = [(); 2].map(|()| {
            let (release, released) = mpsc::channel::<()>();
            let started = started.clone();
            threads.spawn(async move {
                started.send(thread::current().id()).unwrap();
                released.recv().unwrap_err();
            });
            (release, running.recv_timeout(LONG).unwrap())
        });
        let [(first, idle), (second, busy)] = releases;
        drop(first);
        while threads.state.lock().asleep.is_empty() {
            thread::yield_now();
        }
        threads
            .broadcast(|| REACHED.lock().as_ref().unwrap().send(thread::current().id()).unwrap());
        assert_eq!(reached.recv_timeout(LONG), Ok(idle));
        drop(second);
        assert_eq!(reached.recv_timeout(LONG), Ok(busy));
    }

    #[test]
    fn storage_threads_drop_a_worker_that_panics() {
        let threads = Threads::start("test", 1, 1 << 20, || ()).unwrap();
        let (held, dropped) = oneshot::channel::<()>();
        threads.spawn(async move {
            let _held = held;
            panic!("on purpose");
        });
        assert!(futures::executor::block_on(dropped).is_err());
    }
}
