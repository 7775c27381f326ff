//! [`Caller`]: the key of the client that sent a request. [`Owner`]: that client's principal.
//!
//! Out of scope: authentication, which the encrypted connection provides (`aspen-net`).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::hex::hex;
use crate::ids::name::Name;

/// The client that sent a request: the connection's ed25519 public key, or all zeros for an
/// in-process client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Caller([u8; 32]);

/// A caller's identity in the access list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallerPrincipal {
    pub name: Name,
    /// The principal's roles, sorted and deduplicated.
    pub roles: Vec<Name>,
}

/// The principal that holds a lease, a session or another shared resource.
///
/// The value is the SeaHash of the principal's name, so it stays the same across key rotations and
/// restores. Only administrators choose names, so the hash need not resist forgery.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Owner(u64);

impl Owner {
    /// The owner shared by all administrators, the nodes, and every client of a cluster without an
    /// access list.
    pub const ADMIN: Owner = Owner(0);

    /// Returns the owner for a principal that is not an administrator.
    pub fn of(principal: &Name) -> Owner {
        Owner(seahash::hash(principal.as_str().as_bytes()).max(1))
    }

    /// Wraps a stored number.
    pub const fn new(number: u64) -> Owner {
        Owner(number)
    }

    pub const fn get(self) -> u64 {
        self.0
    }

    pub const fn is_admin(self) -> bool {
        self.0 == 0
    }

    /// Returns true if this owner may use a resource held by `holder`.
    pub fn may_use(self, holder: Owner) -> bool {
        self.is_admin() || self == holder
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#018x}", self.0)
    }
}

impl Caller {
    /// The application that embeds a node, which has no connection.
    pub const LOCAL: Caller = Caller([0; 32]);

    /// Wraps a public key.
    pub const fn new(key: [u8; 32]) -> Self {
        Self(key)
    }

    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        hex(&self.0, f)
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Caller({self})")
    }
}
