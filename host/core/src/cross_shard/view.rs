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
        let (footprint, scanned) = Default::default();
        Self { source, group, cache: RefCell::new(cache), footprint, scanned }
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
            self.get(key)?;
        }
        for (range, digests) in &earlier.ranges {
            let mut expected = 0..digests.values().map(|digest| digest.keys).sum::<u32>();
            self.scan(range, false, &mut |_, _| expected.next().is_some())?;
        }
        Ok(self.into_footprint())
    }

    fn observe(&self, key: &Key, cached: Option<&(Record, Timestamp)>) -> Option<Record> {
        let mut footprint = self.footprint.borrow_mut();
        footprint.newest = footprint.newest.max(cached.map(|it| it.1).unwrap_or_default());
        let stored = cached.map(|it| &it.0);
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
        self.footprint.borrow_mut().keys.insert(key.clone(), cached.map(|it| it.0.mod_revision));
        Ok(self.observe(key, cached))
    }

    fn prefetch(&self, keys: &[Key]) -> Result<(), HostError> {
        self.cache.borrow_mut().prefetch(self.source, keys)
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
            for key in self.group.writes_in(&part) {
                cache.records.entry(key.clone()).or_default();
            }
            let mut all = cache.records.range::<[u8], _>(part.bounds());
            while let Some((key, cached)) = if reverse { all.next_back() } else { all.next() } {
                if self.observe(key, cached.as_ref()).is_some_and(|it| !visit(key.as_bytes(), it)) {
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
