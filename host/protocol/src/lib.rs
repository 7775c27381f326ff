//! The client protocol: requests and replies, and the access rules for each request.
//!
//! Messages use the codec of `aspen-core`, and their encoding is frozen by `tests/golden`.
//! Out of scope: I/O (`aspen-net`) and Raft messages (`aspen-node`).
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `timed`: the timestamp that accompanies every message
//! - `token`, `scan_token`, `watch_token`: positions from which scans and watches resume
//! - `info`, `metrics`: the status that nodes report
//! - `parameters`, `error`: request parameters and error replies
//! - `macros`, `request`: the table of requests and their replies
//! - `authorize`: the permissions that a request needs
//! - `redact`: the filter for responses and errors
//! - `cost`: the cost of a request in budget units
//! - `batch`: several requests in one message
//! - `forward`: a batch that one node forwards to another
//! - `audited`: the requests that the audit log records

mod timed;
mod token;
mod scan_token;
mod watch_token;
mod info;
mod metrics;
mod parameters;
mod error;
mod macros;
pub mod request;
pub mod authorize;
pub mod redact;
pub mod cost;
pub mod batch;
pub mod forward;
pub mod audited;

pub use error::ErrorReply;
pub use info::{
    BudgetUsage, ChangesPage, ClientUsage, ClusterInfo, ComponentInfo, ComponentPart, DiskUse,
    Holdings, LaggingShard, LeaseInfo, LeasePage, NodePaths, NodeStatus, ReplayedCall,
    ReplicaStatus, ReshardStatus, SpaceStatus, TimingStatus, ViewInfo,
};
pub use metrics::{
    ApplyActivity, JobHealth, MemoryUse, NodeActivity, NodeMetrics, RequestKind, RequestMetrics,
};
pub use parameters::{
    ChangesFrom, ChangesRequest, Consistency, JoinProof, LeaseFilter, LiveCursor, LiveUpdate,
    PROTOCOL_VERSION, Query, RowFields, ScanRequest, UNROUTED,
};
pub use request::{Incoming, Request, Response, TypedRequest, Validated};
pub use scan_token::ScanToken;
pub use timed::Timed;
pub use timed::exact_time;
pub use token::TokenError;
pub use watch_token::WatchToken;
