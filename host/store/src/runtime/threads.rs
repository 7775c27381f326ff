//! A small thread pool shared by many workers. Each worker is a future that can run on any thread.
//!
//! Guarantees that workers run in wakeup order, that waking a worker wakes at most one thread (the
//! most recently parked), and that a panic terminates only the worker that panicked. By contrast, a
//! tokio thread that finds work wakes a second thread to search for more. On an embedded node, that
//! search costs more than the original wakeup.
//!
//! Out of scope: timers, sockets and work stealing. Workers wait on channels, and the pool is
//! small.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, Thread};

use aspen_core::sync::Mutex;
use async_task::Runnable;

/// The threads and their run queue.
#[derive(Debug, Default)]
pub struct Threads(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Runnable workers, in wakeup order.
    woken: VecDeque<Runnable>,
    /// Idle threads, in the order they were parked.
    asleep: Vec<Thread>,
}

impl Threads {
    /// Starts named threads, each of which calls `begin` first. They run until the process exits.
    pub fn start(
        name: &str,
        threads: usize,
        stack_bytes: usize,
        begin: impl Fn() + Clone + Send + 'static,
    ) -> io::Result<Arc<Threads>> {
        let shared = Arc::new(Threads::default());
        for _ in 0..threads {
            let shared = shared.clone();
            let begin = begin.clone();
            let thread = thread::Builder::new().name(name.to_string()).stack_size(stack_bytes);
            thread.spawn(move || {
                begin();
                shared.work()
            })?;
        }
        Ok(shared)
    }

    /// Runs a worker on the threads.
    pub fn spawn(self: &Arc<Self>, worker: impl Future<Output = ()> + Send + 'static) {
        let threads = self.clone();
        let (runnable, task) = async_task::spawn(worker, move |runnable| threads.wake(runnable));
        task.detach();
        runnable.schedule();
    }

    fn wake(&self, runnable: Runnable) {
        let mut state = self.0.lock();
        state.woken.push_back(runnable);
        let thread = state.asleep.pop();
        drop(state);
        if let Some(thread) = thread {
            thread.unpark();
        }
    }

    fn work(&self) {
        let this = thread::current();
        loop {
            let mut state = self.0.lock();
            // Wakeups can be spurious.
            state.asleep.retain(|thread| thread.id() != this.id());
            let Some(runnable) = state.woken.pop_front() else {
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
