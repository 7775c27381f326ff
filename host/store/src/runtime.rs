//! Execution contexts: openraft's runtime, and workers for blocking operations.
//!
//! Guarantees that higher layers run unchanged in production and in simulation. In production, a
//! worker has a named thread or runs on a bounded thread pool. In simulation it is a task, because
//! there are no threads and disk I/O takes no time.
//!
//! Out of scope: the work itself. Start reading at `worker.rs`.

mod supervisor;
mod scaled;
#[cfg(madsim)]
pub mod sim_cost;
#[cfg(madsim)]
mod sim_runtime;
#[cfg(madsim)]
mod sim_watch;
#[cfg(not(madsim))]
mod threads;
mod worker;

pub use scaled::{Runtime, TimeScale};
#[cfg(madsim)]
pub use sim_runtime::Delay;
pub use supervisor::{Supervisor, spawn};
pub use worker::{Pool, Worker, on_reader, spawn_worker, using_disk, worker_timeout};
