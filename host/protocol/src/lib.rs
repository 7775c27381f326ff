//! The client protocol: requests and replies, and the access rules for each request.
//!
//! Messages use the codec of `aspen-core`, and golden vectors in `tests/codec` pin their encoding.
//! Out of scope: I/O (`aspen-net`) and Raft messages (`aspen-node`).
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `timed`: the timestamp that accompanies every message
//! - `token`, `scan_token`, `watch_token`: positions from which scans and watches resume
//! - `info`, `metrics`: the status that nodes report
//! - `request`, `response`: the messages
//! - `authorize`: the permissions that a request needs
//! - `redact`: the filter for responses and errors
//! - `cost`: the budget units of a request
//! - `audited`: the requests that the audit log records

mod timed;
mod token;
mod scan_token;
mod watch_token;
mod info;
mod metrics;
mod request;
mod response;
pub mod authorize;
pub mod redact;
pub mod cost;
pub mod audited;

pub use info::{
    BudgetUsage, ChangesPage, ClientUsage, ClusterInfo, ComponentInfo, ComponentPart, DiskUse,
    Holdings, LeaseInfo, LeasePage, NodeStatus, ReplicaStatus, ViewInfo,
};
pub use metrics::{NodeActivity, NodeMetrics, RequestKind, RequestMetrics};
pub use request::{
    ChangesFrom, ChangesRequest, Consistency, JoinProof, PROTOCOL_VERSION, Query, Request,
    ScanRequest,
};
pub use response::{ErrorReply, ReplayedCall, Response};
pub use scan_token::ScanToken;
pub use timed::Timed;
pub use timed::exact_time;
pub use token::TokenError;
pub use watch_token::WatchToken;
