//! [`Signature`]: a publisher's approval for a component to run under an alias.
//!
//! The signature is detached, so the component's hash is unchanged. Out of scope: cryptography
//! (`aspen-net`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{Caller, ComponentHash, Name};

/// A component's signature for one alias. Valid in every cluster that trusts the publisher.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    pub component: ComponentHash,
    /// The public key of the publisher.
    pub publisher: Caller,
    /// The 64-byte Ed25519 signature (RFC 8032) of [`Signature::message`].
    pub bytes: Bytes,
}

impl Signature {
    /// Returns the message to sign. Its prefix provides domain separation.
    pub fn message(name: &Name, component: ComponentHash) -> String {
        format!("aspen component 1 {name} {component}")
    }
}
