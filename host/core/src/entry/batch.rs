//! Proposal batches: several entries at one log index.
//!
//! ```text
//! | 0x80 | count u8 | entry | entry ...
//! entry:  as `codec::encode` writes it, or
//!         | 0x81 | seed | quantum | request | command |   with the previous entry's other fields
//!         | 0x82 | request | key | value |                a put that is otherwise like the
//! previous entry
//! ```
//!
//! Batching amortizes Raft, log and network overhead. Guarantees that the entries are applied in
//! order, as if each had its own index: each has its own time, seed, session and outcome. A single
//! entry is encoded without the batch header. Out of scope: forming batches (`aspen-node`).

use bytes::Bytes;

use crate::access::Tenant;
use crate::codec::{CodecError, FORMAT, append, decode_first, take};
use crate::entry::command::{Command, Entry};
use crate::ids::{Caller, LayoutId, RequestId, Timestamp};
use crate::key::{Key, Value};
use crate::transaction::{Expiry, Operation, Transact, WriteOp};

/// The first byte of a batch; distinct from every message format version.
const BATCH: u8 = 0x80;

/// The first byte of an entry that omits the fields it shares with the previous entry.
const CONTINUED: u8 = 0x81;

/// The first byte of an unconditional put that follows another. The decoder updates the previous
/// entry in place.
const NEXT_PUT: u8 = 0x82;

/// Encodes up to 255 entries as one Raft payload.
#[derive(Clone, Debug, Default)]
pub struct EntryBatch {
    encoded: Vec<u8>,
    count: usize,
    previous: Option<(Timestamp, Caller, Option<Tenant>, LayoutId)>,
    ends_with_put: bool,
}

impl EntryBatch {
    pub fn push(&mut self, entry: &Entry) {
        let shared = Some((entry.stamp, entry.caller, entry.tenant.clone(), entry.layout));
        let put = as_put(entry);
        if self.previous != shared || entry.claim.is_some() {
            self.encoded.reserve(256);
            append(&mut self.encoded, &(FORMAT, entry));
            // The next entry must not inherit an idempotency key.
            self.previous = shared.filter(|_| entry.claim.is_none());
        } else if let Some(put) = put.filter(|_| self.ends_with_put) {
            append(&mut self.encoded, &(NEXT_PUT, &entry.request, put));
        } else {
            append(
                &mut self.encoded,
                &(CONTINUED, entry.seed, entry.quantum, &entry.request, &entry.command),
            );
        }
        self.ends_with_put = put.is_some();
        self.count += 1;
    }

    /// Appends the entries of `other`.
    pub fn merge(&mut self, other: &EntryBatch) {
        self.encoded.extend_from_slice(&other.encoded);
        self.count += other.count;
        self.previous = None;
    }

    pub fn count(&self) -> usize {
        self.count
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

/// Returns the key and value if the entry is an unconditional put with no options.
fn as_put(entry: &Entry) -> Option<(&Key, &Value)> {
    if let Command::Transact(transact) = &entry.command
        && let Transact { reads, then, otherwise: None, return_values: false, reservation: None } =
            transact
        && let [Operation::Write(WriteOp::Set { key, value, expiry: Expiry::Never })] = &then[..]
    {
        return (reads.is_empty() && entry.seed == 0 && entry.quantum.is_none())
            .then_some((key, value));
    }
    None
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

    /// Returns the keys of the consecutive puts that follow the last entry read.
    pub fn next_put_keys(&self) -> Vec<&'a [u8]> {
        type Put<'a> = (Option<RequestId>, &'a [u8], &'a [u8]);
        let mut keys = vec![];
        let mut rest = self.rest;
        while let [NEXT_PUT, put @ ..] = rest
            && let Ok(((_, key, _), after)) = postcard::take_from_bytes::<Put<'a>>(put)
        {
            keys.push(key);
            rest = after;
        }
        keys
    }

    /// Returns the next entry. Bytes after the last entry are an error.
    pub fn read(&mut self) -> Result<Option<&Entry>, CodecError> {
        match (self.remaining, self.rest, &mut self.current) {
            (0, [], _) => return Ok(None),
            (0, rest, _) => return Err(CodecError::Trailing { bytes: rest.len() }),
            (_, [CONTINUED, rest @ ..], Some(entry)) => {
                ((entry.seed, entry.quantum, entry.request), self.rest) = take(rest)?;
                (entry.command, self.rest) = take(self.rest)?;
            }
            (
                _,
                [NEXT_PUT, rest @ ..],
                Some(Entry { request, command: Command::Transact(it), .. }),
            ) => {
                let [Operation::Write(WriteOp::Set { key, value, .. })] = &mut it.then[..] else {
                    return Err(CodecError::Format { format: NEXT_PUT });
                };
                ((*request, *key, *value), self.rest) = take(rest)?;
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
    use crate::ids::{Owner, RequestId, SessionId, TxnId};
    use crate::transaction::Read;

    fn entry(seed: u64) -> Entry {
        let stamp = Timestamp::new(7);
        let caller = Caller::LOCAL;
        Entry {
            layout: Default::default(),
            quantum: None,
            stamp,
            seed,
            caller,
            tenant: None,
            claim: None,
            request: None,
            command: Command::Tick,
        }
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
        let expected = [&[0x80, 2], &first[..], &[0x81, 2, 0, 0, 16]].concat();
        assert_eq!(batch(&[entry(1), entry(2)]).finish(), expected);
    }

    #[test]
    fn entries_keep_their_own_stamp_caller_tenant_and_layout() {
        let others = [
            Entry { stamp: Timestamp::new(8), ..entry(2) },
            Entry { layout: LayoutId::new(1), ..entry(2) },
            Entry { claim: Some(Box::default()), ..entry(2) },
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
    fn consecutive_puts_are_compact_and_inherit_no_options() {
        let put = |number: u8, expiry, change: fn(&mut Transact)| {
            let key = Key::new([number]).unwrap();
            let value = Value::new([number]).unwrap();
            let mut transact = Transact::writes([WriteOp::Set { key, value, expiry }]);
            change(&mut transact);
            let session = SessionId::new(9);
            let sequence = number.into();
            let request = Some(RequestId { session, sequence, acknowledged: 0 });
            Entry { request, command: Command::Transact(transact), ..entry(0) }
        };
        let plain = |number| put(number, Expiry::Never, |_| {});
        let compact = [0x82, 1, 9, 2, 0, 1, 2, 1, 2];
        assert!(batch(&[plain(1), plain(2)]).finish().ends_with(&compact));
        assert!(decode_batch(&[&[BATCH, 2], &encode(&entry(1))[..], &compact].concat()).is_err());
        for other in [
            Entry { seed: 1, ..plain(3) },
            Entry { caller: Caller::new([9; 32]), ..plain(3) },
            put(3, Expiry::After(5), |_| {}),
            put(3, Expiry::Never, |it| it.return_values = true),
            put(3, Expiry::Never, |it| {
                it.reservation = Some(TxnId::of_client(Timestamp::new(1), 1))
            }),
            put(3, Expiry::Never, |it| it.otherwise = Some(vec![])),
            put(3, Expiry::Never, |it| it.reads.push(Read::key(Key::first(), &None))),
            put(3, Expiry::Never, |it| it.then.push(Operation::Get(Key::first()))),
        ] {
            let entries = [plain(1), plain(2), other, plain(4), plain(5)];
            assert_eq!(decode_batch(&batch(&entries).finish()).unwrap(), entries);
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
