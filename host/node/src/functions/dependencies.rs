//! [`Dependencies`]: what the result of a query depends on, besides its arguments and its code.
//!
//! Guarantees a complete read set, including absent keys and the gaps between scanned keys. Out of
//! scope: detecting changes (`live.rs`).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use aspen_core::function::{CallInput, CallResult, Functions, Observed};
use aspen_core::ids::{ComponentHash, ProfileId, Revision, ShardId};
use aspen_core::key::{Key, KeyRange};
use aspen_core::placement::ShardRouter;
use aspen_core::range_set::RangeSet;
use aspen_core::sync::Mutex;
use aspen_core::view::{Components, HostError, Record, View};
use bytes::Bytes;

use crate::reads::Snapshot;

/// The inputs that a function read.
#[derive(Default)]
pub struct Dependencies {
    /// For each shard, a revision up to which the result reflects all changes, and the read set.
    pub reads: BTreeMap<ShardId, (Revision, Vec<KeyRange>)>,
    pub observed: Observed,
}

impl Dependencies {
    /// Describes an interrupted run, whose result may differ for another caller or at a later time.
    pub fn unknown() -> Self {
        Self {
            reads: BTreeMap::new(),
            observed: Observed { caller: true, time: true, ..Observed::default() },
        }
    }

    /// Describes a cross-shard query that has read `ranges`.
    pub(super) fn of_snapshot(
        router: ShardRouter,
        snapshot: &Snapshot,
        ranges: Vec<KeyRange>,
        observed: Observed,
    ) -> Self {
        // A function often reads a key several times.
        let mut by_shard: BTreeMap<ShardId, RangeSet> = BTreeMap::new();
        for range in ranges {
            for shard in router.range_shards(&range) {
                by_shard.entry(shard).or_default().insert(&range);
            }
        }
        let mut reads = BTreeMap::new();
        for (shard, ranges) in by_shard {
            let after = snapshot.included.get(&shard).copied().unwrap_or_default();
            reads.insert(shard, (after, ranges.iter().collect()));
        }
        Self { reads, observed }
    }
}

/// A runtime that records the dependencies of its latest single-shard call.
pub struct Tracker {
    functions: Arc<dyn Functions>,
    latest: Mutex<Dependencies>,
}

impl Tracker {
    pub fn new(functions: Arc<dyn Functions>) -> Self {
        Self { functions, latest: Mutex::default() }
    }

    pub fn take(&self) -> Dependencies {
        std::mem::take(&mut self.latest.lock())
    }
}

impl Functions for Tracker {
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError> {
        let tracked = TrackedView::new(view);
        let result = self.functions.call(&tracked, input)?;
        let (shard, next) = input.shard.zip(input.revision).expect("the call is single-shard");
        let reads = [(shard, (Revision::new(next.get() - 1), tracked.into_ranges()))].into();
        *self.latest.lock() = Dependencies { reads, observed: result.observed };
        Ok(result)
    }

    fn runs(&self, profile: ProfileId) -> bool {
        self.functions.runs(profile)
    }

    fn prepare(&self, component: &ComponentHash, bytes: &Bytes) {
        self.functions.prepare(component, bytes);
    }
}

/// A view that records the ranges read through it. Fuel limits their number.
pub(super) struct TrackedView<'a> {
    view: &'a dyn View,
    ranges: RefCell<Vec<KeyRange>>,
}

impl<'a> TrackedView<'a> {
    pub(super) fn new(view: &'a dyn View) -> Self {
        Self { view, ranges: RefCell::default() }
    }

    pub(super) fn into_ranges(self) -> Vec<KeyRange> {
        self.ranges.into_inner()
    }

    /// Records a scan, which has stopped at the key `last` or at the end of its range.
    fn record_scan(&self, range: &KeyRange, reverse: bool, last: Option<Key>) {
        let read = last.map_or_else(|| range.clone(), |last| range.up_to(&last, reverse));
        self.ranges.borrow_mut().push(read);
    }
}

impl View for TrackedView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        self.ranges.borrow_mut().push(only(key));
        self.view.get(key)
    }

    fn prefetch(&self, keys: &[Key]) -> Result<(), HostError> {
        self.view.prefetch(keys)
    }

    fn prefetch_ranges(&self, ranges: &[KeyRange], reverse: bool) -> Result<(), HostError> {
        self.view.prefetch_ranges(ranges, reverse)
    }

    fn is_distributed(&self) -> bool {
        self.view.is_distributed()
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        let mut last = None;
        self.view.scan(range, reverse, &mut |key, record| {
            let continues = visit(key, record);
            if !continues {
                last = Key::new(key).ok();
            }
            continues
        })?;
        self.record_scan(range, reverse, last);
        Ok(())
    }

    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        let mut last = None;
        self.view.scan_keys(range, reverse, &mut |key| {
            let continues = visit(key);
            if !continues {
                last = Key::new(key).ok();
            }
            continues
        })?;
        self.record_scan(range, reverse, last);
        Ok(())
    }

    fn components(&self) -> &dyn Components {
        self.view.components()
    }
}

/// Returns the range of a single key.
fn only(key: &Key) -> KeyRange {
    let end = KeyRange::all().after(key).start;
    KeyRange { start: end.slice(..end.len() - 1), end: Some(end) }
}
