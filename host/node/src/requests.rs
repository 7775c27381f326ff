//! Answers to clients: each request is checked, finds its replica, and is done or refused.
//!
//! `serve.rs` is the one match over all requests; each other file answers one kind.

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
mod rehearse;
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
