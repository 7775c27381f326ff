//! The ids of components: [`ComponentHash`], and [`ComponentRef`] for a hash or a name.
//!
//! A hash always means the same bytes. A name means the component that its alias points to when the
//! entry is applied; see [`crate::view::Alias`].

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use snafu::{Snafu, ensure};

use crate::error_text::debug_is_text;
use crate::ids::caller::CallerPrincipal;
use crate::ids::hex::hex;
use crate::ids::name::{Name, NameError};
use crate::key::Pattern;

/// The hash of a component: SHA-256 of its bytes as uploaded.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ComponentHash([u8; 32]);

impl ComponentHash {
    /// Hashes a component's bytes.
    pub fn of(bytes: &[u8]) -> Self {
        use sha2::Digest as _;
        Self(sha2::Sha256::digest(bytes).into())
    }

    /// Wraps a stored hash.
    pub const fn new(hash: [u8; 32]) -> Self {
        Self(hash)
    }

    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// The error for a text that is not 64 hexadecimal digits.
#[derive(Snafu, PartialEq, Eq)]
#[snafu(display("a component's hash has 64 hexadecimal digits"))]
pub struct HashError;

debug_is_text!(HashError);

impl std::str::FromStr for ComponentHash {
    type Err = HashError;

    fn from_str(text: &str) -> Result<Self, HashError> {
        let mut hash = [0; 32];
        ensure!(text.len() == 64 && text.bytes().all(|c| c.is_ascii_hexdigit()), HashSnafu);
        for (at, byte) in hash.iter_mut().enumerate() {
            let digits = &text[2 * at..2 * at + 2];
            *byte = u8::from_str_radix(digits, 16).map_err(|_| HashError)?;
        }
        Ok(Self(hash))
    }
}

impl fmt::Display for ComponentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        hex(&self.0, f)
    }
}

impl fmt::Debug for ComponentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ComponentHash({self})")
    }
}

/// The component that a call means.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ComponentRef {
    /// The component that the alias points to when the entry is applied.
    Name(Name),
    /// This component.
    Hash(ComponentHash),
    /// As `Name`, for a call whose function may touch only these keys. Leaders make it of `Name`, as the access list says.
    Confined { name: Name, keys: Vec<Pattern> },
    /// As `Name` or `Confined`, for a call by a principal. Leaders make it. Needs protocol version 2.
    NameFor { name: Name, keys: Option<Vec<Pattern>>, principal: Box<CallerPrincipal> },
    /// As `Hash`, in the same way.
    HashFor { hash: ComponentHash, principal: Box<CallerPrincipal> },
}

impl ComponentRef {
    /// Returns the name or the hash.
    pub fn id(&self) -> ComponentId<'_> {
        match self {
            Self::Name(name) | Self::Confined { name, .. } | Self::NameFor { name, .. } => {
                ComponentId::Name(name)
            }
            Self::Hash(hash) | Self::HashFor { hash, .. } => ComponentId::Hash(*hash),
        }
    }

    /// Returns the name, if the component is meant by one.
    pub fn name(&self) -> Option<&Name> {
        match self.id() {
            ComponentId::Name(name) => Some(name),
            ComponentId::Hash(_) => None,
        }
    }

    /// Returns the keys that the function may touch; `None`: every key.
    pub fn reach(&self) -> Option<&[Pattern]> {
        match self {
            Self::Confined { keys, .. } => Some(keys),
            Self::NameFor { keys, .. } => keys.as_deref(),
            Self::Name(_) | Self::Hash(_) | Self::HashFor { .. } => None,
        }
    }

    /// Returns the principal that makes the call.
    pub fn principal(&self) -> Option<&CallerPrincipal> {
        match self {
            Self::NameFor { principal, .. } | Self::HashFor { principal, .. } => Some(principal),
            Self::Name(_) | Self::Hash(_) | Self::Confined { .. } => None,
        }
    }

    /// Returns the same component with this reach and this principal, and no others. A hash has no reach.
    pub fn stamped(&self, keys: Option<Vec<Pattern>>, principal: Option<CallerPrincipal>) -> Self {
        match (self.id(), keys, principal.map(Box::new)) {
            (ComponentId::Hash(hash), _, None) => Self::Hash(hash),
            (ComponentId::Hash(hash), _, Some(principal)) => Self::HashFor { hash, principal },
            (ComponentId::Name(name), None, None) => Self::Name(name.clone()),
            (ComponentId::Name(name), Some(keys), None) => {
                Self::Confined { name: name.clone(), keys }
            }
            (ComponentId::Name(name), keys, Some(principal)) => {
                Self::NameFor { name: name.clone(), keys, principal }
            }
        }
    }

    /// Returns the component as its client named it.
    pub fn unstamped(&self) -> Cow<'_, Self> {
        match self {
            Self::Name(_) | Self::Hash(_) => Cow::Borrowed(self),
            _ => Cow::Owned(self.stamped(None, None)),
        }
    }
}

/// The name or the hash in a [`ComponentRef`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComponentId<'a> {
    Name(&'a Name),
    Hash(ComponentHash),
}

/// The begin of a text that means a hash.
const HASH_PREFIX: &str = "sha256:";

impl FromStr for ComponentRef {
    type Err = NameError;

    /// Parses a name, or `sha256:` and 64 hexadecimal digits.
    fn from_str(text: &str) -> Result<Self, NameError> {
        let Some(hash) = text.strip_prefix(HASH_PREFIX) else {
            return Name::new(text).map(ComponentRef::Name);
        };
        match hash.parse() {
            Ok(hash) => Ok(ComponentRef::Hash(hash)),
            // As a name it is refused for its colon.
            Err(_) => Name::new(text).map(ComponentRef::Name),
        }
    }
}

impl fmt::Display for ComponentRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id() {
            ComponentId::Name(name) => write!(f, "{name}"),
            ComponentId::Hash(hash) => write!(f, "{HASH_PREFIX}{hash}"),
        }
    }
}
