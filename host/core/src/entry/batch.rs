//! Proposal batches: several entries at one log index.
//!
//! ```text
//! | 0x80 | count 1 | entry | entry ...        each entry as `codec::encode` writes it
//! ```
//!
//! Batching amortizes Raft, log and network overhead. Guarantees that the entries are applied in
//! order, as if each had its own index: each has its own time, seed, session and outcome. A single
//! entry is encoded without the batch header. Out of scope: forming batches (`aspen-node`).

use bytes::Bytes;

use crate::codec::{CodecError, decode, decode_first};
use crate::entry::command::Entry;
use crate::limits::PROPOSAL_ENTRIES_MAX;

/// The first byte of a batch; distinct from every message format version.
const BATCH: u8 = 0x80;

/// Combines 1 to [`PROPOSAL_ENTRIES_MAX`] encoded entries into one payload.
pub fn encode_batch(entries: &[Bytes]) -> Bytes {
    assert!((1..=PROPOSAL_ENTRIES_MAX).contains(&entries.len()), "{} entries", entries.len());
    if let [entry] = entries {
        return entry.clone();
    }
    let mut bytes = Vec::with_capacity(2 + entries.iter().map(Bytes::len).sum::<usize>());
    bytes.extend_from_slice(&[BATCH, entries.len() as u8]);
    entries.iter().for_each(|entry| bytes.extend_from_slice(entry));
    bytes.into()
}

/// Counts the entries in the output of [`encode_batch`] without decoding them.
pub fn entry_count(bytes: &[u8]) -> usize {
    match bytes {
        [BATCH, count @ 2..=u8::MAX, ..] => usize::from(*count),
        _ => 1,
    }
}

/// Decodes the output of [`encode_batch`], rejecting trailing bytes.
pub fn decode_batch(bytes: &[u8]) -> Result<Vec<Entry>, CodecError> {
    let count = entry_count(bytes);
    let mut rest = if count > 1 { &bytes[2..] } else { bytes };
    let mut entries = Vec::with_capacity(count);
    for _ in 1..count {
        let (entry, after) = decode_first(rest)?;
        entries.push(entry);
        rest = after;
    }
    entries.push(decode(rest)?);
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;
    use crate::entry::command::Command;
    use crate::ids::{Caller, Timestamp};

    fn entry(seed: u64) -> Entry {
        let (stamp, caller) = (Timestamp::new(7), Caller::LOCAL);
        Entry { stamp, seed, caller, tenant: None, request: None, command: Command::Tick }
    }

    #[test]
    fn batch_format_is_pinned_and_a_single_entry_is_not_a_batch() {
        let encoded = [entry(1), entry(2)].map(|entry| encode(&entry));
        assert_eq!(encode_batch(&encoded), [&[0x80, 2], &encoded[0][..], &encoded[1]].concat());
        assert_eq!(encode_batch(&encoded[..1]), encoded[0]);
        for count in [1, 2, PROPOSAL_ENTRIES_MAX] {
            let entries: Vec<Entry> = (0..count as u64).map(entry).collect();
            let bytes = encode_batch(&entries.iter().map(encode).collect::<Vec<_>>());
            assert_eq!((entry_count(&bytes), decode_batch(&bytes).unwrap()), (count, entries));
        }
    }

    #[test]
    fn batch_with_a_wrong_length_or_count_is_refused() {
        let good = encode_batch(&[entry(1), entry(2)].map(|entry| encode(&entry)));
        assert!((0..good.len()).all(|end| decode_batch(&good[..end]).is_err()));
        assert!(decode_batch(&[&good[..], &[0]].concat()).is_err());
        for count in [0, 1, 3, 255] {
            assert!(decode_batch(&[&[BATCH, count], &good[2..]].concat()).is_err(), "{count}");
        }
    }
}
