//! Applies log entries to a shard's state: the apply worker and the openraft state machine.
//!
//! ```text
//! openraft -- StateMachine -- ApplyRequest --> ApplyWorker -- batches --> memtables
//!                                               |-- Speculation (calls, in parallel)
//!                                               |-- Flusher (memtables to the file)
//!                                               |-- Verifier (hash of the whole state)
//! ```
//!
//! Guarantees that entries are applied in order, exactly once, and that the first fault stops the
//! replica. Out of scope: reads (`read`). Start reading at `state_machine.rs`, then `worker.rs`.

mod batch;
mod entry;
mod prefetch;
mod snapshot_builder;
mod speculation;
mod state_machine;
mod verifier;
mod worker;
mod worker_handle;

pub use entry::apply_entry;
pub use snapshot_builder::SnapshotBuilder;
pub use speculation::{APPLY_THREADS_MAX, ApplyThreads};
pub use state_machine::{Raft, StateConfig, StateMachine};
#[cfg(test)]
pub use {speculation::Policy, worker::ApplyWorker};
