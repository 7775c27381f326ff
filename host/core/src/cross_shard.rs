//! The message flow of a cross-shard transaction.
//!
//! [`ReadAhead`] discovers a function's reads, [`Split`] partitions a transaction by shard, and
//! [`Coordinator`] drives two-phase commit. All are pure state machines. Out of scope: sending
//! messages and awaiting responses (`aspen-node`).

mod copies;
mod split;
mod coordinator;
mod read_ahead;

pub use coordinator::{Action, Coordinator, CoordinatorReply, Event};
pub use copies::other_copies;
pub use read_ahead::{Need, ReadAhead};
pub use split::Split;
