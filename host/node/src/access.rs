//! Access control: connections, RBAC, budgets, signed components and the audit log.
//!
//! Checks read only this node's copy of the access list, so they need no network messages. A
//! partitioned node stops serving clients when its copy expires. A revocation is acknowledged only
//! when every node either has applied it or holds an expired copy. The state machine uses only the
//! permissions recorded in the entry, so replicas cannot diverge.
//!
//! Guarantees a single enforcement point: `node/serve.rs` checks every client request here, before
//! executing it and again before responding. Out of scope: which permission a request needs
//! (`aspen_protocol::authorize`).

pub mod administration;
pub mod audit;
mod audit_queue;
pub mod audit_range;
pub mod budgets;
mod change;
mod check;
mod connections;
mod control;
mod grants;
mod list_cache;
mod metering;
mod signatures;
mod tenants;
mod usage;

pub use change::{change, list, policy};
pub use check::{
    Author, allowed, author, check_not_expired, ensure_current, is_about_node, scope_of, stamp,
    try_refresh,
};
pub use connections::{admit_connection, revoked};
pub use control::AccessControl;
pub use grants::Grants;
pub use list_cache::{follow, is_settled, load_at_startup};
pub use metering::replicate_budgets;
pub use signatures::{add_signature, check_signature};
pub use tenants::{Sender, holdings, quotas};
pub use usage::{KnownClient, Meter};
