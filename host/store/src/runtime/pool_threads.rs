//! The threads of each pool.
//!
//! The apply, flush and background pools each have [`POOL_THREADS_PER_CORE`] threads per core,
//! shared by all shards in the process. A worker processes at most one batch and then yields its
//! thread. An apply worker may wait for a flush worker, but no other waits between workers are
//! allowed, so workers cannot deadlock.
//!
//! Guarantees that a pool starts its threads once, on first use. The threads run until the process
//! exits. Out of scope: scheduling workers on threads (`threads.rs`) and worker shutdown
//! (`worker.rs`).

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::num::NonZero;
use std::sync::{Arc, Mutex};
use std::thread;

use super::pool::Pool;
use super::threads::Threads;
use crate::limits::{
    APPLY_STACK_BYTES, FLUSH_STACK_BYTES, POOL_THREADS_MIN, POOL_THREADS_PER_CORE,
};
use crate::sync::lock;

thread_local! {
    /// The pool that this thread belongs to.
    static POOL: Cell<Option<Pool>> = const { Cell::new(None) };
}

impl Pool {
    /// Returns the calling thread's pool.
    pub fn current() -> Option<Pool> {
        POOL.get()
    }

    /// Drives `future` to completion on the pool.
    pub fn drive(self, future: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
        let mut threads = lock(self.threads());
        let threads = match &mut *threads {
            Some(threads) => threads,
            none => none.insert(self.start()?),
        };
        threads.spawn(future);
        Ok(())
    }

    /// Returns the pool's lazily started threads.
    fn threads(self) -> &'static Mutex<Option<Arc<Threads>>> {
        static APPLY: Mutex<Option<Arc<Threads>>> = Mutex::new(None);
        static FLUSH: Mutex<Option<Arc<Threads>>> = Mutex::new(None);
        static BACKGROUND: Mutex<Option<Arc<Threads>>> = Mutex::new(None);
        match self {
            Pool::Apply => &APPLY,
            Pool::Flush => &FLUSH,
            Pool::Background => &BACKGROUND,
        }
    }

    fn start(self) -> io::Result<Arc<Threads>> {
        let (name, stack_bytes) = match self {
            Pool::Apply => ("aspen-apply", APPLY_STACK_BYTES),
            Pool::Flush => ("aspen-flush", FLUSH_STACK_BYTES),
            Pool::Background => ("aspen-backg", APPLY_STACK_BYTES),
        };
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let threads = (POOL_THREADS_PER_CORE * cores).max(POOL_THREADS_MIN);
        Threads::start(name, threads, stack_bytes, move || POOL.set(Some(self)))
    }
}
