//! [`Signature`]: a publisher's word that a component may run under a name.
//!
//! The signature is detached, so the hash of the component stays. Leaves out the mathematics (`aspen-net`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{Caller, ComponentHash, Name};

/// A signature of a component for one name. It holds in every cluster that has the publisher.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    pub component: ComponentHash,
    /// The public key of the publisher.
    pub publisher: Caller,
    /// Ed25519 (RFC 8032) over [`Signature::message`]: 64 bytes.
    pub bytes: Bytes,
}

impl Signature {
    /// Returns the text that is signed. Its first words keep the signature from serving another purpose.
    pub fn message(name: &Name, component: ComponentHash) -> String {
        format!("aspen component 1 {name} {component}")
    }
}
