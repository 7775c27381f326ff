//! A pack: several entries at one index of the log.
//!
//! ```text
//! | 0x80 | count 1 | entry | entry ...        each entry as `codec::encode` writes it
//! ```
//!
//! Raft, the log and the network then work once for all of them. Promises that the entries of a pack are applied in
//! their order, as if each had an index of its own: each has its time, seed, session and outcome. A single entry is no
//! pack and has its own bytes. Packs need version 4 of the protocol. Leaves out the making of packs (`aspen-node`).

use bytes::Bytes;

use crate::codec::{CodecError, decode, decode_first};
use crate::limits::PACK_ENTRIES_MAX;
use crate::protocol::command::Entry;

/// The first byte of a pack: no form of a message.
const PACK: u8 = 0x80;

/// Returns the bytes that hold these encoded entries: 1 to [`PACK_ENTRIES_MAX`].
pub fn pack(entries: &[Bytes]) -> Bytes {
    assert!((1..=PACK_ENTRIES_MAX).contains(&entries.len()), "{} entries", entries.len());
    if let [entry] = entries {
        return entry.clone();
    }
    let mut bytes = Vec::with_capacity(2 + entries.iter().map(Bytes::len).sum::<usize>());
    bytes.extend_from_slice(&[PACK, entries.len() as u8]);
    entries.iter().for_each(|entry| bytes.extend_from_slice(entry));
    bytes.into()
}

/// Returns the number of entries in the bytes of [`pack`], without decoding them.
pub fn entry_count(bytes: &[u8]) -> usize {
    match bytes {
        [PACK, count @ 2..=u8::MAX, ..] => usize::from(*count),
        _ => 1,
    }
}

/// Decodes the bytes of [`pack`]; every byte must be used.
pub fn unpack(bytes: &[u8]) -> Result<Vec<Entry>, CodecError> {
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
    use crate::ids::{Caller, Timestamp};
    use crate::protocol::command::Command;

    fn entry(seed: u64) -> Entry {
        let (stamp, caller) = (Timestamp::new(7), Caller::LOCAL);
        Entry { stamp, seed, caller, tenant: None, request: None, command: Command::Tick }
    }

    #[test]
    fn pack_is_pinned_and_a_single_entry_is_none() {
        let encoded = [entry(1), entry(2)].map(|entry| encode(&entry));
        assert_eq!(pack(&encoded), [&[0x80, 2], &encoded[0][..], &encoded[1]].concat());
        assert_eq!(pack(&encoded[..1]), encoded[0]);
        for count in [1, 2, PACK_ENTRIES_MAX] {
            let entries: Vec<Entry> = (0..count as u64).map(entry).collect();
            let bytes = pack(&entries.iter().map(encode).collect::<Vec<_>>());
            assert_eq!((entry_count(&bytes), unpack(&bytes).unwrap()), (count, entries));
        }
    }

    #[test]
    fn pack_with_a_wrong_length_or_count_is_refused() {
        let good = pack(&[entry(1), entry(2)].map(|entry| encode(&entry)));
        assert!((0..good.len()).all(|end| unpack(&good[..end]).is_err()));
        assert!(unpack(&[&good[..], &[0]].concat()).is_err());
        for count in [0, 1, 3, 255] {
            assert!(unpack(&[&[PACK, count], &good[2..]].concat()).is_err(), "{count}");
        }
    }
}
