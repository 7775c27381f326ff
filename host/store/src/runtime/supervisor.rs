//! Detects a panic in any task or worker of one embedded store.
//!
//! An embedded store shares its process, so it cannot install a panic hook. Instead, everything
//! that it spawns inherits the [`Supervisor`] of the spawning task. Guarantees that stores in one
//! process are independent. Out of scope: closing the store (`aspen-node`), and servers, which have
//! no supervisor because they exit.

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::Arc;
use std::{mem, thread};

use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Records whether supervised code has panicked. Clones share the record.
#[derive(Clone, Debug, Default)]
pub struct Supervisor(Arc<watch::Sender<bool>>);

thread_local! {
    /// The supervisor of the code that this thread is running.
    static CURRENT: RefCell<Option<Supervisor>> = const { RefCell::new(None) };
}

impl Supervisor {
    /// Returns the supervisor of the calling task.
    pub fn current() -> Option<Supervisor> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Supervises `future` and everything that it spawns. A panic continues to unwind.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        scope(Some(self), future)
    }

    pub fn has_panicked(&self) -> bool {
        *self.0.borrow()
    }

    /// Resolves to true after a panic, or to false once all clones are dropped.
    pub fn panicked(&self) -> impl Future<Output = bool> + use<> {
        let mut changes = self.0.subscribe();
        async move { changes.wait_for(|has_panicked| *has_panicked).await.is_ok() }
    }
}

/// Like `tokio::spawn`, but the task inherits the caller's [`Supervisor`].
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    tokio::spawn(supervised(future))
}

/// Makes a future inherit the caller's supervisor.
pub fn supervised<F: Future>(future: F) -> impl Future<Output = F::Output> {
    scope(Supervisor::current(), future)
}

/// Makes a closure inherit the caller's supervisor.
pub fn supervised_blocking<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let mut supervisor = Supervisor::current();
    move || enter(&mut supervisor, work)
}

fn scope<F: Future>(
    mut supervisor: Option<Supervisor>,
    future: F,
) -> impl Future<Output = F::Output> {
    let mut future = Box::pin(future);
    poll_fn(move |context| enter(&mut supervisor, || future.as_mut().poll(context)))
}

fn enter<T>(supervisor: &mut Option<Supervisor>, work: impl FnOnce() -> T) -> T {
    CURRENT.with_borrow_mut(|current| mem::swap(current, supervisor));
    // The application may use the store in a destructor, during a panic of its own.
    let _entered = Entered { outer: supervisor, was_panicking: thread::panicking() };
    work()
}

/// Restores the thread's previous supervisor when dropped.
struct Entered<'a> {
    outer: &'a mut Option<Supervisor>,
    was_panicking: bool,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| mem::swap(current, self.outer));
        if let Some(supervisor) = self.outer
            && thread::panicking()
            && !self.was_panicking
        {
            supervisor.0.send_replace(true);
        }
    }
}
