//! [`GroupView`]: all shards as one view, with the writes of a group's members on top.
//!
//! Guarantees that the [`Footprint`] covers everything that a function observed, including absent
//! keys in ranges, and nothing that was only read ahead. Validating it makes the run atomic.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::cross_shard::group::Group;
use crate::cross_shard::read_cache::{ReadCache, Source};
use crate::ids::{Revision, ShardId, Timestamp};
use crate::key::{Key, KeyRange};
use crate::limits::READ_AHEAD_BYTES;
use crate::range_set::RangeSet;
use crate::two_phase::RangeDigest;
use crate::view::{Components, HostError, Record, View};

/// Maximum number of keys that one round trip fetches to repeat a run's reads. With small records,
/// this many fill a response.
const REREAD_KEYS_MAX: usize = 4096;

/// The view for one run of a function.
pub struct GroupView<'a> {
    source: &'a dyn Source,
    group: &'a Group,
    cache: RefCell<&'a mut ReadCache>,
    footprint: RefCell<Footprint>,
    scanned: RefCell<RangeSet>,
}

/// What a run read. Revisions and digests describe the state before the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Each key, with its mod revision if it existed.
    pub keys: BTreeMap<Key, Option<Revision>>,
    /// Each range, with a digest for every shard that had keys in it.
    pub ranges: Vec<(KeyRange, BTreeMap<ShardId, RangeDigest>)>,
    /// The members whose writes the run read.
    pub after: BTreeSet<u16>,
    /// An upper bound on the commit times of the stored records.
    pub newest: Timestamp,
}

impl<'a> GroupView<'a> {
    /// Creates the view for the next member of `group`.
    pub fn new(source: &'a dyn Source, cache: &'a mut ReadCache, group: &'a Group) -> Self {
        Self {
            source,
            group,
            cache: RefCell::new(cache),
            footprint: RefCell::default(),
            scanned: RefCell::default(),
        }
    }

    /// Returns everything that was read through the view.
    pub fn into_footprint(self) -> Footprint {
        let cache = self.cache.into_inner();
        let mut footprint = self.footprint.into_inner();
        for range in self.scanned.into_inner().iter() {
            let mut digests: BTreeMap<ShardId, RangeDigest> = BTreeMap::new();
            for (key, cached) in cache.records.range::<[u8], _>(range.bounds()) {
                if let Some((record, _)) = cached {
                    let digest = digests.entry(cache.router.shard(key.as_bytes())).or_default();
                    digest.add(key.as_bytes(), record.mod_revision);
                }
            }
            footprint.ranges.push((range, digests));
        }
        footprint
    }

    /// Repeats the reads of an earlier run, and returns their current footprint.
    pub fn reread(self, earlier: &Footprint) -> Result<Footprint, HostError> {
        for key in earlier.keys.keys() {
            // A large call's records take several responses, but must not take one for each key.
            if !self.cache.borrow().has(key) {
                let next = earlier.keys.range::<Key, _>(key..).take(REREAD_KEYS_MAX);
                self.cache.borrow_mut().prefetch(self.source, next.map(|(key, _)| key))?;
            }
            self.get(key)?;
        }
        for (range, digests) in &earlier.ranges {
            // One key too many proves a change, and stopping bounds the cost of the scan.
            let expected: u32 = digests.values().map(|digest| digest.keys).sum();
            let mut found = 0;
            self.scan(range, false, &mut |_, _| {
                found += 1;
                found <= expected
            })?;
        }
        Ok(self.into_footprint())
    }

    /// Returns a key's record after the group's writes, and adds what it depends on to the
    /// footprint.
    fn observe(&self, key: &Key, cached: Option<&(Record, Timestamp)>) -> Option<Record> {
        let mut footprint = self.footprint.borrow_mut();
        if let Some((_, committed)) = cached {
            footprint.newest = footprint.newest.max(*committed);
        }
        let stored = cached.map(|(record, _)| record);
        let Some(pending) = self.group.writes.get(key) else { return stored.cloned() };
        footprint.after.insert(pending.member);
        pending.over(stored)
    }
}

impl View for GroupView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        let mut cache = self.cache.borrow_mut();
        cache.prefetch(self.source, [key])?;
        let cached = cache.records.get(key).and_then(Option::as_ref);
        let revision = cached.map(|(record, _)| record.mod_revision);
        self.footprint.borrow_mut().keys.insert(key.clone(), revision);
        Ok(self.observe(key, cached))
    }

    fn prefetch(&self, keys: &[Key]) -> Result<(), HostError> {
        self.cache.borrow_mut().prefetch(self.source, keys)
    }

    fn prefetch_ranges(&self, ranges: &[KeyRange], reverse: bool) -> Result<(), HostError> {
        self.cache.borrow_mut().prefetch_ranges(self.source, ranges, reverse)
    }

    fn is_distributed(&self) -> bool {
        self.source.is_distributed()
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        let mut cache = self.cache.borrow_mut();
        let mut rest = range.clone();
        let mut bytes = READ_AHEAD_BYTES;
        while !rest.is_empty() {
            let part = cache.first_part(self.source, &rest, reverse, bytes)?;
            // Add the keys that only the group has written, so that the loop below visits them.
            for key in self.group.writes_in(&part) {
                cache.records.entry(key.clone()).or_default();
            }

            let mut all = cache.records.range::<[u8], _>(part.bounds());
            while let Some((key, cached)) = if reverse { all.next_back() } else { all.next() } {
                let Some(record) = self.observe(key, cached.as_ref()) else { continue };
                if !visit(key.as_bytes(), record) {
                    // The function has not seen the keys after this one, so they may change.
                    self.scanned.borrow_mut().insert(&range.up_to(key, reverse));
                    return Ok(());
                }
            }

            bytes = bytes.saturating_mul(2);
            if reverse {
                rest.end = Some(part.start);
            } else {
                rest.start = part.limit().to_vec().into();
            }
        }
        self.scanned.borrow_mut().insert(range);
        Ok(())
    }

    fn components(&self) -> &dyn Components {
        self.source
    }
}
