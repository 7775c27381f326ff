//! Group commit of cross-shard transactions, calls and timers, on their coordinator's leader.
//!
//! ```text
//! requests.rs   runs a call for the first time, and submits it until it has an outcome
//! queues.rs     holds it until the next group starts
//! groups.rs     orders the members of a group, and commits them in one attempt
//! ```
//!
//! Out of scope: the two-phase commit of an attempt (`cross_shard`), and running functions
//! (`functions`).

mod groups;
mod queues;
mod requests;

pub use groups::GroupCommit;
pub use requests::{call_cross_shard, fire_cross_shard, transact_cross_shard};
