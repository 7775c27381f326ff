//! Identifiers: distinct types for numbers, names and hashes.
//!
//! Guarantees that ids are small and ordered, and that each has one text format. Out of scope: the
//! objects that they identify.

mod hex;
mod number;
mod lease;
mod caller;
mod name;
mod component;
mod request;

pub use caller::{Caller, CallerPrincipal, Owner};
pub use component::{ComponentHash, ComponentRef, HashError};
pub(crate) use hex::hex;
pub use lease::{LeaseId, LeaseIdError};
pub use name::{Name, NameError};
pub use number::{
    CatalogVersion, Fuel, LayoutId, LogIndex, NodeId, ProfileId, Revision, SessionId, ShardId,
    Timestamp, Version, ViewId,
};
pub use request::{RequestId, TxnId};
