//! [`Claim`]: the idempotency key of a request, as carried by its log entries.
//!
//! Guarantees that two principals never share a record, except for the records that predate the
//! access list. Out of scope: the protocol (`apply/idempotency.rs`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::codec::encode;
use crate::ids::{Owner, Timestamp};

/// The first 128 bits of a SHA-256 hash. A principal can cause collisions only among its own keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint([u8; 16]);

/// A request's use of an idempotency key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The hash of the caller's key.
    pub key: Fingerprint,
    /// The hash of the request's arguments.
    pub arguments: Fingerprint,
    /// The tag hash that selects the shard on which the outcome is stored.
    pub anchor: u64,
    /// The entry time at which the outcome expires.
    pub expires: Timestamp,
    /// The result of a transaction closure, which is stored with the outcome.
    pub result: Bytes,
    /// The hash of the principal's name, even for an administrator. Set by the node.
    pub principal: Owner,
    /// The owner whose share the records count against. Set by the node.
    pub owner: Owner,
}

impl Fingerprint {
    /// Hashes the encoding of `item`.
    pub fn of(item: &impl Serialize) -> Fingerprint {
        let hash = Sha256::digest(encode(item));
        Fingerprint(std::array::from_fn(|at| hash[at]))
    }
}

impl Claim {
    /// The principal of every client in a cluster without an access list.
    pub const ANYONE: Owner = Owner::ADMIN;

    /// The principal of the nodes and their operators in a cluster with an access list.
    pub const OPERATOR: Owner = Owner::new(1);

    /// Returns the claim that the request would have made before the cluster had an access list.
    pub(crate) fn before_access_control(&self) -> Option<Claim> {
        (self.principal != Self::ANYONE).then(|| Claim { principal: Self::ANYONE, ..self.clone() })
    }

    /// Returns the tag hash that selects the shard on which the key is bound to its anchor.
    pub fn home(&self) -> u64 {
        seahash::hash(&self.key.0)
    }

    /// Returns the bytes that identify the key among those of all principals.
    pub(crate) fn id(&self) -> Vec<u8> {
        [&self.principal.get().to_be_bytes()[..], &self.key.0].concat()
    }
}
