//! The envelope of a batch that one node forwards to another on behalf of a client.
//!
//! ```text
//! client ── 0xFF | To(n2) | batch ──> n1 ── 0xFF | From(client) | batch ──> n2
//!        <─ Answered | reply ────────    <─ Answered | reply ──────────────
//! ```
//!
//! Guarantees that the batch and its reply are carried unchanged, and that an envelope is never a
//! valid batch. Out of scope: choosing a forwarder (`aspen-client`) and access control
//! (`aspen-node`).

use std::net::IpAddr;

use aspen_core::codec::{append, take};
use aspen_core::ids::Caller;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first byte of a request envelope. The first byte of a batch is its format version.
const MARKER: u8 = 0xFF;

/// One of the two hops of a forwarded batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hop {
    /// From the client to the forwarder, for the member whose public key is `node`.
    To { node: Caller, deadline_ms: u32 },
    /// From the forwarder to that member, with the client's public key and IP address.
    From { client: Caller, ip: Option<IpAddr> },
}

/// The result of forwarding a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Forwarded {
    /// The destination's reply follows.
    Responded,
    /// The destination does not admit the client. The reason follows, in UTF-8.
    Refused,
    /// The batch was not executed, because the destination has too many forwarded requests.
    Busy,
    /// The batch was not executed, because the forwarder cannot reach the destination.
    NotDelivered,
    /// The batch may have been executed.
    Lost,
}

/// Puts a batch in an envelope.
pub fn encode_request(hop: Hop, batch: &[u8]) -> Bytes {
    with_header(&(MARKER, hop), batch)
}

/// Returns the hop and the batch, or `None` if `bytes` is not an envelope.
pub fn decode_request(bytes: &Bytes) -> Option<(Hop, Bytes)> {
    let (hop, batch) = take(bytes.strip_prefix(&[MARKER])?).ok()?;
    Some((hop, bytes.slice_ref(batch)))
}

/// Encodes the reply to an envelope.
pub fn encode_reply(result: Forwarded, body: &[u8]) -> Bytes {
    with_header(&result, body)
}

/// Decodes the reply to an envelope. An undecodable reply counts as lost.
pub fn decode_reply(bytes: &Bytes) -> (Forwarded, Bytes) {
    let (result, body) = take(bytes).unwrap_or((Forwarded::Lost, &[]));
    (result, bytes.slice_ref(body))
}

fn with_header(header: &impl Serialize, body: &[u8]) -> Bytes {
    let mut bytes = vec![];
    append(&mut bytes, header);
    bytes.extend_from_slice(body);
    bytes.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envelopes_are_pinned() {
        let key = Caller::new([7; 32]);
        let batch = Bytes::from_static(b"b");
        let to = Hop::To { node: key, deadline_ms: 5 };
        let from = Hop::From { client: key, ip: Some([10, 0, 0, 1].into()) };
        for (hop, tag, rest) in [(to, 0, &[5][..]), (from, 1, &[1, 0, 10, 0, 0, 1])] {
            let bytes = encode_request(hop, &batch);
            assert_eq!(bytes, [&[0xFF, tag][..], &[7; 32], rest, b"b"].concat());
            assert_eq!(decode_request(&bytes), Some((hop, batch.clone())));
        }
        use Forwarded::*;
        for (tag, result) in (0..).zip([Responded, Refused, Busy, NotDelivered, Lost]) {
            assert_eq!(encode_reply(result, &batch), vec![tag, b'b']);
        }
        assert_eq!(decode_reply(&Bytes::new()).0, Lost);
    }
}
