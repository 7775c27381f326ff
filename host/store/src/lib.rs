//! Node storage: the Raft log for all shards in redb segments, and each shard's state in SQLite
//! with recent writes buffered in memory.
//!
//! Guarantees that acknowledged writes are durable, that a lost or corrupt state file is either
//! rebuilt or rejected with an error that suggests a remedy, and that the same code runs in
//! production and in the simulator (`--cfg madsim`: no threads, simulated time).
//!
//! All shards share the log, which has one redb file per segment and is written by one thread
//! with group commit. Appends are first synced to a small journal. Each shard's state is a SQLite
//! database (WAL, `synchronous=NORMAL`) that Raft can rebuild. Its change log is in append-only
//! segment files. A snapshot is a copy of the database that shares those segments; it is
//! checksummed and sent in chunks on a separate stream. Large files are synced incrementally so
//! that they do not stall the log.
//!
//! Out of scope: consensus (openraft), command semantics (`aspen-core`) and function execution.
//! Start with [`ShardLog`], then [`StateMachine`].
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `limits`: the limits that several modules share
//! - `sync`: a lock helper and the completion sender
//! - `runtime`: openraft's runtime, workers and their threads; the simulation's clock
//! - `types`: the openraft type configuration
//! - `error`: storage errors and their remedies
//! - `space`: free disk space, and its use by snapshots and vacuums
//! - `throttle`: the rate limiter for background I/O
//! - `files`: durable file operations
//! - `memtable`: sorted writes in memory
//! - `memory`: a node's memory budget
//! - `log`: the Raft log's segments, journal and single writer
//! - `state`: a shard's SQLite state file and change log segments
//! - `buffer`: write buffering and flushes
//! - `snapshot`: the snapshot that a shard keeps, sends and receives
//! - `recovery`: rebuilding a lost, corrupt or diverged state
//! - `replica`: the parts of a replica that apply and readers share
//! - `read`: reads that run concurrently with apply
//! - `apply`: the state machine and its worker
//! - `replay`: offline log replay
//! - `formats`: the list of stored types

// The simulator's runtime is a drop-in replacement for tokio.
#[cfg(madsim)]
extern crate madsim_tokio as tokio;

mod limits;

mod sync;

mod runtime;

mod types;

mod error;

mod space;
mod throttle;

mod files;

mod memtable;

mod memory;

mod log;

mod state;

mod buffer;

mod snapshot;

mod recovery;

mod replica;

mod read;

mod apply;

mod replay;

mod formats;

#[cfg(test)]
mod tests;

pub use apply::{
    APPLY_THREADS_MAX, ApplyThreads, Raft, SnapshotBuilder, StateConfig, StateMachine,
};
pub use buffer::Status;
pub use error::{Identity, StoreError, is_disk_full, is_io_error};
#[cfg(madsim)]
pub use files::sim_files;
pub use files::{directory_of, remove_directory};
#[doc(hidden)]
pub use formats::StoreFormats;
pub use limits::{APPLY_STACK_BYTES, MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN, UNDO_BYTES_MAX};
pub use log::{EntryError, Log, LogDirectory, ShardLog, decode_entry, encode_entry};
pub use memory::MemoryBudget;
pub use read::{ChangesRead, Gate, HistoryRefusal, PinnedView, Scrub, StateReader};
pub use recovery::{
    Divergence, ReplicaFiles, discard_corrupt_changes, examine, recorded_divergence,
};
pub use replay::Replay;
pub use replica::{ApplyObserver, CallRun};
#[cfg(madsim)]
pub use runtime::sim_cost;
pub use runtime::{Pool, Runtime, Supervisor, TimeScale, Worker, on_reader, spawn};
pub use snapshot::{Snapshot, SnapshotFile, SnapshotReceiver, Snapshots};
pub use space::{DiskSpace, SpaceBudget};
#[doc(hidden)]
pub use state::checksum_vfs;
pub use throttle::IoThrottle;
pub use types::{
    EncodedOutcomes, LogId, Proposal, RaftEntry, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
