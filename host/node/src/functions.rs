//! Functions: uploads, scheduling and queries.
//!
//! [`FunctionRunner`] runs functions outside apply. Out of scope: single-shard calls, which are
//! proposed like any other write (`writes.rs`), committing cross-shard calls (`group_commit`), and
//! the engine (`aspen-functions`).

mod compile_ahead;
mod components;
mod cross_shard_query;
mod dependencies;
mod descriptor_cache;
mod guest_threads;
mod manifest_cache;
mod query;
mod replay_call;
mod runner;
mod scheduler;
mod seeds;
mod shard_reads;
mod snapshot_view;

pub use compile_ahead::{compile, compile_everywhere, staged};
pub use components::{
    aliases, call_log, call_logs, component_part, describe, history, manifest, manifest_of,
    read_part, statistics,
};
pub use dependencies::Dependencies;
pub use manifest_cache::ManifestCache;
pub use query::{query, query_batch, query_historical, query_tracked, respond};
pub use replay_call::replay_call;
pub use runner::FunctionRunner;
pub use scheduler::{Estimate, Executor, Permit, Scheduler, is_preempted};
pub use shard_reads::{
    ReadState, Revisions, ShardReads, cost_of, report_of, resolve_local, with_shards,
};
