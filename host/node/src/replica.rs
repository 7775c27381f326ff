//! One replica of one shard: a member of the shard's Raft group, and a way to read its state.
//!
//! Each file in this module extends [`Replica`] (`parts.rs`): proposals (`propose.rs`), reads
//! (`read.rs`), membership (`members.rs`), leadership transfer (`lead.rs`), status (`status.rs`),
//! snapshot transfer (`snapshots.rs`), open views (`open_views.rs`), watchers (`watchers.rs`),
//! service gaps (`service.rs`), log size (`log_bytes.rs`) and digest comparison
//! (`digest_check.rs`). Out of scope: opening a replica (`replication/opener.rs`).

mod append;
mod batches;
mod clock;
mod digest_check;
mod digest_verdict;
mod error;
mod lead;
mod lock_waiters;
mod log_bytes;
mod members;
mod open_views;
mod parts;
mod propose;
mod rate;
mod read;
mod read_quorum;
mod read_rounds;
mod reorder;
mod service;
mod snapshots;
mod status;
mod watchers;
mod write_throttle;

pub use clock::{NodeClock, ShardClock};
pub use digest_check::DigestCheck;
pub use error::{ReplicaError, failed};
pub use lock_waiters::WaiterId;
pub use log_bytes::LogBytes;
pub use members::Progress;
pub use parts::Replica;
pub use status::HeldResources;
pub use watchers::WaitEnd;
