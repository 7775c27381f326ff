//! [`NodeMetrics`]: a node's monitoring metrics.
//!
//! Guarantees that counters are monotonic for the lifetime of the process. Out of scope: exposition
//! formats (`aspen`).

use serde::{Deserialize, Serialize};

use crate::info::{ClientUsage, DiskUse, ReplicaStatus, TimingStatus};
use aspen_core::function::{FunctionStatistics, Histogram};
use aspen_core::ids::{ComponentHash, Name, NodeId, ShardId};
use aspen_core::key::Key;
use aspen_core::state::TimerHealth;

/// A node's metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMetrics {
    pub node: NodeId,
    /// The version of the node's binary.
    pub version: String,
    /// Milliseconds since the node started.
    pub up_ms: u64,
    /// The offset of the node's clock from the cluster median, in milliseconds; positive if it is
    /// ahead, and 0 if it is within the tolerated skew.
    pub clock_ahead_ms: i64,
    pub timing: TimingStatus,
    pub disk: DiskUse,
    pub memory: MemoryUse,
    /// The node's replicas, including its system group replica.
    pub replicas: Vec<ReplicaStatus>,
    /// Client requests by kind.
    pub requests: Vec<RequestMetrics>,
    /// Log commit latency in microseconds, including fsync.
    pub log_commits: Histogram,
    /// Metrics for the functions whose calls the node's replicas have applied.
    pub functions: Vec<FunctionStatistics>,
    /// The components that aliases point to.
    pub components: Vec<(Name, ComponentHash)>,
    /// The usage of each principal in the access list that has sent requests.
    pub clients: Vec<(Name, ClientUsage)>,
    pub activity: NodeActivity,
}

/// A node's memory budget and usage, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryUse {
    pub budget: u64,
    /// The process's resident memory, or `None` if the node shares its process.
    pub resident: Option<u64>,
    /// Unflushed writes.
    pub memtables: u64,
    pub record_cache: u64,
    /// An upper bound on SQLite's page caches.
    pub page_cache: u64,
    /// Recent Raft log entries.
    pub log_cache: u64,
    /// The sum of [`ReplicaStatus::resident_bytes`].
    pub state: u64,
    /// Compiled components.
    pub code: u64,
    /// Live queries, open views, and the change sets that watches have decoded.
    pub reads: u64,
    /// Call logs, function metrics and the digests of recent entries.
    pub diagnostics: u64,
}

impl MemoryUse {
    /// Returns the memory that the node cannot evict, for which memtables and caches make way.
    pub fn unevictable(&self) -> u64 {
        self.state + self.code + self.reads + self.diagnostics
    }
}

/// Metrics on a node's background work and conflicts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeActivity {
    /// The duration of memtable flushes on the node's current replicas, in microseconds.
    pub flushes: Histogram,
    /// The time taken to copy snapshots of the node's current replicas, in microseconds.
    pub snapshots: Histogram,
    /// Watch lag: the time by which the end of each page trailed the shard's entry time, in
    /// microseconds.
    pub watch_lag: Histogram,
    /// What each replica has done in apply since it opened.
    pub apply: Vec<(ShardId, ApplyActivity)>,
    /// Each peer's replication lag in entries, over all shards that this node leads.
    pub peer_lag: Vec<(NodeId, u64)>,
    /// The keys that have recently caused the most conflicts. Each key's conflicts are counted from
    /// the time that it entered this list.
    pub hot_keys: Vec<(Key, u64)>,
    /// The sum of failed timers, and the longest delay, over the shards that this node leads.
    pub timers: TimerHealth,
    /// The schema change jobs, if this node runs them.
    pub jobs: JobHealth,
    /// The reads that each replica has served by its leader lease. A batch counts once.
    pub lease_reads: Vec<(ShardId, u64)>,
}

/// The work of one replica's apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyActivity {
    /// The time spent applying entries, in microseconds. Parallel calls count once.
    pub micros: u64,
    /// The calls that ran in parallel with others, and whose results were used.
    pub parallel_calls: u64,
    /// The calls that ran in parallel with others, and whose results were discarded.
    pub repeated_calls: u64,
}

/// The state of the schema change jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobHealth {
    pub running: u64,
    /// The number of recent failures that no later job has resolved.
    pub failed: u64,
    /// The longest time that a running job has made no progress, in milliseconds.
    pub stalled_ms: u64,
}

/// A request category.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RequestKind {
    /// Point reads.
    Get,
    /// Range scan pages.
    Scan,
    /// Transactions and single writes.
    Write,
    /// Function calls.
    Call,
    /// Queries and dry runs.
    Query,
    /// Requests for a page of changes from a watch. Most of their latency is time spent waiting for
    /// a change.
    Watch,
    /// All others.
    Other,
}

impl RequestKind {
    pub const ALL: [RequestKind; 7] = [
        RequestKind::Get,
        RequestKind::Scan,
        RequestKind::Write,
        RequestKind::Call,
        RequestKind::Query,
        RequestKind::Watch,
        RequestKind::Other,
    ];

    /// Returns the metric label.
    pub fn name(self) -> &'static str {
        match self {
            RequestKind::Get => "get",
            RequestKind::Scan => "scan",
            RequestKind::Write => "write",
            RequestKind::Call => "call",
            RequestKind::Query => "query",
            RequestKind::Watch => "watch",
            RequestKind::Other => "other",
        }
    }
}

/// Metrics for one request category.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestMetrics {
    pub kind: RequestKind,
    /// Number of successful requests.
    pub done: u64,
    /// Number of requests that conflicted and wrote nothing.
    pub conflicts: u64,
    /// Number of requests that the shard rejected, for example because of a limit.
    pub refused: u64,
    /// Number of requests that failed because of a wrong leader, a missing permission or a lost
    /// quorum.
    pub failed: u64,
    /// Latency from request arrival to response, in microseconds.
    pub micros: Histogram,
}
