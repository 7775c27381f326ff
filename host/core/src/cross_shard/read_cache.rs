//! [`ReadCache`]: the records that a coordinator has fetched from the shards.
//!
//! Guarantees repeatable reads: a key keeps the first record fetched for it, whether by a get or by
//! a scan. A scan reads ahead by about as much as it has consumed. Out of scope: consistency
//! between fetches, which a snapshot or a prepare establishes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::{Revision, ShardId, Timestamp};
use crate::key::{Key, KeyRange};
use crate::limits::{
    CALL_READ_BYTES_MAX, CHANGE_OVERHEAD_BYTES, READ_AHEAD_BYTES, READ_CACHE_BYTES_MAX,
    SCAN_PAGE_BYTES,
};
use crate::placement::ShardRouter;
use crate::range_set::RangeSet;
use crate::state::Header;
use crate::view::{Components, HostError, Record, View};

/// Reads from shards on behalf of a running function.
pub trait Source: Components {
    /// Performs the fetches concurrently, and returns their results in order.
    fn fetch(&self, fetches: Vec<(ShardId, Fetch)>) -> Result<Vec<Fetched>, HostError>;

    /// Returns true if a fetch may have to wait for another node.
    fn is_distributed(&self) -> bool {
        true
    }
}

/// A read from one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fetch {
    /// The records of these keys, until they exceed [`SCAN_PAGE_BYTES`].
    Keys(Vec<Key>),
    /// The first records of a range, until they exceed `bytes`.
    Page { range: KeyRange, reverse: bool, bytes: u32 },
}

/// The result of a [`Fetch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    /// The shard's revision and entry time.
    pub at: (Revision, Timestamp),
    pub records: Vec<(Key, Option<Record>)>,
    /// True if the size limit was reached.
    pub is_truncated: bool,
}

/// Maximum number of pages that one round trip prefetches. Each may have a value of the maximum
/// size, and all must fit in the cache.
const PREFETCH_PAGES_MAX: usize = 256;

/// Fetched keys and ranges.
#[derive(Debug)]
pub struct ReadCache {
    pub(super) router: ShardRouter,
    /// Each record has an upper bound on its commit time.
    pub(super) records: BTreeMap<Key, Option<(Record, Timestamp)>>,
    /// The ranges in which a key that is not in `records` is absent.
    complete: RangeSet,
    /// The revision and entry time of the first fetch from each shard.
    first: BTreeMap<ShardId, (Revision, Timestamp)>,
    bytes: usize,
}

impl Fetch {
    /// Reads from a shard's state.
    pub fn read(&self, view: &dyn View, header: Header) -> Result<Fetched, HostError> {
        let at = (header.revision, header.clock);
        let mut fetched = Fetched { at, records: vec![], is_truncated: false };
        let mut total = 0;
        match self {
            Fetch::Keys(keys) => {
                for key in keys {
                    let record = view.get(key)?;
                    total += size(key, record.as_ref());
                    fetched.records.push((key.clone(), record));
                    if total > SCAN_PAGE_BYTES {
                        fetched.is_truncated = true;
                        break;
                    }
                }
            }
            Fetch::Page { range, reverse, bytes } => {
                let limit = (*bytes as usize).min(SCAN_PAGE_BYTES);
                view.scan(range, *reverse, &mut |key, record| {
                    let key = Key::new(key).expect("stored keys are within the limit");
                    total += size(&key, Some(&record));
                    fetched.records.push((key, Some(record)));
                    fetched.is_truncated = total > limit;
                    !fetched.is_truncated
                })?;
            }
        }
        Ok(fetched)
    }
}

impl ReadCache {
    /// Creates an empty cache.
    pub fn new(router: ShardRouter) -> Self {
        Self {
            router,
            records: BTreeMap::new(),
            complete: RangeSet::default(),
            first: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Adds the records of the keys that are not cached yet.
    pub fn insert(&mut self, shard: ShardId, fetched: Fetched) {
        let (first_revision, first_time) = *self.first.entry(shard).or_insert(fetched.at);
        let (_, fetch_time) = fetched.at;
        for (key, record) in fetched.records {
            if self.has(&key) {
                continue;
            }
            self.bytes += size(&key, record.as_ref());
            // Use the earliest known bound, because a later one can make a function run again.
            let cached = record.map(|record| {
                let is_old = record.mod_revision <= first_revision;
                (record, if is_old { first_time } else { fetch_time })
            });
            self.records.insert(key, cached);
        }
    }

    /// Fetches the keys that are not cached, in one round trip. If there are several, the size
    /// limit may omit some.
    pub fn prefetch<'a>(
        &mut self,
        source: &dyn Source,
        keys: impl IntoIterator<Item = &'a Key>,
    ) -> Result<(), HostError> {
        let mut missing: BTreeMap<ShardId, BTreeSet<Key>> = BTreeMap::new();
        for key in keys.into_iter().filter(|key| !self.has(key)) {
            missing.entry(self.router.shard(key.as_bytes())).or_default().insert(key.clone());
        }
        let fetches = missing.into_iter().map(|(at, keys)| (at, Fetch::Keys(Vec::from_iter(keys))));
        for (shard, fetched) in self.fetch(source, fetches.collect())? {
            self.insert(shard, fetched);
        }
        Ok(())
    }

    /// Returns a first part of a non-empty `range` that is completely cached. Fetches about `bytes`
    /// if there is none.
    pub(super) fn first_part(
        &mut self,
        source: &dyn Source,
        range: &KeyRange,
        reverse: bool,
        bytes: usize,
    ) -> Result<KeyRange, HostError> {
        let part = match self.complete.first_part(range, reverse) {
            Ok(cached) => return Ok(cached),
            Err(missing) => missing,
        };
        let pages = self.fetch(source, self.page_fetches(&part, reverse, bytes))?;
        Ok(self.insert_pages(part, reverse, pages))
    }

    /// Fetches a first page of each range that has none, in few round trips. It stops early if the
    /// pages are large.
    pub fn prefetch_ranges(
        &mut self,
        source: &dyn Source,
        ranges: &[KeyRange],
        reverse: bool,
    ) -> Result<(), HostError> {
        let mut ranges = ranges.iter().filter(|range| !range.is_empty()).peekable();
        while ranges.peek().is_some() && self.bytes < CALL_READ_BYTES_MAX {
            let mut parts = vec![];
            let mut fetches = vec![];
            while let Some(range) = ranges.peek() {
                if let Err(part) = self.complete.first_part(range, reverse) {
                    let pages = self.page_fetches(&part, reverse, READ_AHEAD_BYTES / 4);
                    if !fetches.is_empty() && fetches.len() + pages.len() > PREFETCH_PAGES_MAX {
                        break;
                    }
                    parts.push((part, pages.len()));
                    fetches.extend(pages);
                }
                ranges.next();
            }
            let mut pages = self.fetch(source, fetches)?.into_iter();
            for (part, count) in parts {
                self.insert_pages(part, reverse, pages.by_ref().take(count).collect());
            }
        }
        Ok(())
    }

    /// Returns the fetches of about `bytes` from the start of `part` on each of its shards.
    fn page_fetches(&self, part: &KeyRange, reverse: bool, bytes: usize) -> Vec<(ShardId, Fetch)> {
        let shards = self.router.range_shards(part);
        let bytes = bytes.min(SCAN_PAGE_BYTES / shards.len()) as u32;
        let page = Fetch::Page { range: part.clone(), reverse, bytes };
        shards.into_iter().map(|shard| (shard, page.clone())).collect()
    }

    /// Adds the results of [`Self::page_fetches`], and returns the part that they complete.
    fn insert_pages(
        &mut self,
        mut part: KeyRange,
        reverse: bool,
        pages: Vec<(ShardId, Fetched)>,
    ) -> KeyRange {
        // The part is complete only as far as every shard's page reaches.
        for (_, page) in &pages {
            if page.is_truncated
                && let Some((last, _)) = page.records.last()
            {
                part = part.up_to(last, reverse);
            }
        }
        for (shard, mut page) in pages {
            page.records.retain(|(key, _)| part.contains(key.as_bytes()));
            self.insert(shard, page);
        }
        self.complete.insert(&part);
        part
    }

    /// True if further fetches fail.
    fn is_full(&self) -> bool {
        self.bytes > READ_CACHE_BYTES_MAX
    }

    /// True if reading `key` needs no fetch.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.records.contains_key(key) || self.complete.contains(key.as_bytes())
    }

    fn fetch(
        &self,
        source: &dyn Source,
        fetches: Vec<(ShardId, Fetch)>,
    ) -> Result<Vec<(ShardId, Fetched)>, HostError> {
        if fetches.is_empty() {
            return Ok(vec![]);
        }
        if self.is_full() {
            return Err(HostError::new("reading ahead", "the records do not fit in memory"));
        }
        let shards: Vec<_> = fetches.iter().map(|(shard, _)| *shard).collect();
        Ok(shards.into_iter().zip(source.fetch(fetches)?).collect())
    }
}

fn size(key: &Key, record: Option<&Record>) -> usize {
    key.as_bytes().len()
        + record.map_or(0, |record| record.value.as_bytes().len())
        + CHANGE_OVERHEAD_BYTES
}
