//! A ticket: one line of text with a cluster's addresses and, optionally, a credential.
//!
//! ```text
//! aspen1 + base32( version u8 | postcard(cluster, nodes, secret, relay) | checksum u32 )
//! ```
//!
//! The encoding is unpadded base32 (RFC 4648), written in lowercase and parsed in either case. The
//! checksum is the low half of the SeaHash of version and body, big-endian. Its position is the
//! same in all versions, so a corrupt ticket is never mistaken for a ticket in a newer format.
//!
//! Guarantees that corruption is detected. Out of scope: authenticating the issuer. A ticket with a
//! secret is a credential: `Debug` hides the secret, but the text form includes it.

use std::{fmt, str::FromStr};

use aspen_core::error_text::debug_is_text;
use data_encoding::{BASE32_NOPAD_NOCASE, DecodeError};
use serde::{Deserialize, Serialize};
use snafu::{OptionExt, ResultExt, Snafu, ensure};

use crate::limits::{TICKET_BYTES_MAX, TICKET_NODES_MAX};
use crate::peer::PeerAddr;
use crate::relay::Relay;
use crate::secret::Secret;

const PREFIX: &str = "aspen1";
const VERSION: u8 = 1;

/// The information needed to connect to a cluster.
///
/// Invariant: 1 to [`TICKET_NODES_MAX`] nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ticket {
    cluster: u128,
    nodes: Vec<PeerAddr>,
    secret: Option<Secret>,
    relay: Option<Relay>,
}

/// An error in parsing or creating a ticket.
#[derive(Snafu, Clone, PartialEq, Eq)]
pub enum TicketError {
    /// The text does not begin with `aspen1`.
    #[snafu(display("ticket must start with {PREFIX}"))]
    Prefix,
    /// The text is too long to be a ticket.
    #[snafu(display("ticket is {bytes} bytes; the limit is {limit}"))]
    TooLong {
        /// The length of the text in bytes.
        bytes: usize,
        /// [`TICKET_BYTES_MAX`].
        limit: usize,
    },
    /// The text is not base32, or is truncated within a character group.
    #[snafu(display("ticket is corrupt or truncated: invalid base32"))]
    Encoding {
        /// The position and kind of the decoding error.
        source: DecodeError,
    },
    /// The checksum does not match: the ticket is truncated or corrupt.
    #[snafu(display("ticket is corrupt or truncated: checksum mismatch"))]
    Checksum,
    /// The ticket uses a format version that this binary does not support.
    #[snafu(display(
        "unsupported ticket version {version}; this binary supports version {VERSION}"
    ))]
    Version { version: u8 },
    /// The checksum matches but the content is invalid, which indicates a bug in the application
    /// that wrote the ticket.
    #[snafu(display("ticket is malformed"))]
    Content { source: postcard::Error },
    /// The ticket lists no nodes, or too many.
    #[snafu(display("ticket lists {count} nodes; expected 1 to {TICKET_NODES_MAX}"))]
    Nodes {
        /// The number of nodes listed.
        count: usize,
    },
}

debug_is_text!(TicketError);

#[derive(Serialize, Deserialize)]
struct Content {
    cluster: u128,
    nodes: Vec<PeerAddr>,
    secret: Option<[u8; 32]>,
    relay: Option<Relay>,
}

impl Ticket {
    /// The cluster ID of a ticket that was made before its cluster. Such a ticket is valid for
    /// whichever cluster its nodes belong to; their keys still authenticate them.
    pub const ANY_CLUSTER: u128 = 0;

    /// Makes a ticket for a cluster that is reached through `nodes`.
    pub fn new(
        cluster: u128,
        nodes: Vec<PeerAddr>,
        secret: Option<Secret>,
    ) -> Result<Self, TicketError> {
        let count = nodes.len();
        ensure!((1..=TICKET_NODES_MAX).contains(&count), NodesSnafu { count });
        Ok(Self { cluster, nodes, secret, relay: None })
    }

    /// Sets the relay through which the nodes can be reached.
    #[must_use]
    pub fn with_relay(self, relay: Option<Relay>) -> Self {
        Self { relay, ..self }
    }

    /// Returns the cluster's relay, if it has one.
    pub fn relay(&self) -> Option<&Relay> {
        self.relay.as_ref()
    }

    /// Returns the identity of the cluster, or [`Self::ANY_CLUSTER`].
    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// Returns true if the ticket may be used with this cluster.
    pub fn is_for(&self, cluster: u128) -> bool {
        self.cluster == cluster || self.cluster == Self::ANY_CLUSTER
    }

    /// Returns the seed nodes.
    pub fn nodes(&self) -> &[PeerAddr] {
        &self.nodes
    }

    /// Returns the client's secret key, if the ticket has one.
    pub fn secret(&self) -> Option<&Secret> {
        self.secret.as_ref()
    }
}

/// Formats the ticket as text, including its secret.
impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let content = Content {
            cluster: self.cluster,
            nodes: self.nodes.clone(),
            secret: self.secret.as_ref().map(Secret::to_bytes),
            relay: self.relay.clone(),
        };
        let content = postcard::to_stdvec(&content).map_err(|_| fmt::Error)?;
        f.write_str(&text_of(VERSION, &content))
    }
}

impl FromStr for Ticket {
    type Err = TicketError;

    fn from_str(text: &str) -> Result<Self, TicketError> {
        let bytes = text.len();
        ensure!(bytes <= TICKET_BYTES_MAX, TooLongSnafu { bytes, limit: TICKET_BYTES_MAX });
        let (prefix, rest) = text.split_at_checked(PREFIX.len()).context(PrefixSnafu)?;
        ensure!(prefix.eq_ignore_ascii_case(PREFIX), PrefixSnafu);
        let bytes = BASE32_NOPAD_NOCASE.decode(rest.as_bytes()).context(EncodingSnafu)?;

        let (signed, checksum) = bytes.split_last_chunk::<4>().context(ChecksumSnafu)?;
        ensure!(checksum_of(signed) == *checksum, ChecksumSnafu);
        let (&version, content) = signed.split_first().context(ChecksumSnafu)?;
        ensure!(version == VERSION, VersionSnafu { version });

        let (content, rest) =
            postcard::take_from_bytes::<Content>(content).context(ContentSnafu)?;
        if !rest.is_empty() {
            return Err(postcard::Error::DeserializeBadEncoding).context(ContentSnafu);
        }
        let Content { cluster, nodes, secret, relay } = content;
        Ok(Self::new(cluster, nodes, secret.map(Secret::from_bytes))?.with_relay(relay))
    }
}

fn text_of(version: u8, content: &[u8]) -> String {
    let mut bytes = vec![version];
    bytes.extend_from_slice(content);
    bytes.extend_from_slice(&checksum_of(&bytes));
    let mut text = PREFIX.to_owned();
    text.push_str(&BASE32_NOPAD_NOCASE.encode(&bytes).to_ascii_lowercase());
    text
}

fn checksum_of(bytes: &[u8]) -> [u8; 4] {
    // The cast deliberately truncates the hash to its low 32 bits.
    (seahash::hash(bytes) as u32).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use proptest::prelude::*;

    use super::*;
    use crate::limits::{RELAY_CA_BYTES_MAX, RELAY_URL_BYTES_MAX};
    use crate::peer::PeerId;

    const GOLDEN: &str = "aspen1ahxzxl6n7cwndeibaedqobyha4dqobyha4dqobyha4dqobyha4dqobyha4dqobyha4d\
        qoad7aaaadia7aeeqscijbeeqscijbeeqscijbeeqscijbeeqscijbeeqscijbeeqsackaywma";

    fn golden() -> Ticket {
        let addr = "127.0.0.1:4000".parse().unwrap();
        let nodes = vec![PeerAddr { id: PeerId::from_bytes([7; 32]), addr }];
        Ticket::new(0x0123_4567_89ab_cdef, nodes, Some(Secret::from_bytes([9; 32]))).unwrap()
    }

    #[test]
    fn text_format_is_stable() {
        assert_eq!(golden().to_string(), GOLDEN);
        assert_eq!(GOLDEN.parse(), Ok(golden()));
        assert_eq!(GOLDEN.to_uppercase().parse(), Ok(golden()));
    }

    #[test]
    fn debug_hides_the_secret() {
        let text = format!("{:?}", golden());
        assert!(text.contains("Secret(..)"));
        assert!(!text.contains("9, 9"));
    }

    #[test]
    fn invalid_text_is_rejected() {
        let check = |text: &str, expect: TicketError| {
            assert_eq!(text.parse::<Ticket>(), Err(expect), "{text}");
        };
        check("", TicketError::Prefix);
        check("aspe", TicketError::Prefix);
        check("aspen2mfrgg", TicketError::Prefix);
        check("aspenü", TicketError::Prefix);
        check("aspen1", TicketError::Checksum);
        check("aspen1mfrgg", TicketError::Checksum);
        let long = TicketError::TooLong { bytes: TICKET_BYTES_MAX + 1, limit: TICKET_BYTES_MAX };
        check(&"a".repeat(TICKET_BYTES_MAX + 1), long);
        check(&text_of(2, b"later"), TicketError::Version { version: 2 });
        assert!(matches!("aspen1m!rgg".parse::<Ticket>(), Err(TicketError::Encoding { .. })));
        let bad = text_of(VERSION, b"\x80").parse::<Ticket>();
        assert!(matches!(bad, Err(TicketError::Content { .. })));
    }

    #[test]
    fn content_is_validated_despite_a_valid_checksum() {
        let none = Content { cluster: 1, nodes: vec![], secret: None, relay: None };
        let none = postcard::to_stdvec(&none).unwrap();
        assert_eq!(text_of(1, &none).parse::<Ticket>(), Err(TicketError::Nodes { count: 0 }));
        let many = vec![golden().nodes()[0]; TICKET_NODES_MAX + 1];
        assert_eq!(Ticket::new(1, many, None), Err(TicketError::Nodes { count: 17 }));
        let mut longer = postcard::to_stdvec(&Content {
            cluster: 1,
            nodes: golden().nodes,
            secret: None,
            relay: None,
        });
        longer.as_mut().unwrap().push(0);
        let longer = text_of(1, &longer.unwrap()).parse::<Ticket>();
        assert!(matches!(longer, Err(TicketError::Content { .. })));
    }

    #[test]
    fn the_largest_ticket_fits() {
        let name = ["a"; 4].map(|letter| letter.repeat(62)).join(".");
        let addr = format!("{name}.a:65535").parse().unwrap();
        let nodes = vec![PeerAddr { id: PeerId::from_bytes([255; 32]), addr }; TICKET_NODES_MAX];
        let largest = Ticket::new(u128::MAX, nodes, Some(Secret::generate())).unwrap();
        let url = "u".repeat(RELAY_URL_BYTES_MAX);
        let ca = Some(vec![255; RELAY_CA_BYTES_MAX]);
        let largest = largest.with_relay(Some(Relay { url, token: None, ca }));
        assert_eq!(largest.to_string().parse(), Ok(largest));
    }

    fn any_ticket() -> impl Strategy<Value = Ticket> {
        let node = (any::<[u8; 32]>(), any::<SocketAddr>()).prop_map(|(id, mut addr)| {
            // A ticket does not store the IPv6 scope ID or flow label.
            if let SocketAddr::V6(v6) = &mut addr {
                v6.set_scope_id(0);
                v6.set_flowinfo(0);
            }
            PeerAddr { id: PeerId::from_bytes(id), addr: addr.into() }
        });
        let nodes = prop::collection::vec(node, 1..=TICKET_NODES_MAX);
        (any::<u128>(), nodes, any::<Option<[u8; 32]>>()).prop_map(|(cluster, nodes, secret)| {
            Ticket::new(cluster, nodes, secret.map(Secret::from_bytes)).unwrap()
        })
    }

    proptest! {
        #[test]
        fn every_ticket_round_trips(ticket in any_ticket()) {
            prop_assert_eq!(ticket.to_string().parse(), Ok(ticket));
        }

        #[test]
        fn corrupt_ticket_is_rejected(at in 0..GOLDEN.len(), to in "[a-z2-7]") {
            let mut text = GOLDEN.to_owned();
            text.replace_range(at..=at, &to);
            prop_assert_eq!(text == GOLDEN, text.parse::<Ticket>().is_ok());
        }

        #[test]
        fn truncated_ticket_is_rejected(at in 0..GOLDEN.len()) {
            prop_assert!(GOLDEN[..at].parse::<Ticket>().is_err());
        }
    }
}
