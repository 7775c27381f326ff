//! Consecutive change sets in their on-disk encoding.
//!
//! The apply worker encodes a change set while its keys and values are still in the CPU cache. A
//! flush then copies and frees a few large allocations instead of many small ones. Guarantees that
//! a batch is decoded only once, regardless of the number of readers.

use std::sync::OnceLock;

use aspen_core::change::{Cause, Change, ChangeSet};
use aspen_core::codec::{CodecError, append, take};
use aspen_core::ids::{Revision, Timestamp};

use crate::limits::CHANGE_ROW_BYTES;

/// The change sets for consecutive revisions.
#[derive(Debug, Default)]
pub struct ChangeBatch {
    pub first: Revision,
    pub last: Revision,
    /// The latest commit time. Commit times are not monotonic in revision order.
    pub latest: Timestamp,
    /// The commit time and cause in the last header.
    origin: Option<(Timestamp, Cause)>,
    /// For each change set, the postcard encoding of an optional header (shard, revision, time and
    /// cause) and of the changes. The header is omitted if it is the same as the previous one, with
    /// the revision incremented by one. A call may also differ in its key and arguments, which then
    /// follow the changes.
    encoded: Vec<u8>,
    decoded: OnceLock<Vec<ChangeSet>>,
    /// The size of the decoded change sets, without their keys and values.
    struct_bytes: usize,
}

impl ChangeBatch {
    /// Appends a change set. The batch must not have been read yet.
    pub fn push(&mut self, set: &ChangeSet) {
        if self.encoded.is_empty() {
            self.first = set.previous().next();
        }
        self.struct_bytes += size_of::<ChangeSet>() + set.changes.len() * size_of::<Change>();
        let is_next = set.revision == self.last.next();
        (self.last, self.latest) = (set.revision, self.latest.max(set.time));
        let is_same = |(time, cause): &(_, _)| *time == set.time && is_similar(cause, &set.cause);
        let is_implied = is_next && self.origin.as_ref().is_some_and(is_same);
        let header = (!is_implied).then_some((set.shard, set.revision, set.time, &set.cause));
        append(&mut self.encoded, &(header, &set.changes));
        if !is_implied {
            self.origin = Some((set.time, set.cause.clone()));
        } else if let Cause::CallWithArguments { key, args, .. } = &set.cause {
            append(&mut self.encoded, &(key, args));
        }
    }

    /// Moves the change sets into a batch with no spare capacity. Returns `None` if there are no
    /// change sets.
    pub fn take(&mut self) -> Option<ChangeBatch> {
        (!self.encoded.is_empty()).then(|| {
            let mut batch = ChangeBatch { origin: None, ..std::mem::take(self) };
            // Keep the buffer, so that the next batch does not have to grow it again.
            let exact = batch.encoded.clone();
            self.encoded = std::mem::replace(&mut batch.encoded, exact);
            self.encoded.clear();
            self.encoded.shrink_to(2 * CHANGE_ROW_BYTES);
            batch
        })
    }

    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Returns the change sets.
    pub fn sets(&self) -> &[ChangeSet] {
        self.decoded.get_or_init(|| Self::decode(&self.encoded).expect("`push` encoded the batch"))
    }

    /// Estimates the memory of the decoded change sets, which is 0 until they are read.
    pub fn decoded_bytes(&self) -> usize {
        self.decoded.get().map_or(0, |_| self.struct_bytes + self.encoded.len())
    }

    /// Decodes one or more concatenated batches.
    pub fn decode(mut bytes: &[u8]) -> Result<Vec<ChangeSet>, CodecError> {
        let mut sets = Vec::<ChangeSet>::new();
        while !bytes.is_empty() {
            let ((header, changes), mut rest) = take(bytes)?;
            let is_implied = Option::is_none(&header);
            let after = |it: &ChangeSet| (it.shard, it.revision.next(), it.time, it.cause.clone());
            let header = header.or_else(|| sets.last().map(after));
            let source = postcard::Error::DeserializeBadOption;
            let (shard, revision, time, mut cause) =
                header.ok_or(CodecError::Malformed { source })?;
            if is_implied && let Cause::CallWithArguments { key, args, .. } = &mut cause {
                ((*key, *args), rest) = take(rest)?;
            }
            sets.push(ChangeSet { shard, revision, time, cause, changes });
            bytes = rest;
        }
        Ok(sets)
    }
}

/// Returns true if the causes are equal, apart from the key and arguments of a call.
fn is_similar(first: &Cause, second: &Cause) -> bool {
    let [first, second] = [first, second].map(|cause| match cause {
        Cause::CallWithArguments { caller, component, function, key: _, args: _ } => {
            Ok((caller, component, function))
        }
        other => Err(other),
    });
    first == second
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::{Caller, ComponentHash, ShardId};
    use aspen_core::key::Key;

    use super::*;

    #[test]
    fn calls_share_a_header_only_if_caller_component_and_function_match() {
        let set = |number: u8| ChangeSet {
            shard: ShardId::new(1),
            revision: Revision::new(number.into()),
            time: Timestamp::new(1),
            cause: Cause::CallWithArguments {
                caller: Caller::new([number / 31; 32]),
                component: ComponentHash::new([number / 37; 32]),
                function: (number / 41).to_string(),
                key: Key::new([number]).unwrap(),
                args: vec![!number].into(),
            },
            changes: vec![],
        };
        let sets = Vec::from_iter((1..=200).map(set));
        let mut batch = ChangeBatch::default();
        sets.iter().for_each(|set| batch.push(set));
        assert_eq!(batch.decoded_bytes(), 0);
        assert_eq!(batch.sets(), sets);
        assert!(batch.decoded_bytes() > size_of_val(&sets[..]));
        assert!(batch.encoded().len() < 16 * sets.len());
    }

    #[test]
    fn batches_hold_their_change_sets_and_can_be_concatenated() {
        let set = |number| ChangeSet {
            shard: ShardId::new(1),
            revision: Revision::new(number),
            time: Timestamp::new(1_000 - number / 4 * 4),
            cause: match number % 7 {
                0 => Cause::Expiry,
                _ => Cause::Transaction { caller: Caller::new([number as u8 / 5; 32]) },
            },
            changes: vec![],
        };
        let sets: Vec<ChangeSet> = (1..=200).filter(|number| *number != 101).map(set).collect();
        let mut open = ChangeBatch::default();
        let [early, late] = [&sets[..3], &sets[3..]].map(|sets| {
            sets.iter().for_each(|set| open.push(set));
            open.take().unwrap()
        });
        assert!(open.take().is_none());
        assert_eq!((late.first.get(), late.last.get(), late.latest.get()), (4, 200, 996));
        assert_eq!(late.sets(), &sets[3..]);
        assert_eq!(ChangeBatch::decode(&[early.encoded(), late.encoded()].concat()).unwrap(), sets);
        assert!(late.encoded().len() < 32 * late.sets().len(), "repeated callers are omitted");
        let repeat = &early.encoded()[1 + aspen_core::codec::encoded_len(&sets[0])..];
        assert!(ChangeBatch::decode(repeat).is_err(), "the first change set needs a header");
    }
}
