//! Change sets that follow each other, encoded as the file will hold them.
//!
//! Apply encodes a change set while its keys and values are in the processor's cache. A flush then copies and frees few
//! large pieces of memory instead of many small ones. Promises that readers decode a batch once, however many they are.

use std::sync::OnceLock;

use aspen_core::change::ChangeSet;
use aspen_core::codec::encode;
use aspen_core::ids::{Revision, Timestamp};

/// The change sets of some revisions, in order.
#[derive(Debug, Default)]
pub struct ChangeBatch {
    pub first: Revision,
    pub last: Revision,
    /// The latest commit time. Times may fall from one revision to the next.
    pub latest: Timestamp,
    count: usize,
    /// Each change set in postcard's format, one after the other.
    encoded: Vec<u8>,
    decoded: OnceLock<Vec<ChangeSet>>,
}

impl ChangeBatch {
    /// Adds the next change set. Nobody has read the batch yet.
    pub fn push(&mut self, set: &ChangeSet) {
        if self.count == 0 {
            self.first = set.revision;
        }
        (self.last, self.latest) = (set.revision, self.latest.max(set.time));
        self.count += 1;
        postcard::to_io(set, &mut self.encoded).expect("writing to memory cannot fail");
    }

    /// Moves the change sets into a batch without spare memory; `None` if there are none.
    pub fn take(&mut self) -> Option<ChangeBatch> {
        self.encoded.shrink_to_fit();
        (self.count > 0).then(|| std::mem::take(self))
    }

    /// Returns the length of the encoded change sets.
    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Returns the change sets.
    pub fn sets(&self) -> &[ChangeSet] {
        self.decoded.get_or_init(|| {
            let mut bytes = postcard::Deserializer::from_bytes(&self.encoded);
            let next = |_| serde::Deserialize::deserialize(&mut bytes).expect("`push` wrote it");
            (0..self.count).map(next).collect()
        })
    }

    /// Returns the bytes that [`encode`] makes of one list of all change sets of the batches.
    pub fn join(batches: &[&ChangeBatch]) -> Vec<u8> {
        // A list is its length, then its items (postcard's wire format, "seq").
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
    fn batches_hold_their_change_sets_and_join_to_an_encoded_list() {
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
