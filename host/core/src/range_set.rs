//! [`RangeSet`]: a union of key ranges.
//!
//! Guarantees that its ranges are sorted, and neither overlap nor touch.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::key::KeyRange;

/// A union of key ranges, as a map from each inclusive start to its exclusive end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeSet(BTreeMap<Bytes, Bytes>);

impl RangeSet {
    /// Adds a range.
    pub fn insert(&mut self, range: &KeyRange) {
        if range.is_empty() {
            return;
        }
        let mut start = range.start.clone();
        let mut end = Bytes::copy_from_slice(range.limit());
        while let Some((from, to)) = self.at_or_before(&end).filter(|(_, to)| **to >= start) {
            let from = from.clone();
            end = end.max(to.clone());
            self.0.remove(&from);
            start = start.min(from);
        }
        self.0.insert(start, end);
    }

    /// True if one of the ranges contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.at_or_before(key).is_some_and(|(_, end)| key < &end[..])
    }

    /// Returns the ranges in order.
    pub fn iter(&self) -> impl Iterator<Item = KeyRange> {
        self.0.iter().map(|(start, end)| KeyRange { start: start.clone(), end: Some(end.clone()) })
    }

    /// Returns the longest first part of a non-empty `range`, in scan direction, that is entirely
    /// inside the set (`Ok`) or entirely outside it (`Err`).
    pub fn first_part(&self, range: &KeyRange, reverse: bool) -> Result<KeyRange, KeyRange> {
        let limit = range.limit();
        if reverse {
            let from =
                |at: &Bytes| KeyRange { start: at.max(&range.start).clone(), ..range.clone() };
            return match self.0.range::<[u8], _>((Unbounded, Excluded(limit))).next_back() {
                Some((start, end)) if &end[..] >= limit => Ok(from(start)),
                Some((_, end)) => Err(from(end)),
                None => Err(range.clone()),
            };
        }
        let to = |at: &[u8]| KeyRange::from(&range.start[..]..at.min(limit));
        match self.at_or_before(&range.start) {
            Some((_, end)) if *end > range.start => Ok(to(end)),
            _ => Err(to(self.0.range::<[u8], _>(range.bounds()).next().map_or(limit, |it| it.0))),
        }
    }

    /// Returns the number of ranges.
    pub fn parts(&self) -> usize {
        self.0.len()
    }

    /// Returns the total size of the bounds.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|(start, end)| start.len() + end.len()).sum()
    }

    fn at_or_before(&self, key: &[u8]) -> Option<(&Bytes, &Bytes)> {
        self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()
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
            let mut union = RangeSet::default();
            ranges.iter().for_each(|range| union.insert(range));
            for key in (0..=20).map(|byte| [byte]) {
                let expected = ranges.iter().any(|range| range.contains(&key));
                prop_assert_eq!(union.contains(&key), expected);
            }
        }
    }
}
