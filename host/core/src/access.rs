//! Who may do what: permissions, roles that hold them, and the keys of clients that hold roles.
//!
//! ```text
//! client's key  ->  principal `till`, roles `sales`, `catalog`  ->  call:shop:sell, read:catalog/*
//! ```
//!
//! The [`AccessList`] is the value of one key of the system group, as the placement map is, so every node has a copy.
//! Promises that a key which the list does not name has no permission, and that nobody changes their own. Leaves out
//! which permission a request needs (`authorize.rs`), and where it is checked (`aspen-node`).

mod audit;
mod grant;
mod list;
mod permission;
mod policy;
mod share;
mod signature;

pub use audit::{AUDIT_PREFIX, AuditEvent, AuditKind, is_audit_range};
pub use grant::Grant;
pub use list::{
    ACCESS_KEY, AccessChange, AccessError, AccessEvent, AccessList, PreviousKey, Principal,
};
pub use permission::{Permission, PermissionError, RunMode};
pub use policy::{Policy, PrincipalPolicy};
pub use share::{Ledger, Tenant, is_within_share, share_of};
pub use signature::Signature;
