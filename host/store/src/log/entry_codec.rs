//! The encoding of a log entry on disk.
//!
//! ```text
//! | format 1 | kind 1 | term 8 | leader 8 | index 8 | payload ...     integers little-endian
//!              0 blank    no payload
//!              1 proposal raw bytes
//!              2 members  encoded with aspen_core::codec::encode
//! ```
//!
//! Guarantees that malformed input yields a typed error and that proposals are decoded without
//! copying. The format is frozen by `tests/golden`.

use bytes::{Buf, Bytes};
use openraft::EntryPayload;
use openraft::impls::leader_id_adv::LeaderId;
use snafu::{ResultExt, Snafu, ensure};

use crate::types::{LogId, Proposal, RaftEntry};

const FORMAT: u8 = 1;
const HEAD_BYTES: usize = 26;

const BLANK: u8 = 0;
const PROPOSAL: u8 = 1;
const MEMBERS: u8 = 2;

/// The reason a log entry could not be decoded.
#[derive(Debug, Snafu)]
pub enum EntryError {
    /// The input is shorter than the header, or is a blank entry that has a payload.
    #[snafu(display("log entry has an invalid length of {bytes} bytes"))]
    Length {
        /// Length of the input.
        bytes: usize,
    },
    /// The entry was written by a newer version of Aspen or by another application.
    #[snafu(display(
        "log entry has format {format} and kind {kind}; this binary supports format \
         {FORMAT}"
    ))]
    Format {
        /// The format version, from the entry's first byte.
        format: u8,
        /// The entry kind, from the entry's second byte.
        kind: u8,
    },
    /// The list of members cannot be read.
    #[snafu(display("membership log entry is malformed"))]
    Members {
        /// The decoding error.
        source: aspen_core::codec::CodecError,
    },
}

/// Appends the bytes of `entry` to `out`.
pub fn encode_entry(entry: &RaftEntry, out: &mut Vec<u8>) {
    let LogId { leader_id, index } = entry.log_id;
    let members;
    let (kind, payload): (u8, &[u8]) = match &entry.payload {
        EntryPayload::Blank => (BLANK, &[]),
        EntryPayload::Normal(proposal) => (PROPOSAL, &proposal.0),
        EntryPayload::Membership(membership) => {
            members = aspen_core::codec::encode(membership);
            (MEMBERS, &members)
        }
    };
    out.reserve(HEAD_BYTES + payload.len());
    out.extend_from_slice(&[FORMAT, kind]);
    for number in [leader_id.term, leader_id.node_id, index] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    out.extend_from_slice(payload);
}

/// Decodes the output of [`encode_entry`], rejecting trailing bytes.
pub fn decode_entry(bytes: &Bytes) -> Result<RaftEntry, EntryError> {
    ensure!(bytes.len() >= HEAD_BYTES, LengthSnafu { bytes: bytes.len() });
    let format = bytes[0];
    let kind = bytes[1];
    ensure!(format == FORMAT && kind <= MEMBERS, FormatSnafu { format, kind });
    let number = |at: usize| (&bytes[at..]).get_u64_le();
    let leader_id = LeaderId { term: number(2), node_id: number(10) };
    let payload = bytes.slice(HEAD_BYTES..);
    let payload = match kind {
        PROPOSAL => EntryPayload::Normal(Proposal(payload)),
        MEMBERS => {
            EntryPayload::Membership(aspen_core::codec::decode(&payload).context(MembersSnafu)?)
        }
        _ => {
            ensure!(payload.is_empty(), LengthSnafu { bytes: bytes.len() });
            EntryPayload::Blank
        }
    };
    Ok(RaftEntry { log_id: LogId { leader_id, index: number(18) }, payload })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::Membership;
    use openraft::impls::BasicNode;

    use super::*;

    fn entry(payload: EntryPayload<Proposal, openraft::Membership<u64, BasicNode>>) -> RaftEntry {
        let leader_id = LeaderId { term: 2, node_id: 3 };
        RaftEntry { log_id: LogId { leader_id, index: 0x0405 }, payload }
    }

    fn members() -> EntryPayload<Proposal, openraft::Membership<u64, BasicNode>> {
        let nodes = BTreeMap::from([(1, BasicNode::new("aa@1:2")), (2, BasicNode::new("bb@3:4"))]);
        EntryPayload::Membership(Membership::new(vec![BTreeSet::from([1])], nodes).unwrap())
    }

    #[test]
    fn storage_entry_decoder_rejects_invalid_input() {
        for entry in [entry(EntryPayload::Blank), entry(members())] {
            let mut bytes = vec![];
            encode_entry(&entry, &mut bytes);
            for end in 0..bytes.len() {
                assert!(decode_entry(&Bytes::copy_from_slice(&bytes[..end])).is_err(), "{end}");
            }
            let longer = [&bytes[..], &[0]].concat();
            assert!(decode_entry(&longer.into()).is_err());
            for (at, byte) in [(0, 2), (1, 3)] {
                let mut other = bytes.clone();
                other[at] = byte;
                assert!(matches!(decode_entry(&other.into()), Err(EntryError::Format { .. })));
            }
        }
    }
}
