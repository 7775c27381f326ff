//! Fuzzes the strings that users pass around: tickets, scan tokens and watch tokens.
//!
//! A corrupt string yields a typed error. Anything that parses round-trips, even malicious input
//! with a valid checksum.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use aspen_core::codec::encode;
use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_fuzz::{allocated, mutated};
use aspen_net::{PeerAddr, PeerId, Secret, Ticket};
use aspen_protocol::{ScanToken, TokenError, WatchToken};
use proptest::prelude::*;

/// Maximum number of bytes that parsing may allocate for copies of the input and error messages.
const ALLOC_BYTES_MAX: usize = 64 << 10;

fn ticket() -> Ticket {
    let node = |number: u8| PeerAddr {
        id: PeerId::from_bytes([number; 32]),
        addr: std::net::SocketAddr::from(([127, 0, 0, 1], 4000 + u16::from(number))).into(),
    };
    let nodes = vec![node(1), node(2), node(3)];
    Ticket::new(7, nodes, Some(Secret::from_bytes([9; 32]))).unwrap()
}

fn token() -> ScanToken {
    let range = KeyRange { start: "some/key".into(), end: Some("some/other".into()) };
    ScanToken::new(7, range, true)
}

fn watch_token() -> WatchToken {
    let reported = (0..3).map(|shard| (ShardId::new(shard), Revision::new(300)));
    WatchToken::new(7, KeyRange::prefix("some/"), reported.collect())
}

/// Mutated strings. Invalid UTF-8 becomes replacement characters.
fn texts(valid: String) -> impl Strategy<Value = String> {
    mutated(vec![valid.into_bytes()]).prop_map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// Encodes `content` as a ticket with a valid checksum.
fn sealed_ticket(content: &[u8]) -> String {
    let checksum = (seahash(content) as u32).to_be_bytes();
    let bits: String = content.iter().chain(&checksum).map(|byte| format!("{byte:08b}")).collect();
    let letter = |five: &[u8]| {
        let five = format!("{:0<5}", std::str::from_utf8(five).unwrap());
        let digit = u8::from_str_radix(&five, 2).unwrap();
        char::from(b"abcdefghijklmnopqrstuvwxyz234567"[usize::from(digit)])
    };
    let text: String = bits.as_bytes().chunks(5).map(letter).collect();
    format!("aspen1{text}")
}

/// Encodes `content` as a token with a valid checksum.
fn sealed_token(kind: &str, content: &[u8]) -> String {
    let checksum = seahash(content).to_be_bytes();
    let hex: String = checksum.iter().chain(content).map(|byte| format!("{byte:02x}")).collect();
    format!("{kind}1-{hex}")
}

/// The version and payload of a ticket, without the checksum.
fn ticket_content() -> Vec<u8> {
    let text = ticket().to_string();
    let digit = |letter: u8| match letter {
        b'a'..=b'z' => letter - b'a',
        _ => letter - b'2' + 26,
    };
    let bits: String =
        text["aspen1".len()..].bytes().map(|letter| format!("{:05b}", digit(letter))).collect();
    let byte = |eight: &[u8]| u8::from_str_radix(std::str::from_utf8(eight).unwrap(), 2).unwrap();
    let mut bytes: Vec<u8> = bits.as_bytes().chunks_exact(8).map(byte).collect();
    bytes.truncate(bytes.len() - 4);
    bytes
}

fn seahash(bytes: &[u8]) -> u64 {
    seahash::hash(bytes)
}

fn read_ticket(text: &str) -> Result<Option<Ticket>, TestCaseError> {
    let (asked, read) = allocated(|| text.parse::<Ticket>());
    prop_assert!(asked <= ALLOC_BYTES_MAX, "{asked} bytes asked for");
    let Ok(read) = read else { return Ok(None) };
    prop_assert_eq!(read.to_string().parse::<Ticket>(), Ok(read.clone()));
    Ok(Some(read))
}

fn read_token<T>(text: &str) -> Result<Option<T>, TestCaseError>
where
    T: FromStr<Err = TokenError> + Display + Debug + PartialEq,
{
    let (asked, read) = allocated(|| text.parse::<T>());
    prop_assert!(asked <= ALLOC_BYTES_MAX, "{asked} bytes asked for");
    let Ok(read) = read else { return Ok(None) };
    let again = read.to_string().parse::<T>();
    prop_assert_eq!(again.as_ref(), Ok(&read));
    Ok(Some(read))
}

#[test]
fn fuzz_texts_checksums_match_the_real_encoder() {
    assert_eq!(sealed_ticket(&ticket_content()), ticket().to_string());
    assert_eq!(sealed_token("scan", &encode(&token())), token().to_string());
    assert_eq!(sealed_token("watch", &encode(&watch_token())), watch_token().to_string());
}

proptest! {
    #![proptest_config(aspen_fuzz::cases(40_000))]

    #[test]
    fn fuzz_texts_random(text in "(aspen1|scan1-|watch1-|)[a-z2-7A-Z0189 =\\PC]{0,80}") {
        prop_assert_eq!(read_ticket(&text)?, None);
        prop_assert_eq!(read_token::<ScanToken>(&text)?, None);
        prop_assert_eq!(read_token::<WatchToken>(&text)?, None);
    }

    #[test]
    fn fuzz_texts_corrupt_tickets_are_refused(text in texts(ticket().to_string())) {
        if let Some(read) = read_ticket(&text)? {
            prop_assert_eq!(read, ticket());
        }
    }

    #[test]
    fn fuzz_texts_corrupt_tokens_are_refused(text in texts(token().to_string())) {
        if let Some(read) = read_token::<ScanToken>(&text)? {
            prop_assert_eq!(read, token());
        }
    }

    #[test]
    fn fuzz_texts_corrupt_watch_tokens_are_refused(text in texts(watch_token().to_string())) {
        if let Some(read) = read_token::<WatchToken>(&text)? {
            prop_assert_eq!(read, watch_token());
        }
    }

    #[test]
    fn fuzz_texts_forged_tickets(content in mutated(vec![ticket_content()])) {
        read_ticket(&sealed_ticket(&content))?;
    }

    #[test]
    fn fuzz_texts_forged_tokens(content in mutated(vec![encode(&token()).to_vec()])) {
        if let Some(read) = read_token::<ScanToken>(&sealed_token("scan", &content))? {
            let opened = read.open(7);
            let is_foreign = matches!(opened, Err(TokenError::OtherCluster { .. }));
            prop_assert!(opened.is_ok() || is_foreign);
        }
    }

    #[test]
    fn fuzz_texts_forged_watch_tokens(content in mutated(vec![encode(&watch_token()).to_vec()])) {
        read_token::<WatchToken>(&sealed_token("watch", &content))?;
    }
}
