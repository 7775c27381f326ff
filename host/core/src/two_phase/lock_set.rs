//! [`LockSet`]: the keys and ranges that a transaction locks on one shard.
//!
//! ```text
//! held \ wanted       read    write
//! read (or a range)   yes     no
//! write               no      no
//! ```

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::key::{Key, KeyRange};
use crate::placement::is_descriptor_key;
use crate::range_set::RangeSet;

/// Shared locks on keys and ranges, and exclusive locks on keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockSet {
    pub reads: BTreeSet<Key>,
    pub ranges: RangeSet,
    pub writes: BTreeSet<Key>,
}

impl LockSet {
    /// Adds the locks of `other`. Returns true if any of them is new.
    pub fn merge(&mut self, other: LockSet) -> bool {
        let keys = self.reads.len() + self.writes.len();
        self.reads.extend(other.reads);
        self.writes.extend(other.writes);
        let mut is_new = self.reads.len() + self.writes.len() > keys;
        for range in other.ranges.iter() {
            is_new |= self.ranges.first_part(&range, false).as_ref() != Ok(&range);
            self.ranges.insert(&range);
        }
        is_new
    }

    /// True if these locks block a write to `key`.
    pub fn blocks_write(&self, key: &Key) -> bool {
        // Every call on a table reads its descriptor, so overlapping read locks would block schema
        // changes indefinitely. Those wait for the locks on rows instead.
        self.writes.contains(key)
            || (self.reads.contains(key) && !is_descriptor_key(key.as_bytes()))
            || self.ranges.contains(key.as_bytes())
    }

    /// Returns a key in `range` that has an exclusive lock.
    pub fn write_in(&self, range: &KeyRange) -> Option<&Key> {
        if range.is_empty() { None } else { self.writes.range::<[u8], _>(range.bounds()).next() }
    }

    /// Returns a key on which these locks block the `wanted` ones.
    pub fn conflict<'a>(&'a self, wanted: &'a LockSet) -> Option<&'a Key> {
        let written = wanted.writes.iter().find(|key| self.blocks_write(key));
        written
            .or_else(|| self.writes.intersection(&wanted.reads).next())
            .or_else(|| wanted.ranges.iter().find_map(|range| self.write_in(&range)))
    }

    /// Returns the total size of the keys and bounds.
    pub fn bytes(&self) -> usize {
        let keys = self.reads.iter().chain(&self.writes);
        keys.map(|key| key.as_bytes().len()).sum::<usize>() + self.ranges.bytes()
    }
}
