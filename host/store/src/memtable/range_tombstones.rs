//! [`RangeTombstones`]: ranges in which scans have found only deleted keys.
//!
//! A queue deletes its oldest key and then scans for the next one. Without these ranges, each scan
//! would step over every key deleted since the last flush. A memtable's ranges describe the state
//! that it forms with everything below it. They are hints: losing one changes no result.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::ops::Range;

/// Maximum number of deleted ranges that a memtable remembers. All are dropped when it is reached.
const RANGE_TOMBSTONES_MAX: usize = 4096;

/// Disjoint ranges, as a map from the start to the exclusive end.
#[derive(Clone, Debug, Default)]
pub struct RangeTombstones(BTreeMap<Vec<u8>, Vec<u8>>);

impl RangeTombstones {
    /// Returns the range that contains `key`.
    pub fn find(&self, key: &[u8]) -> Option<Range<Vec<u8>>> {
        let (start, end) = self.last_up_to(key).filter(|(_, end)| key < *end)?;
        Some(start.into()..end.into())
    }

    /// Adds a range, and merges it with those that it touches.
    pub fn add(&mut self, mut range: Range<Vec<u8>>) {
        while let Some((start, end)) = self.last_up_to(&range.end)
            && *end >= *range.start
        {
            let start = start.to_vec();
            range.end = range.end.max(end.into());
            self.0.remove(&start);
            range.start = range.start.min(start);
        }
        if self.0.len() >= RANGE_TOMBSTONES_MAX {
            self.0.clear();
        }
        if !range.is_empty() {
            self.0.insert(range.start, range.end);
        }
    }

    /// Splits the range that contains a key which now exists.
    pub fn exclude(&mut self, key: &[u8]) {
        let Some(Range { start, end }) = self.find(key) else { return };
        self.0.remove(&start);
        self.add(start..key.into());
        self.add(successor(key)..end);
    }

    pub fn absorb(&mut self, newer: RangeTombstones) {
        newer.0.into_iter().for_each(|(start, end)| self.add(start..end));
    }

    fn last_up_to(&self, key: &[u8]) -> Option<(&[u8], &[u8])> {
        let (start, end) = self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        Some((start, end))
    }
}

/// Returns the smallest byte string that is greater than `key`.
pub fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
