//! Client request handlers. Each request is validated, routed to a replica, and run or rejected.
//!
//! `serve.rs` is the entry point for all requests; the other files each handle one kind.

mod administration;
mod audit_range;
mod changes;
mod checked;
mod dispatch;
mod holdings;
mod lease;
mod metrics;
mod present;
mod query;
mod replay_call;
mod read;
mod sender;
mod serve;
mod slow;
mod span;
mod status;
mod verify;
mod write;

pub use metrics::metrics;
pub use read::read;
pub use serve::serve;
