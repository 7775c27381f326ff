//! [`Merge`]: reads the spans of a selection as one sequence.
//!
//! Guarantees the order of a function's selection, in which a row that is in several spans appears
//! once. The first pages of all spans are requested concurrently, and a further page only when its
//! span has run out. Out of scope: the order itself (`aspen_tables::select`).

use std::collections::{BTreeSet, VecDeque};

use aspen_core::key::KeyRange;
use aspen_core::limits::{SCAN_ENTRIES_MAX, SCAN_PAGE_BYTES};
use aspen_core::view::Item;
use aspen_tables::layout;
use aspen_tables::select::Span;
use futures::future::try_join_all;

use super::tag_order::CONCURRENT_READS;
use crate::client::Client;
use crate::error::Error;
use crate::options::ScanOptions;
use crate::scan::ScanPage;
use crate::snapshot::Snapshot;

/// Maximum number of spans that are read concurrently, unless each read needs a view of its own.
const CONCURRENT_SPANS: usize = 256;

/// The fewest entries in the first page of a span. Each further page costs a round trip.
const FIRST_PAGE_ENTRIES_MIN: usize = 4;

/// The factor by which each page of a span is longer than the previous one.
const PAGE_GROWTH: usize = 4;

/// A position in several spans.
#[derive(Debug)]
pub(super) struct Merge {
    reader: Reader,
    concurrency: usize,
    /// The prefix of the rows or the index.
    prefix: Vec<u8>,
    options: ScanOptions,
    sources: Vec<Source>,
    /// The place of the next entry of each source, and the number of that source.
    heads: BTreeSet<(Vec<u8>, Vec<u8>, usize)>,
    /// The sources whose next entry is not among the heads yet.
    behind: Vec<usize>,
}

/// The state that a [`Merge`] reads.
#[derive(Clone, Debug)]
pub(super) enum Reader {
    /// Each page is a separate read of the current state.
    Latest(Client),
    Snapshot(Snapshot),
}

#[derive(Debug)]
struct Source {
    /// The keys after `items`.
    rest: Span,
    items: VecDeque<Item>,
    more: bool,
    /// The number of entries in the last page.
    fetched: usize,
}

impl Merge {
    /// Starts before the first entry. Of the options, only `reverse` and `keys_only` apply.
    pub fn new(reader: Reader, spans: &[Span], prefix: &[u8], options: ScanOptions) -> Merge {
        let ranges = Vec::from_iter(spans.iter().map(|span| KeyRange::from(span.keys(prefix))));
        let concurrency = match &reader {
            Reader::Latest(_) => CONCURRENT_SPANS,
            Reader::Snapshot(snapshot) => concurrency(snapshot, &ranges),
        };
        let mut sources = Vec::with_capacity(spans.len());
        for span in spans {
            let more = !span.range.is_empty();
            sources.push(Source { rest: span.clone(), items: VecDeque::new(), more, fetched: 0 });
        }
        Merge {
            reader,
            concurrency,
            prefix: prefix.into(),
            options,
            sources,
            heads: BTreeSet::new(),
            behind: (0..spans.len()).collect(),
        }
    }

    /// Returns up to `limit` more entries, each with the number of its span, and none at the end.
    /// Do not use the merge after an error.
    pub async fn next_page(&mut self, limit: usize) -> Result<Vec<(usize, Item)>, Error> {
        let limit = limit.min(SCAN_ENTRIES_MAX);
        let mut entries = vec![];
        let mut bytes = 0;
        while entries.len() < limit && bytes < SCAN_PAGE_BYTES {
            self.find_heads(limit).await?;
            let Some((number, item)) = self.take_row() else { break };
            bytes += item.key.as_bytes().len() + item.record.value.as_bytes().len();
            entries.push((number, item));
        }
        Ok(entries)
    }

    /// Returns true if further entries may follow.
    pub fn has_more(&self) -> bool {
        self.sources.iter().any(|source| source.more || !source.items.is_empty())
    }

    /// Adds the next entry of each source that is behind to the heads.
    async fn find_heads(&mut self, limit: usize) -> Result<(), Error> {
        let behind = std::mem::take(&mut self.behind);
        let mut drained = behind.clone();
        drained.retain(|number| self.sources[*number].is_drained());
        for numbers in drained.chunks(self.concurrency) {
            let reads = Vec::from_iter(numbers.iter().map(|number| self.read(*number, limit)));
            let pages = try_join_all(reads).await?;
            for (number, page) in numbers.iter().zip(pages) {
                self.sources[*number].refill(page, self.prefix.len(), self.options.reverse);
            }
        }

        for number in behind {
            let source = &self.sources[number];
            if let Some(item) = source.items.front() {
                let (rest, rank) = source.rest.place(&item.key.as_bytes()[self.prefix.len()..]);
                self.heads.insert((rest.into(), rank.into(), number));
            }
        }
        Ok(())
    }

    /// Reads the next page of a source, for a merged page of `limit` entries.
    async fn read(&self, number: usize, limit: usize) -> Result<ScanPage, Error> {
        let source = &self.sources[number];
        let share = (2 * limit / self.sources.len()).max(FIRST_PAGE_ENTRIES_MIN);
        let options = self.options.limit(share.max(PAGE_GROWTH * source.fetched).min(limit));
        let range = KeyRange::from(source.rest.keys(&self.prefix));
        match &self.reader {
            Reader::Latest(client) => client.scan_page(range, options).await,
            Reader::Snapshot(snapshot) => snapshot.scan_page(range, options).await,
        }
    }

    /// Takes the first head, and the heads of other spans that belong to the same row.
    fn take_row(&mut self) -> Option<(usize, Item)> {
        let reverse = self.options.reverse;
        let head = if reverse { self.heads.pop_last() } else { self.heads.pop_first() };
        let (rest, rank, number) = head?;
        let same_place = (rest.clone(), rank.clone(), 0)..(rest, rank, usize::MAX);
        for other in Vec::from_iter(self.heads.range(same_place).cloned()) {
            self.heads.remove(&other);
            self.take_entry(other.2);
        }
        self.take_entry(number).map(|item| (number, item))
    }

    fn take_entry(&mut self, number: usize) -> Option<Item> {
        self.behind.push(number);
        self.sources[number].items.pop_front()
    }
}

impl Source {
    fn is_drained(&self) -> bool {
        self.items.is_empty() && self.more
    }

    /// Stores the next page, whose keys have a prefix of this length.
    fn refill(&mut self, page: ScanPage, prefix: usize, reverse: bool) {
        if let Some(last) = page.items.last() {
            layout::resume(&mut self.rest.range, &last.key.as_bytes()[prefix..], reverse);
        }
        self.more = page.next.is_some() && !self.rest.range.is_empty();
        self.fetched = page.items.len();
        self.items = page.items.into();
    }
}

/// Returns the smallest range that contains some sorted ranges, or `None` if all are empty.
pub(super) fn hull(ranges: &[KeyRange]) -> Option<KeyRange> {
    let first = ranges.iter().find(|range| !range.is_empty())?;
    let last = ranges.iter().rfind(|range| !range.is_empty())?;
    Some(KeyRange { start: first.start.clone(), end: last.end.clone() })
}

/// Returns how many of some sorted ranges can be read concurrently. They share a view, unless the
/// client may not read the keys between them.
pub(super) fn concurrency(snapshot: &Snapshot, ranges: &[KeyRange]) -> usize {
    let shares_view = hull(ranges).is_some_and(|range| snapshot.has_view(&range));
    if shares_view { CONCURRENT_SPANS } else { CONCURRENT_READS }
}
