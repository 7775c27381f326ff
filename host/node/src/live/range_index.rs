//! [`RangeIndex`]: finds the ranges that contain a key.
//!
//! A range is filed under the common prefix of its bounds, with which all its keys begin.
//! Guarantees that a lookup examines only the ranges filed under a prefix of the key.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use aspen_core::key::KeyRange;
use bytes::Bytes;

/// Ranges, each with the id of its reader.
#[derive(Default)]
pub struct RangeIndex(BTreeMap<Bytes, Vec<(u64, KeyRange)>>);

impl RangeIndex {
    pub fn insert(&mut self, id: u64, ranges: &[KeyRange]) {
        for range in ranges {
            let filed = self.0.entry(prefix_of(range)).or_insert_with(|| Vec::with_capacity(1));
            filed.push((id, range.clone()));
        }
    }

    /// Removes a reader, given all its ranges.
    pub fn remove(&mut self, id: u64, ranges: &[KeyRange]) {
        let mut prefixes: Vec<Bytes> = ranges.iter().map(prefix_of).collect();
        prefixes.sort_unstable();
        prefixes.dedup();
        for prefix in prefixes {
            let Some(filed) = self.0.get_mut(&prefix) else { continue };
            filed.retain(|(other, _)| *other != id);
            if filed.is_empty() {
                self.0.remove(&prefix);
            }
        }
    }

    /// Returns the reader of each range that contains `key`.
    pub fn find(&self, key: &[u8]) -> Vec<u64> {
        let mut found = vec![];
        let mut longest = Some(key.len());
        while let Some(length) = longest
            && let Some((prefix, filed)) =
                self.0.range::<[u8], _>((Unbounded, Included(&key[..length]))).next_back()
        {
            if key.starts_with(prefix) {
                found.extend(filed.iter().filter(|it| it.1.contains(key)).map(|it| it.0));
                longest = prefix.len().checked_sub(1);
            } else {
                longest = Some(common_length(prefix, key));
            }
        }
        found
    }
}

fn prefix_of(range: &KeyRange) -> Bytes {
    range.start.slice(..range.end.as_ref().map_or(0, |end| common_length(&range.start, end)))
}

fn common_length(first: &[u8], second: &[u8]) -> usize {
    first.iter().zip(second).take_while(|(first, second)| first == second).count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(0..3u8, 0..4).prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn index_finds_exactly_the_remaining_ranges_that_contain_a_key(
            bounds in prop::collection::vec((key(), prop::option::weighted(0.9, key())), 0..60),
            key in key(),
        ) {
            let mut index = RangeIndex::default();
            let mut expected = vec![];
            for (id, (start, end)) in (0..).zip(bounds) {
                let ranges = [KeyRange { start, end }];
                index.insert(id, &ranges);
                if id % 3 == 2 {
                    index.remove(id, &ranges);
                } else if ranges[0].contains(&key) {
                    expected.push(id);
                }
            }
            let mut found = index.find(&key);
            found.sort_unstable();
            prop_assert_eq!(found, expected);
        }
    }
}
