//! The address of a peer: an IP address or a host name, with a UDP port.
//!
//! Names are resolved on every dial (`quic/dial.rs`), so a host's IP address may change. Text
//! format: `127.0.0.1:4000`, `[::1]:4000`, `n1.example:4000`. The binary format matches
//! `SocketAddr`, with a third variant for names.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::str::FromStr;

use aspen_core::error_text::debug_is_text;
use aspen_core::placement::is_host_name;
use aspen_core::sync::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use snafu::{OptionExt, Snafu};

/// The network address of a peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Address {
    /// An IP address and a port.
    Ip(SocketAddr),
    /// A host name and a port.
    Name(HostName, u16),
}

/// A host name.
///
/// Addresses are copied often, so names are interned for the lifetime of the process. There are few
/// distinct names, because a cluster has at most 16 nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostName(&'static str);

/// The string is not a valid address.
#[derive(Snafu, Clone, PartialEq, Eq)]
#[snafu(display("{text:?} is not a valid address; expected host:port"))]
pub struct AddressError {
    text: String,
}

debug_is_text!(AddressError);

impl Address {
    /// Returns the socket address, or `None` for a host name.
    pub fn socket(&self) -> Option<SocketAddr> {
        match self {
            Self::Ip(addr) => Some(*addr),
            Self::Name(..) => None,
        }
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        match self {
            Self::Ip(addr) => addr.port(),
            Self::Name(_, port) => *port,
        }
    }
}

impl HostName {
    /// Returns `None` if `text` is not a valid host name.
    pub fn new(text: &str) -> Option<HostName> {
        static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
        if !is_host_name(text) {
            return None;
        }
        let mut names = NAMES.lock();
        if let Some(known) = names.get(text) {
            return Some(HostName(known));
        }
        let name: &'static str = Box::leak(text.into());
        names.insert(name);
        Some(HostName(name))
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &'static str {
        self.0
    }
}

impl From<SocketAddr> for Address {
    fn from(addr: SocketAddr) -> Self {
        Self::Ip(addr)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(addr) => addr.fmt(f),
            Self::Name(name, port) => write!(f, "{}:{port}", name.0),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Debug for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if let Ok(addr) = text.parse::<SocketAddr>() {
            return Ok(Self::Ip(addr));
        }
        let named = || {
            let (name, port) = text.rsplit_once(':')?;
            Some(Self::Name(HostName::new(name)?, port.parse().ok()?))
        };
        named().context(AddressSnafu { text })
    }
}

/// The binary format of an address. The order of the variants determines their encoded tags.
#[derive(Serialize, Deserialize)]
enum AddressFormat {
    V4(SocketAddrV4),
    V6(SocketAddrV6),
    Name(String, u16),
}

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return serializer.collect_str(self);
        }
        let stored = match self {
            Self::Ip(SocketAddr::V4(addr)) => AddressFormat::V4(*addr),
            Self::Ip(SocketAddr::V6(addr)) => AddressFormat::V6(*addr),
            Self::Name(name, port) => AddressFormat::Name(name.0.to_owned(), *port),
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            return text.parse().map_err(de::Error::custom);
        }
        match AddressFormat::deserialize(deserializer)? {
            AddressFormat::V4(addr) => Ok(Self::Ip(addr.into())),
            AddressFormat::V6(addr) => Ok(Self::Ip(addr.into())),
            AddressFormat::Name(name, port) => {
                let name = HostName::new(&name);
                let name = name.ok_or_else(|| de::Error::custom("invalid host name"))?;
                Ok(Self::Name(name, port))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_ip_addresses_or_names() {
        for text in
            ["127.0.0.1:4000", "[::1]:4000", "n1:1", "aspen-0.db_x.svc.cluster.local.:65535"]
        {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        let long = format!("{}:1", "a".repeat(64));
        for text in [
            "",
            "n1",
            ":1",
            "n1:",
            "n1:65536",
            "1.2.3:4",
            "1.2.3.256:4",
            "::1:4",
            "a..b:1",
            "a b:1",
            &long,
        ] {
            assert!(text.parse::<Address>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn host_names_are_interned() {
        let one = HostName::new("once.example");
        let other = HostName::new("once.example");
        assert!(std::ptr::eq(one.unwrap().0, other.unwrap().0));
    }
}
