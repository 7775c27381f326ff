//! Process-wide thread pools for workers.
//!
//! A node has hundreds of shards, most of them idle, so their workers share a pool sized by the
//! core count. Out of scope: the threads themselves (`pool_threads.rs`), which do not exist in
//! simulation.

/// A thread pool for workers. An apply worker may wait for a flush worker; no other worker may wait
/// for a pooled worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    /// Applies entries.
    Apply,
    /// Flushes memtables.
    Flush,
    /// Runs functions that are not invoked by a log entry, and computes state hashes.
    Background,
}
