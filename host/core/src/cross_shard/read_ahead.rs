//! [`ReadAhead`]: a view for a cross-shard call, whose reads are not known in advance.
//!
//! ```text
//! run 1   get a: not known yet            -> a is read from its shard
//! run 2   get a, get b: not known yet     -> b is read from its shard
//! run 3   get a, get b, put a, put b: returned     reads { a, b }, writes { a, b }
//! ```
//!
//! The function runs until it reads data that has not been fetched yet ([`ReadAhead::need`]). The
//! driver fetches that data and reruns the function. Functions are deterministic, so each run gets
//! at least as far as the last. Guarantees that [`ReadAhead::reads`] covers everything a run
//! observed, including absent keys in ranges, and nothing beyond the last key that a scan returned.
//! Validating these reads makes the run atomic. Out of scope: how and how often reads are fetched.
//!
//! One run per key would make a bulk insert quadratic. After a few runs, the view therefore
//! speculates: it reports missing keys as absent to discover the reads that follow, and requests
//! them all at once. The result of such a run is discarded. A key that only speculation reached is
//! not in the read set.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::ids::{ComponentHash, Name, Revision, ShardId};
use crate::key::{Key, KeyRange};
use crate::limits::{READ_BYTES_MAX, TXN_OPS_MAX};
use crate::refusal::Refusal;
use crate::transaction::Read;
use crate::view::Page;
use crate::view::{Alias, Components, HostError, Record, View};

/// Number of fetches of keys before speculation starts. Most calls need fewer, and so never run
/// any code needlessly.
const EXACT_FETCHES: usize = 4;

/// A view of the data fetched so far, used for the function's next run.
#[derive(Debug)]
pub struct ReadAhead {
    component: ComponentHash,
    code: Bytes,
    records: BTreeMap<Key, Option<Record>>,
    scans: Vec<ScanProgress>,
    bytes: usize,
    /// The first read of this run that was not available.
    need: RefCell<Option<Need>>,
    /// The missing keys that this run read after that.
    guesses: RefCell<BTreeSet<Key>>,
    /// Earlier guesses that no run has read without speculating.
    unconfirmed: RefCell<BTreeSet<Key>>,
    /// The number of fetches of keys so far, or `None` if speculation is disabled.
    fetches: Option<usize>,
}

/// The missing data that caused a run to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Keys, sorted and deduplicated.
    Keys(Vec<Key>),
    /// The next page of a range.
    Page {
        /// The part of the range that has not been fetched yet.
        rest: KeyRange,
        /// True to read from the end of the range.
        reverse: bool,
    },
}

#[derive(Debug)]
struct ScanProgress {
    range: KeyRange,
    reverse: bool,
    items: Vec<(Key, Record)>,
    /// The part of the range that has not been fetched yet.
    rest: Option<KeyRange>,
    /// The subranges fetched so far, each with its shard and the revision at which it was read.
    pieces: Vec<(KeyRange, ShardId, Revision)>,
    /// The number of items returned to the function. This exceeds the number of fetched items if
    /// the function tried to read past the last one.
    reported: Cell<usize>,
}

impl ReadAhead {
    /// Creates a view that contains only the component.
    pub fn new(component: ComponentHash, code: Bytes) -> Self {
        let (records, scans, need, guesses, unconfirmed) = Default::default();
        let bytes = 0;
        let fetches = Some(0);
        Self { component, code, records, scans, bytes, need, guesses, unconfirmed, fetches }
    }

    /// Takes the reads that the last run lacked. The run's result is valid only if this is `None`.
    pub fn need(&mut self) -> Option<Need> {
        let mut need = self.need.take();
        if let Some(Need::Keys(keys)) = &mut need {
            let mut guesses = self.guesses.take();
            self.unconfirmed.get_mut().extend(guesses.iter().cloned());
            guesses.extend(keys.drain(..));
            keys.extend(guesses);
            self.fetches = self.fetches.map(|fetches| fetches + 1);
        }
        need
    }

    /// Handles a failed fetch. If a guess may have caused it, by exceeding a limit or reaching an
    /// unavailable shard, starts over without speculation and returns true.
    pub fn abandon_speculation(&mut self) -> bool {
        let has_guesses = !self.unconfirmed.get_mut().is_empty();
        if has_guesses {
            *self = Self { fetches: None, ..Self::new(self.component, self.code.clone()) };
        }
        has_guesses
    }

    /// Adds the fetched record for a key; `None` means that the key is absent.
    pub fn knows_key(&mut self, key: Key, record: Option<Record>) -> Result<(), Refusal> {
        self.bytes += key.as_bytes().len();
        self.bytes += record.as_ref().map_or(0, |record| record.value.as_bytes().len());
        self.records.insert(key, record);
        self.check()
    }

    /// Adds one page from each shard that the range spans. If some shards have more pages, the
    /// range is complete only up to the point where the earliest of their pages ends. Items beyond
    /// that point are fetched again.
    pub fn knows_pages(
        &mut self,
        rest: &KeyRange,
        reverse: bool,
        pages: Vec<(ShardId, Page)>,
    ) -> Result<(), Refusal> {
        let is_it =
            |scan: &ScanProgress| scan.reverse == reverse && scan.rest.as_ref() == Some(rest);
        let at = self.scans.iter().position(is_it).unwrap_or_else(|| {
            let (items, pieces, reported) = Default::default();
            let range = rest.clone();
            let rest = Some(rest.clone());
            self.scans.push(ScanProgress { range, reverse, items, rest, pieces, reported });
            self.scans.len() - 1
        });
        let scan = &mut self.scans[at];
        let left = |(_, page): &(ShardId, Page)| {
            let last = page.items.last().filter(|_| page.more);
            last.map(|last| rest.beyond(&last.key, reverse))
        };
        let lefts = pages.iter().filter_map(left);
        scan.rest = if reverse {
            lefts.max_by(|a, b| a.end.cmp(&b.end))
        } else {
            lefts.min_by(|a, b| a.start.cmp(&b.start))
        };
        let piece = match (&scan.rest, reverse) {
            (None, _) => rest.clone(),
            (Some(left), false) => {
                KeyRange { start: rest.start.clone(), end: Some(left.start.clone()) }
            }
            (Some(left), true) => {
                let start = left.end.clone().unwrap_or_default();
                KeyRange { start, end: rest.end.clone() }
            }
        };
        let mut items = BTreeMap::new();
        for (shard, page) in pages {
            scan.pieces.push((piece.clone(), shard, page.revision));
            let known = page.items.into_iter().filter(|item| piece.contains(item.key.as_bytes()));
            items.extend(known.map(|item| (item.key, item.record)));
        }
        for (key, record) in &items {
            self.bytes += key.as_bytes().len() + record.value.as_bytes().len();
        }
        if reverse {
            scan.items.extend(items.into_iter().rev())
        } else {
            scan.items.extend(items)
        }
        self.check()
    }

    fn check(&self) -> Result<(), Refusal> {
        let pieces: usize = self.scans.iter().map(|scan| scan.pieces.len()).sum();
        let reads = self.records.len() + pieces;
        if reads > TXN_OPS_MAX {
            return Err(Refusal::TooManyReadsAndWrites { reads: reads as u64, writes: 0 });
        }
        let bytes = self.bytes as u64;
        if self.bytes > READ_BYTES_MAX { Err(Refusal::CallReadsTooLarge { bytes }) } else { Ok(()) }
    }

    /// Returns the read set: everything that the function has read in any of its runs.
    pub fn reads(&self) -> Vec<Read> {
        let unconfirmed = self.unconfirmed.borrow();
        let keys = self.records.iter().filter(|(key, _)| !unconfirmed.contains(*key));
        let keys = keys.map(|(key, record)| Read::key(key.clone(), record));
        let ranges = self.scans.iter().flat_map(ScanProgress::reported_pieces);
        let ranges = ranges.map(|(range, shard, revision)| Read::Range {
            range,
            unchanged_since: revision,
            shard: Some(shard),
        });
        keys.chain(ranges).collect()
    }

    /// Returns the record of a key that is already in the read set, from either a point read or a
    /// scan.
    fn record(&self, key: &Key) -> Option<Option<Record>> {
        if !self.is_speculating() {
            self.unconfirmed.borrow_mut().remove(key);
        }
        let scanned = || self.scans.iter().find_map(|scan| scan.record(key)).cloned().map(Some);
        self.records.get(key).cloned().or_else(scanned)
    }

    fn is_speculating(&self) -> bool {
        self.need.borrow().is_some()
    }

    /// Requests keys. Returns `Ok` if the run may continue as if they were absent. Allowing as many
    /// guesses as there are records doubles the progress with each run.
    fn needs_keys(&self, keys: Vec<Key>) -> Result<(), HostError> {
        let mut guesses = self.guesses.borrow_mut();
        if self.is_speculating() {
            guesses.extend(keys);
        } else {
            self.need.replace(Some(Need::Keys(keys)));
        }
        let may_guess = self.fetches >= Some(EXACT_FETCHES) && guesses.len() < self.records.len();
        if may_guess { Ok(()) } else { Err(not_fetched()) }
    }

    fn needs_page(&self, rest: &KeyRange, reverse: bool) -> HostError {
        self.need.borrow_mut().get_or_insert(Need::Page { rest: rest.clone(), reverse });
        not_fetched()
    }
}

fn not_fetched() -> HostError {
    HostError::new("reading ahead", "the key has not been fetched yet")
}

impl ScanProgress {
    /// Returns the record of a key that this scan has returned to the function. Items that were
    /// fetched but not returned are ignored, because they are not in the read set.
    fn record(&self, key: &Key) -> Option<&Record> {
        let scanned = &self.items[..self.reported.get().min(self.items.len())];
        let order =
            |(item, _): &(Key, Record)| if self.reverse { key.cmp(item) } else { item.cmp(key) };
        scanned.binary_search_by(order).ok().map(|at| &scanned[at].1)
    }

    /// Returns the fetched subranges, up to the last item that the function observed.
    fn reported_pieces(&self) -> impl Iterator<Item = (KeyRange, ShardId, Revision)> {
        let last = self.reported.get().checked_sub(1).and_then(|at| self.items.get(at));
        let reported = move |range: &KeyRange| match last {
            Some((last, _)) => range.up_to(last, self.reverse),
            None => range.clone(),
        };
        let pieces = self.pieces.iter();
        let pieces =
            pieces.map(move |(range, shard, revision)| (reported(range), *shard, *revision));
        pieces.filter(|(range, ..)| !range.is_empty())
    }
}

impl View for ReadAhead {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        self.record(key).map_or_else(|| self.needs_keys(vec![key.clone()]).map(|()| None), Ok)
    }

    fn prefetch(&self, keys: &[Key]) -> Result<(), HostError> {
        let missing: BTreeSet<_> = keys.iter().filter(|key| self.record(key).is_none()).collect();
        if missing.is_empty() {
            return Ok(());
        }
        self.needs_keys(missing.into_iter().cloned().collect())
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        if range.is_empty() {
            return Ok(());
        }
        let is_it = |scan: &&ScanProgress| scan.range == *range && scan.reverse == reverse;
        let Some(scan) = self.scans.iter().find(is_it).filter(|_| !self.is_speculating()) else {
            return Err(self.needs_page(range, reverse));
        };
        for (at, (key, record)) in scan.items.iter().enumerate() {
            if !visit(key.as_bytes(), record.clone()) {
                scan.reported.set(scan.reported.get().max(at + 1));
                return Ok(());
            }
        }
        match &scan.rest {
            // The function will be rerun once the next page is fetched, and its scan may end within
            // that page.
            Some(rest) => Err(self.needs_page(rest, reverse)),
            None => {
                scan.reported.set(usize::MAX);
                Ok(())
            }
        }
    }

    fn components(&self) -> &dyn Components {
        self
    }
}

impl Components for ReadAhead {
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError> {
        Ok((*hash == self.component).then(|| self.code.clone()))
    }

    fn alias(&self, _name: &Name) -> Result<Option<Arc<Alias>>, HostError> {
        Ok(None)
    }

    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError> {
        Ok(vec![])
    }
}
