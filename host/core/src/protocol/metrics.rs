//! [`NodeMetrics`]: the figures of a node, for monitoring.
//!
//! Promises that counters only rise while the process of the node runs. Leaves out the texts in which monitors read them
//! (`aspen`).

use serde::{Deserialize, Serialize};

use crate::function::{FunctionStatistics, Histogram};
use crate::ids::{ComponentHash, Name, NodeId};
use crate::key::Key;
use crate::protocol::info::{ClientUsage, DiskUse, ReplicaStatus};

/// The figures of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMetrics {
    pub node: NodeId,
    /// The version of the node's program.
    pub version: String,
    /// Milliseconds since the node started.
    pub up_ms: u64,
    /// Milliseconds that the machine's clock is ahead of most nodes, if that is more than entries bear.
    pub clock_ahead_ms: i64,
    pub disk: DiskUse,
    /// The node's replicas, with that of the system group.
    pub replicas: Vec<ReplicaStatus>,
    /// The requests of clients, by kind.
    pub requests: Vec<RequestMetrics>,
    /// Microseconds that each commit of the log took, with its fsync.
    pub log_commits: Histogram,
    /// The functions whose calls the node's replicas have applied.
    pub functions: Vec<FunctionStatistics>,
    /// The components that names point to.
    pub components: Vec<(Name, ComponentHash)>,
    /// The principals of the access list that have asked for something.
    pub clients: Vec<(Name, ClientUsage)>,
    pub activity: NodeActivity,
}

/// The figures of a node's work in the background, and of its conflicts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeActivity {
    /// Microseconds that each flush of the present replicas took.
    pub flushes: Histogram,
    /// Microseconds that the copy for each of their snapshots took.
    pub snapshots: Histogram,
    /// Microseconds of entry time by which the end of each page for a watch was behind its shard.
    pub watch_lag: Histogram,
    /// Entries that each peer lacks, of all shards that this node leads.
    pub peer_lag: Vec<(NodeId, u64)>,
    /// The keys with the most conflicts lately, each with its conflicts since it came into the list.
    pub hot_keys: Vec<(Key, u64)>,
}

/// A kind of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RequestKind {
    /// Reads of keys.
    Get,
    /// Pages of ranges.
    Scan,
    /// Transactions and single writes.
    Write,
    /// Calls of functions.
    Call,
    /// Queries and dry runs.
    Query,
    /// Pages of changes; most of their time is the wait for a change.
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

    /// Returns the name that monitors see.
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

/// The figures of one kind of requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestMetrics {
    pub kind: RequestKind,
    /// Requests that did what they were to do.
    pub done: u64,
    /// Requests that met a conflict: nothing was written.
    pub conflicts: u64,
    /// Requests that the shard refused, by a limit for instance.
    pub refused: u64,
    /// Requests that the node did not do: another node leads, a permission is missing, no majority answers.
    pub failed: u64,
    /// Microseconds from the arrival of a request to its answer.
    pub micros: Histogram,
}
