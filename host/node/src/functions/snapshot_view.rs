//! [`SnapshotView`]: all shards as a cross-shard query sees them.
//!
//! ```text
//! s0  local replica      pinned at the first read; later reads cost what they do in a plain query
//! s1  local, key locked  that read asks the leader, which waits for the transaction
//! s2  on other nodes     reads ask the leader, in batches and with read-ahead
//! ```
//!
//! Guarantees that every read returns the state of the snapshot, whichever way it takes. Out of
//! scope: why the snapshot is consistent (`reads/snapshot.rs`).

use std::cell::{Cell, OnceCell};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::cross_shard::{Fetch, Fetched, Source};
use aspen_core::ids::{ComponentHash, Name, ShardId};
use aspen_core::key::{Key, KeyRange};
use aspen_core::placement::ShardRouter;
use aspen_core::view::{Alias, Components, HostError, Record, View};
use aspen_store::{PinnedView, StateReader, UNDO_BYTES_MAX};
use bytes::Bytes;

use crate::functions::shard_reads::ShardReads;
use crate::reads::{Pinned, Snapshot};

/// The number of keys that a scan of all shards first reads from each, and the most that it reads
/// at a time.
const MERGE_PAGE_KEYS_MIN: usize = 8;
const MERGE_PAGE_KEYS_MAX: usize = 256;

/// The size at which such a page ends.
const MERGE_PAGE_BYTES: usize = 64 << 10;

/// The shards of one query. As a [`Source`], it serves the reads that need a cache.
pub struct SnapshotShards<'a> {
    snapshot: &'a Snapshot,
    router: ShardRouter,
    reads: &'a ShardReads<'a>,
    shards: Vec<LocalShard>,
    /// The memory of the records that the pinned views have restored.
    undone_bytes: Cell<u64>,
}

/// A view that reads local replicas directly, and everything else through `cached`.
pub struct SnapshotView<'a> {
    pub shards: &'a SnapshotShards<'a>,
    /// A view whose source is `shards`.
    pub cached: &'a dyn View,
}

struct LocalShard {
    reader: Option<StateReader>,
    /// Set at the first read. It holds `None` if reads must ask the leader.
    view: OnceCell<Option<PinnedView>>,
}

/// The keys that a scan of all shards has read from one of them.
struct MergeSource<'a, T> {
    view: &'a PinnedView,
    /// The keys after the page, if there may be any.
    rest: Option<KeyRange>,
    keys: Vec<u8>,
    /// The end of each key in `keys`, and its record until it is visited.
    page: Vec<(usize, Option<T>)>,
    visited: usize,
}

/// Scans a range of a view, and passes each key with its record or with nothing.
type Scan<T> =
    fn(&dyn View, &KeyRange, bool, &mut dyn FnMut(&[u8], T) -> bool) -> Result<(), HostError>;

impl<'a> SnapshotShards<'a> {
    /// `readers` has the local replica, if any, of each shard of `router`.
    pub fn new(
        snapshot: &'a Snapshot,
        router: ShardRouter,
        readers: Vec<Option<StateReader>>,
        reads: &'a ShardReads<'a>,
    ) -> Self {
        let local = |reader| LocalShard { reader, view: OnceCell::new() };
        let shards = readers.into_iter().map(local).collect();
        Self { snapshot, router, reads, shards, undone_bytes: Cell::default() }
    }

    /// Pins those of `shards` that have not been read yet. Waits once for all that are behind.
    fn open(&self, shards: impl IntoIterator<Item = ShardId>) -> Result<(), HostError> {
        let mut behind = BTreeSet::new();
        for shard in shards {
            if !behind.contains(&shard) && !self.try_pin(shard) {
                behind.insert(shard);
            }
        }
        if behind.is_empty() {
            return Ok(());
        }
        self.reads.catch_up(behind.clone())?;
        for shard in behind {
            if !self.try_pin(shard) {
                self.local(shard).view.get_or_init(|| None);
            }
        }
        Ok(())
    }

    /// Returns false if the shard's local replica has not reached the snapshot yet.
    fn try_pin(&self, shard: ShardId) -> bool {
        let LocalShard { reader, view } = self.local(shard);
        if view.get().is_some() {
            return true;
        }
        let has_memory = self.undone_bytes.get() < UNDO_BYTES_MAX as u64;
        let pinned = match reader.as_ref().filter(|_| has_memory) {
            Some(reader) => self.snapshot.pin(reader, self.router),
            None => Pinned::Unavailable,
        };
        match pinned {
            Pinned::Behind => return false,
            Pinned::Unavailable => view.get_or_init(|| None),
            Pinned::View(pinned) => {
                self.undone_bytes.update(|bytes| bytes + pinned.undone_bytes());
                view.get_or_init(|| Some(*pinned))
            }
        };
        true
    }

    fn local(&self, shard: ShardId) -> &LocalShard {
        &self.shards[usize::from(shard.get())]
    }

    fn pinned(&self, shard: ShardId) -> Result<Option<&PinnedView>, HostError> {
        let view = &self.local(shard).view;
        if view.get().is_none() {
            self.open([shard])?;
        }
        Ok(view.get().and_then(Option::as_ref))
    }

    /// Returns the view that has the snapshot's record of a key, if it is local.
    fn view_of_key(&self, shard: ShardId, key: &Key) -> Result<Option<&PinnedView>, HostError> {
        let view = self.pinned(shard)?;
        Ok(view.filter(|view| self.ignores_locks() || view.locks().writer(key).is_none()))
    }

    fn view_of_range(
        &self,
        shard: ShardId,
        range: &KeyRange,
    ) -> Result<Option<&PinnedView>, HostError> {
        let view = self.pinned(shard)?;
        Ok(view.filter(|view| self.ignores_locks() || view.locks().writer_in(range).is_none()))
    }

    /// A prepared transaction may commit before the snapshot's time, but not before a revision.
    fn ignores_locks(&self) -> bool {
        self.snapshot.is_by_revision() || is_injected(Bug::SnapshotIgnoresLocks)
    }

    fn fetch_local(&self, shard: ShardId, fetch: &Fetch) -> Result<Option<Fetched>, HostError> {
        let mut view = None;
        match fetch {
            Fetch::Page { range, .. } => view = self.view_of_range(shard, range)?,
            Fetch::Keys(keys) => {
                for key in keys {
                    view = self.view_of_key(shard, key)?;
                    if view.is_none() {
                        break;
                    }
                }
            }
        }
        view.map(|view| view.read(|view, header| fetch.read(view, header))).transpose()
    }
}

impl Source for SnapshotShards<'_> {
    fn fetch(&self, fetches: Vec<(ShardId, Fetch)>) -> Result<Vec<Fetched>, HostError> {
        self.open(fetches.iter().map(|(shard, _)| *shard))?;
        let mut local = vec![];
        let mut remote = vec![];
        for (shard, fetch) in fetches {
            let fetched = self.fetch_local(shard, &fetch)?;
            if fetched.is_none() {
                remote.push((shard, fetch));
            }
            local.push(fetched);
        }
        let remote = if remote.is_empty() { vec![] } else { self.reads.fetch(remote)? };
        let mut remote = remote.into_iter();
        Ok(local.into_iter().filter_map(|fetched| fetched.or_else(|| remote.next())).collect())
    }
}

impl Components for SnapshotShards<'_> {
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError> {
        self.reads.component(hash)
    }

    fn alias(&self, name: &Name) -> Result<Option<Arc<Alias>>, HostError> {
        self.reads.alias(name)
    }

    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError> {
        self.reads.aliases()
    }
}

impl SnapshotView<'_> {
    fn scan_with<T: Payload>(
        &self,
        scan: Scan<T>,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], T) -> bool,
    ) -> Result<(), HostError> {
        let Self { shards, cached } = *self;
        if range.is_empty() {
            return Ok(());
        }
        if let Some(shard) = shards.router.range_shard(range) {
            return match shards.view_of_range(shard, range)? {
                Some(view) => view.read(|view, _| scan(view, range, reverse, visit)),
                None => scan(cached, range, reverse, visit),
            };
        }

        shards.open(shards.router.all())?;
        let mut sources = vec![];
        for shard in shards.router.all() {
            let Some(view) = shards.view_of_range(shard, range)? else {
                return scan(cached, range, reverse, visit);
            };
            let rest = Some(range.clone());
            let mut source = MergeSource { view, rest, keys: vec![], page: vec![], visited: 0 };
            source.refill(scan, reverse)?;
            sources.push(source);
        }

        // The source with the next key is the last one.
        let order = |a: &[u8], b: &[u8]| if reverse { a.cmp(b) } else { b.cmp(a) };
        let mut queue: Vec<&mut MergeSource<'_, T>> = sources.iter_mut().collect();
        queue.retain(|source| !source.is_exhausted());
        queue.sort_by(|a, b| order(a.key(), b.key()));
        while let Some(source) = queue.pop() {
            let record = source.page[source.visited].1.take().expect("a key is visited once");
            if !visit(source.key(), record) {
                break;
            }
            source.visited += 1;
            if source.is_exhausted() {
                source.refill(scan, reverse)?;
            }
            if !source.is_exhausted() {
                let is_later = |other: &&mut MergeSource<'_, T>| {
                    order(other.key(), source.key()) == Ordering::Less
                };
                queue.insert(queue.partition_point(is_later), source);
            }
        }
        Ok(())
    }
}

impl View for SnapshotView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        match self.shards.view_of_key(self.shards.router.shard(key.as_bytes()), key)? {
            Some(view) => view.read(|view, _| view.get(key)),
            None => self.cached.get(key),
        }
    }

    fn prefetch(&self, keys: &[Key]) -> Result<(), HostError> {
        let shard = |key: &Key| self.shards.router.shard(key.as_bytes());
        self.shards.open(keys.iter().map(shard))?;
        let mut remote = vec![];
        for key in keys {
            if self.shards.view_of_key(shard(key), key)?.is_none() {
                remote.push(key.clone());
            }
        }
        self.cached.prefetch(&remote)
    }

    fn prefetch_ranges(&self, ranges: &[KeyRange], reverse: bool) -> Result<(), HostError> {
        let shards = |range: &KeyRange| self.shards.router.range_shards(range);
        self.shards.open(ranges.iter().flat_map(shards))?;
        let mut remote = vec![];
        for range in ranges {
            for shard in shards(range) {
                if self.shards.view_of_range(shard, range)?.is_none() {
                    remote.push(range.clone());
                    break;
                }
            }
        }
        self.cached.prefetch_ranges(&remote, reverse)
    }

    fn is_distributed(&self) -> bool {
        !self.shards.snapshot.is_by_revision()
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        let scan: Scan<Record> = |view, range, reverse, visit| view.scan(range, reverse, visit);
        self.scan_with(scan, range, reverse, visit)
    }

    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        let scan: Scan<()> =
            |view, range, reverse, visit| view.scan_keys(range, reverse, &mut |key| visit(key, ()));
        self.scan_with(scan, range, reverse, &mut |key, ()| visit(key))
    }

    fn components(&self) -> &dyn Components {
        self.shards
    }
}

impl<T: Payload> MergeSource<'_, T> {
    fn is_exhausted(&self) -> bool {
        self.visited == self.page.len()
    }

    /// Returns the next key, which must exist.
    fn key(&self) -> &[u8] {
        let start = self.visited.checked_sub(1).map_or(0, |previous| self.page[previous].0);
        &self.keys[start..self.page[self.visited].0]
    }

    /// Replaces the page with one of twice the length.
    fn refill(&mut self, scan: Scan<T>, reverse: bool) -> Result<(), HostError> {
        let Some(range) = self.rest.take() else { return Ok(()) };
        let limit = (2 * self.page.len()).clamp(MERGE_PAGE_KEYS_MIN, MERGE_PAGE_KEYS_MAX);
        let Self { view, rest, keys, page, visited } = self;
        keys.clear();
        page.clear();
        *visited = 0;
        let mut bytes = 0;
        let mut add = |key: &[u8], record: T| {
            bytes += key.len() + record.bytes();
            keys.extend_from_slice(key);
            page.push((keys.len(), Some(record)));
            if page.len() < limit && bytes < MERGE_PAGE_BYTES {
                return true;
            }
            *rest = Some(match reverse {
                true => KeyRange { end: Some(Bytes::copy_from_slice(key)), ..range.clone() },
                false => KeyRange { start: [key, &[0]].concat().into(), ..range.clone() },
            });
            false
        };
        view.read(|view, _| scan(view, &range, reverse, &mut add))
    }
}

/// What a scan passes with each key.
trait Payload {
    fn bytes(&self) -> usize;
}

impl Payload for Record {
    fn bytes(&self) -> usize {
        self.value.as_bytes().len()
    }
}

impl Payload for () {
    fn bytes(&self) -> usize {
        0
    }
}
