//! A union of key ranges that tests membership with a single lookup.
//!
//! Guarantees disjoint intervals in key order. Out of scope: removing a range, which requires
//! rebuilding the union.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use aspen_core::key::KeyRange;
use bytes::Bytes;

/// The keys of all ranges that were added.
#[derive(Default)]
pub struct RangeUnion {
    /// Maps the start of each interval to its end, represented as in [`KeyRange::end`].
    parts: BTreeMap<Bytes, Option<Bytes>>,
}

impl RangeUnion {
    /// Adds the keys of a range.
    pub fn add(&mut self, range: &KeyRange) {
        if range.is_empty() {
            return;
        }
        let start = self.start_of_part(&range.start).unwrap_or(&range.start).clone();
        let mut end = range.end.clone();
        let upto = range.end.clone().map_or(Unbounded, Included);
        for (_, other) in self.parts.extract_if((Included(start.clone()), upto), |_, _| true) {
            end = end.zip(other).map(|(end, other)| end.max(other));
        }
        self.parts.insert(start, end);
    }

    /// Returns true if any range contains the key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start_of_part(key).is_some()
    }

    /// Returns the number of disjoint intervals.
    pub fn parts(&self) -> usize {
        self.parts.len()
    }

    fn start_of_part(&self, key: &[u8]) -> Option<&Bytes> {
        let (start, end) = self.parts.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        end.as_ref().is_none_or(|end| key < &end[..]).then_some(start)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn range() -> impl Strategy<Value = KeyRange> {
        let bound = || (0..20u8).prop_map(|byte| Bytes::from(vec![byte]));
        (bound(), prop::option::weighted(0.9, bound()))
            .prop_map(|(start, end)| KeyRange { start, end })
    }

    proptest! {
        #[test]
        fn union_has_the_keys_of_its_ranges_and_no_others(
            ranges in prop::collection::vec(range(), 0..8)
        ) {
            let mut union = RangeUnion::default();
            ranges.iter().for_each(|range| union.add(range));
            for key in (0..=20).map(|byte| [byte]) {
                let expected = ranges.iter().any(|range| range.contains(&key));
                prop_assert_eq!(union.contains(&key), expected);
            }
        }
    }
}
