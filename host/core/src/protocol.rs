//! Message types: log commands and outcomes, and network requests and responses.
//!
//! All of them go through the codec of this crate. Golden vectors in `tests/codec` pin their bytes.

mod command;
mod pack;
mod outcome;
mod request;
mod response;
mod page;
mod info;
mod metrics;
mod token;
mod scan_token;
mod watch_token;
mod timed;

pub use command::{Command, Entry, RestoredPart, Upload, UploadPart};
pub use info::{
    BudgetUsage, ClientUsage, ClusterInfo, ComponentInfo, ComponentPart, DiskUse, Holdings,
    LeaseInfo, LeasePage, NodeStatus, ReplicaStatus, ViewInfo,
};
pub use metrics::{NodeActivity, NodeMetrics, RequestKind, RequestMetrics};
pub use outcome::{Outcome, OutcomeKind};
pub use pack::{entry_count, pack, unpack};
pub use page::{ChangesPage, Item, Page};
pub use request::{
    At, ChangesFrom, ChangesRequest, Consistency, JoinProof, PROTOCOL_VERSION, Query, Request,
    ScanRequest,
};
pub use response::{DryRun, ErrorReply, QueryReply, ReplayedCall, Response};
pub use scan_token::ScanToken;
pub use timed::Timed;
pub use token::TokenError;
pub use watch_token::WatchToken;
