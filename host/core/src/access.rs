//! Role-based access control (RBAC): permissions, roles and principals.
//!
//! ```text
//! client's key  ->  principal `till`, roles `sales`, `catalog`  ->  call:shop:sell, read:catalog/*
//! ```
//!
//! Like the placement map, the [`AccessList`] is stored under one key in the system group, so every
//! node has a copy. Guarantees that client keys that are not in the list have no permissions, and
//! that principals cannot remove their own administrator access. Out of scope: the permissions that
//! requests need (`authorize.rs`) and enforcement (`aspen-node`).

mod audit;
mod grant;
mod list;
mod permission;
mod policy;
mod share;
mod signature;
mod table_scope;

pub use audit::{AUDIT_PREFIX, AuditEvent, AuditKind, is_audit_range};
pub use grant::Grant;
pub use list::{
    ACCESS_KEY, AccessChange, AccessError, AccessEvent, AccessList, PreviousKey, Principal,
};
pub use permission::{Permission, PermissionError, RunMode};
pub use policy::{Policy, PrincipalPolicy};
pub use share::{Ledger, Tenant, is_within_share, share_of};
pub use signature::Signature;
pub(crate) use table_scope::maintains_global_entry;
pub use table_scope::{
    KeyAccess, any_covers, covers, describe_table_keys, is_global_entry, is_table_schema,
    table_pattern,
};
