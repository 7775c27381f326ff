//! [`CallerRuntime`]: the runtime of blocking clients, which runs on the threads that call them.
//!
//! ```text
//! caller       | call | call | call |                          | call |
//! background                         ..2 ms..|=== takes over ===|
//! ```
//!
//! A thread that waits for a result also sends the request and receives the response, so a call
//! needs no other thread. Guarantees that connections, leases and watches make progress between
//! calls: a background thread takes over when no call has had to wait for [`TAKEOVER_DELAY`].

use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::thread::{self, Thread};
use std::time::Duration;

use tokio_real::runtime::{Builder, Handle, Runtime};
use tokio_real::sync::Notify;
use tokio_real::task::JoinHandle;
use tokio_real::time::timeout;

/// How long the background thread waits for the next call. It is far below QUIC's limit on the
/// delay of an acknowledgment, which is 25 ms (RFC 9000, section 18.2).
const TAKEOVER_DELAY: Duration = Duration::from_millis(2);

/// The stack that a caller needs to run the runtime, which is the size of tokio's own threads. A
/// handshake overflows the 128 KiB that musl gives a thread.
const STACK_BYTES: usize = 2 << 20;

/// A runtime that lasts as long as its process. Clones share it.
#[derive(Clone)]
pub struct CallerRuntime {
    shared: Arc<Shared>,
    background: Thread,
}

struct Shared {
    runtime: Runtime,
    /// The number of waits that have started.
    waits: AtomicU64,
    /// Makes the background thread leave the runtime to a caller.
    caller_arrived: Notify,
}

impl CallerRuntime {
    pub fn start() -> io::Result<CallerRuntime> {
        let runtime = Builder::new_current_thread().enable_all().thread_name("aspen").build()?;
        let shared =
            Arc::new(Shared { runtime, waits: AtomicU64::new(0), caller_arrived: Notify::new() });
        let background = shared.clone();
        let background =
            thread::Builder::new().name("aspen".into()).spawn(move || background.run())?;
        Ok(CallerRuntime { shared, background: background.thread().clone() })
    }

    /// Runs the runtime on this thread until `work` ends. Returns `None` after `limit`. If another
    /// caller is running the runtime, this thread runs only `work`.
    pub fn wait<F: Future>(&self, work: F, limit: Duration) -> Option<F::Output> {
        let wait = async {
            // A result that is ready, such as a buffered event, makes the runtime run nothing
            // else. It must therefore not keep the background thread away.
            let mut work = pin!(work);
            if let Poll::Ready(result) = poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
                return Some(result);
            }
            self.shared.waits.fetch_add(1, Relaxed);
            self.shared.caller_arrived.notify_waiters();
            timeout(limit, work).await.ok()
        };
        // A thread with a small stack gets a temporary one.
        stacker::maybe_grow(STACK_BYTES / 2, STACK_BYTES, || self.shared.runtime.block_on(wait))
    }

    /// Runs `work` in the background at once, for a caller that must not block its thread.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let task = self.shared.runtime.spawn(work);
        self.background.unpark();
        task
    }

    pub fn handle(&self) -> &Handle {
        self.shared.runtime.handle()
    }
}

impl Shared {
    /// Runs the runtime whenever callers have stopped doing so.
    fn run(&self) {
        loop {
            let waits = self.waits.load(Relaxed);
            thread::park_timeout(TAKEOVER_DELAY);
            if self.waits.load(Relaxed) == waits {
                // If a caller arrives just now, this thread does the I/O of that one call.
                self.runtime.block_on(self.caller_arrived.notified());
            }
        }
    }
}
