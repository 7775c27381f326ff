//! Proposal batches: several entries at one log index.
//!
//! ```text
//! | 0x80 | count u8 | entry | entry ...
//! entry:  as `codec::encode` writes it, or
//!         | 0x81 | seed | request | command |   with the previous entry's stamp, caller and tenant
//! ```
//!
//! Batching amortizes Raft, log and network overhead. Guarantees that the entries are applied in
//! order, as if each had its own index: each has its own time, seed, session and outcome. A single
//! entry is encoded without the batch header. Out of scope: forming batches (`aspen-node`).

use bytes::Bytes;

use crate::access::Tenant;
use crate::codec::{CodecError, FORMAT, append, decode_first, take};
use crate::entry::command::Entry;
use crate::ids::{Caller, Timestamp};

/// The first byte of a batch; distinct from every message format version.
const BATCH: u8 = 0x80;

/// The first byte of an entry that omits the fields it shares with the previous entry.
const CONTINUED: u8 = 0x81;

/// Encodes up to 255 entries as one Raft payload.
#[derive(Clone, Debug, Default)]
pub struct EntryBatch {
    encoded: Vec<u8>,
    count: usize,
    weight: usize,
    previous: Option<(Timestamp, Caller, Option<Tenant>)>,
}

impl EntryBatch {
    pub fn push(&mut self, entry: &Entry) {
        let shared = Some((entry.stamp, entry.caller, entry.tenant.clone()));
        if self.previous == shared {
            append(&mut self.encoded, &(CONTINUED, entry.seed, &entry.request, &entry.command));
        } else {
            self.encoded.reserve(256);
            append(&mut self.encoded, &(FORMAT, entry));
            self.previous = shared;
        }
        self.count += 1;
        self.weight += entry.command.weight();
    }

    /// Appends the entries of `other`.
    pub fn merge(&mut self, other: &EntryBatch) {
        self.encoded.extend_from_slice(&other.encoded);
        self.count += other.count;
        self.weight += other.weight;
        self.previous = None;
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the sum of the entries' [weights](crate::entry::Command::weight).
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// Returns the encoded size of the entries.
    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Returns the payload. The batch must not be empty.
    pub fn finish(&self) -> Bytes {
        assert!((1..=usize::from(u8::MAX)).contains(&self.count), "{} entries", self.count);
        let header = if self.count > 1 { &[BATCH, self.count as u8][..] } else { &[] };
        [header, &self.encoded].concat().into()
    }
}

/// Counts the entries in the output of [`EntryBatch::finish`] without decoding them.
pub fn entry_count(bytes: &[u8]) -> usize {
    match bytes {
        [BATCH, count @ 2..=u8::MAX, ..] => usize::from(*count),
        _ => 1,
    }
}

/// Decodes the output of [`EntryBatch::finish`] one entry at a time.
#[derive(Debug)]
pub struct EntryReader<'a> {
    rest: &'a [u8],
    remaining: usize,
    current: Option<Entry>,
}

impl<'a> EntryReader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        let remaining = entry_count(bytes);
        Self { rest: if remaining > 1 { &bytes[2..] } else { bytes }, remaining, current: None }
    }

    /// Returns the next entry. Bytes after the last entry are an error.
    pub fn read(&mut self) -> Result<Option<&Entry>, CodecError> {
        match (self.remaining, self.rest, &mut self.current) {
            (0, [], _) => return Ok(None),
            (0, rest, _) => return Err(CodecError::Trailing { bytes: rest.len() }),
            (_, [CONTINUED, rest @ ..], Some(entry)) => {
                ((entry.seed, entry.request), self.rest) = take(rest)?;
                (entry.command, self.rest) = take(self.rest)?;
            }
            (_, rest, current) => {
                (*current, self.rest) = decode_first(rest).map(|(it, rest)| (Some(it), rest))?;
            }
        }
        self.remaining -= 1;
        Ok(self.current.as_ref())
    }
}

/// Decodes all entries in the output of [`EntryBatch::finish`].
pub fn decode_batch(bytes: &[u8]) -> Result<Vec<Entry>, CodecError> {
    let mut reader = EntryReader::new(bytes);
    std::iter::from_fn(|| reader.read().map(Option::<&Entry>::cloned).transpose()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;
    use crate::entry::command::Command;
    use crate::ids::Owner;

    fn entry(seed: u64) -> Entry {
        let (stamp, caller) = (Timestamp::new(7), Caller::LOCAL);
        Entry { stamp, seed, caller, tenant: None, request: None, command: Command::Tick }
    }

    fn batch(entries: &[Entry]) -> EntryBatch {
        let mut batch = EntryBatch::default();
        entries.iter().for_each(|entry| batch.push(entry));
        batch
    }

    #[test]
    fn batch_format_is_pinned_and_a_single_entry_is_not_a_batch() {
        let first = encode(&entry(1));
        assert_eq!(batch(&[entry(1)]).finish(), first);
        let expected = [&[0x80, 2], &first[..], &[0x81, 2, 0, 16]].concat();
        assert_eq!(batch(&[entry(1), entry(2)]).finish(), expected);
    }

    #[test]
    fn entries_keep_their_own_stamp_caller_and_tenant() {
        let others = [
            Entry { stamp: Timestamp::new(8), ..entry(2) },
            Entry { caller: Caller::new([9; 32]), ..entry(2) },
            Entry { tenant: Some(Owner::new(5).into()), ..entry(2) },
        ];
        for other in others {
            let entries = [entry(1), other.clone(), other, entry(3)];
            let mut merged = batch(&entries[..1]);
            merged.merge(&batch(&entries[1..3]));
            merged.push(&entries[3]);
            for bytes in [batch(&entries).finish(), merged.finish()] {
                assert_eq!(entry_count(&bytes), 4);
                assert_eq!(decode_batch(&bytes).unwrap(), entries);
            }
        }
    }

    #[test]
    fn batch_with_a_wrong_length_or_count_is_refused() {
        let good = batch(&[entry(1), entry(2)]).finish();
        assert!((0..good.len()).all(|end| decode_batch(&good[..end]).is_err()));
        assert!(decode_batch(&[&good[..], &[0]].concat()).is_err());
        for count in [0, 1, 3, 255] {
            assert!(decode_batch(&[&[BATCH, count], &good[2..]].concat()).is_err(), "{count}");
        }
    }
}
