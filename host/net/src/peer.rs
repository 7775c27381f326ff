//! The identity of a peer and the address that it listens on.
//!
//! A [`PeerId`] is an ed25519 public key, and a connected peer has proved that it holds the secret
//! key. A [`PeerAddr`] adds the network address. A wrong address can cause a connection failure,
//! but never allows impersonation. Text format: 64 hex digits for a `PeerId`, and
//! `hex@127.0.0.1:4000` or `hex@n1.example:4000` for a `PeerAddr`.
//!
//! Any 32 bytes are accepted as a `PeerId`; invalid curve points are detected when dialing.

use std::{fmt, str::FromStr};

use aspen_core::error_text::debug_is_text;
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};
use snafu::{OptionExt, Snafu};

use crate::address::{Address, AddressError};

/// An ed25519 public key, the identity of a node or a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PeerId([u8; 32]);

/// A peer and the address at which others reach it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PeerAddr {
    /// The identity of the peer.
    pub id: PeerId,
    pub addr: Address,
}

/// The string is not a valid `PeerId` or `PeerAddr`.
#[derive(Snafu, Clone, PartialEq, Eq)]
pub enum PeerParseError {
    /// The identity is not 64 hex digits.
    #[snafu(display("invalid peer ID: expected 64 hex digits, got {chars} characters"))]
    Id {
        /// Length of the input in characters.
        chars: usize,
    },
    /// The `@` between the identity and the address is missing.
    #[snafu(display("invalid peer address: expected id@host:port"))]
    Separator,
    /// The part after `@` is not a valid address.
    #[snafu(display("invalid peer address: {source}"), context(false))]
    Addr { source: AddressError },
}

debug_is_text!(PeerParseError);

impl PeerId {
    /// Creates an id from the 32 bytes of a public key.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the 32 bytes of the public key.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER_PERMISSIVE.encode(&self.0))
    }
}

impl fmt::Debug for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for PeerId {
    type Err = PeerParseError;

    fn from_str(text: &str) -> Result<Self, PeerParseError> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok();
        let bytes = bytes.and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
        bytes.map(Self).context(IdSnafu { chars: text.chars().count() })
    }
}

impl fmt::Display for PeerAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, self.addr)
    }
}

impl fmt::Debug for PeerAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for PeerAddr {
    type Err = PeerParseError;

    fn from_str(text: &str) -> Result<Self, PeerParseError> {
        let (id, addr) = text.split_once('@').context(SeparatorSnafu)?;
        Ok(Self { id: id.parse()?, addr: addr.parse()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "0707070707070707070707070707070707070707070707070707070707070707";

    #[test]
    fn text_formats_round_trip() {
        for addr in ["127.0.0.1:4000", "[::1]:65535", "n1.example:4000"] {
            let text = format!("{HEX}@{addr}");
            let peer: PeerAddr = text.parse().unwrap();
            assert_eq!(peer.id, PeerId::from_bytes([7; 32]));
            assert_eq!(peer.to_string(), text);
        }
        assert_eq!(HEX.to_uppercase().parse::<PeerId>().unwrap().to_string(), HEX);
    }

    #[test]
    fn invalid_text_is_rejected() {
        let check = |text: &str, expect: &str| {
            assert_eq!(text.parse::<PeerAddr>().unwrap_err().to_string(), expect, "{text:?}");
        };
        check(HEX, "invalid peer address: expected id@host:port");
        let no_port =
            "invalid peer address: \"localhost\" is not a valid address; expected host:port";
        check(&format!("{HEX}@localhost"), no_port);
        check("@1.2.3.4:5", "invalid peer ID: expected 64 hex digits, got 0 characters");
        check("07ü@1.2.3.4:5", "invalid peer ID: expected 64 hex digits, got 3 characters");
        let long = "invalid peer ID: expected 64 hex digits, got 66 characters";
        check(&format!("{HEX}07@1.2.3.4:5"), long);
    }

    #[test]
    fn wire_format_is_stable() {
        let peer: PeerAddr = format!("{HEX}@127.0.0.1:4000").parse().unwrap();
        let mut expect = vec![7; 32];
        expect.extend([0, 127, 0, 0, 1, 0xa0, 0x1f]); // V4, the octets, 4000 as a varint
        assert_eq!(postcard::to_stdvec(&peer).unwrap(), expect);
        assert_eq!(postcard::from_bytes::<PeerAddr>(&expect).unwrap(), peer);
        let peer: PeerAddr = format!("{HEX}@n1:4000").parse().unwrap();
        expect.truncate(32);
        expect.extend([2, 2, b'n', b'1', 0xa0, 0x1f]); // a name, its length, the name, the port
        assert_eq!(postcard::to_stdvec(&peer).unwrap(), expect);
        assert_eq!(postcard::from_bytes::<PeerAddr>(&expect).unwrap(), peer);
    }
}
