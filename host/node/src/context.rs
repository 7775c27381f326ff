//! The state that every part of a running node shares.
//!
//! [`NodeContext`] (`node_context.rs`) holds the node's replicas, placement map, access lists,
//! admission control and the transactions it drives. `find.rs` finds the replica for a request or
//! explains the rejection. Out of scope: startup and shutdown (`node.rs`).

mod access;
mod attempts;
mod budgets;
mod recorder;
mod find;
mod grants;
mod hot_keys;
mod member_transport;
mod node_context;
mod opener;
mod audit_queue;
mod slot;
mod usage;

pub use access::{Access, Members, Operators, removal_notice};
pub use attempts::AttemptGuard;
pub use audit_queue::AuditQueue;
pub use find::{find, led, led_and_ready};
pub use member_transport::MemberTransport;
pub use node_context::NodeContext;
pub use opener::ReplicaOpener;
pub use usage::{KnownClient, Meter};
