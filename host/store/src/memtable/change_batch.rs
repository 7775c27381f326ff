//! Consecutive change sets in their on-disk encoding.
//!
//! The apply worker encodes a change set while its keys and values are still in the CPU cache. A
//! flush then copies and frees a few large allocations instead of many small ones. Guarantees that
//! a batch is decoded only once, regardless of the number of readers.

use std::sync::OnceLock;

use aspen_core::change::ChangeSet;
use aspen_core::codec::{append, encode};
use aspen_core::ids::{Revision, Timestamp};

use crate::limits::CHANGE_ROW_BYTES;

/// The change sets for consecutive revisions.
#[derive(Debug, Default)]
pub struct ChangeBatch {
    pub first: Revision,
    pub last: Revision,
    /// The latest commit time. Commit times are not monotonic in revision order.
    pub latest: Timestamp,
    count: usize,
    /// The concatenated postcard encodings of the change sets.
    encoded: Vec<u8>,
    decoded: OnceLock<Vec<ChangeSet>>,
}

impl ChangeBatch {
    /// Appends a change set. The batch must not have been read yet.
    pub fn push(&mut self, set: &ChangeSet) {
        if self.count == 0 {
            self.first = set.revision;
        }
        (self.last, self.latest) = (set.revision, self.latest.max(set.time));
        self.count += 1;
        append(&mut self.encoded, set);
    }

    /// Moves the change sets into a batch with no spare capacity. Returns `None` if there are no
    /// change sets.
    pub fn take(&mut self) -> Option<ChangeBatch> {
        (self.count > 0).then(|| {
            let mut batch = std::mem::take(self);
            // Keep the buffer, so that the next batch does not have to grow it again.
            let exact = batch.encoded.clone();
            self.encoded = std::mem::replace(&mut batch.encoded, exact);
            self.encoded.clear();
            self.encoded.shrink_to(2 * CHANGE_ROW_BYTES);
            batch
        })
    }

    /// Returns the length of the encoded change sets.
    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Returns the change sets.
    pub fn sets(&self) -> &[ChangeSet] {
        self.decoded.get_or_init(|| {
            let mut bytes = postcard::Deserializer::from_bytes(&self.encoded);
            let next = |_| {
                serde::Deserialize::deserialize(&mut bytes)
                    .expect("the batch was encoded by `push`")
            };
            (0..self.count).map(next).collect()
        })
    }

    /// Encodes all the batches' change sets as a single list, as [`encode`] would.
    pub fn join(batches: &[&ChangeBatch]) -> Vec<u8> {
        // postcard encodes a list as its length followed by its items (see "seq" in its wire
        // format).
        let length = encode(&batches.iter().map(|batch| batch.count).sum::<usize>());
        let items = batches.iter().map(|batch| &batch.encoded[..]);
        std::iter::once(&length[..]).chain(items).collect::<Vec<_>>().concat()
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::change::Cause;
    use aspen_core::ids::ShardId;

    use super::*;

    #[test]
    fn batches_hold_their_change_sets_and_concatenate_into_an_encoded_list() {
        let set = |number| ChangeSet {
            shard: ShardId::new(1),
            revision: Revision::new(number),
            time: Timestamp::new(1_000 - number),
            cause: Cause::Expiry,
            changes: vec![],
        };
        let sets: Vec<ChangeSet> = (1..=200).map(set).collect();
        let mut open = ChangeBatch::default();
        let [early, late] = [&sets[..3], &sets[3..]].map(|sets| {
            sets.iter().for_each(|set| open.push(set));
            open.take().unwrap()
        });
        assert!(open.take().is_none());
        assert_eq!((late.first.get(), late.last.get(), late.latest.get()), (4, 200, 996));
        assert_eq!(late.sets(), &sets[3..]);
        assert_eq!(ChangeBatch::join(&[&early, &late]), encode(&sets));
    }
}
