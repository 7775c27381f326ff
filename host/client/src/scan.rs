//! Paginated scans that read all shards concurrently and merge by key.
//!
//! ```text
//! s1   [ a  d ] [ k .. being fetched ]     one page that is read, one that is fetched meanwhile
//! s2   [ b  c ] [ f .. being fetched ]
//!        \ /
//! pages  a b c d | f ...                    a page ends where a shard has to be waited for
//! ```
//!
//! Guarantees that each entry in the range is returned once, in order, in bounded memory: two pages
//! per shard totaling [`SCAN_BUFFER_BYTES`], or two entries per shard if that is larger. There are
//! three consistency modes:
//!
//! - **page by page** (the default): each page is a linearizable read of one shard at one revision.
//!   A shard's pages are read in sequence, but shards are read concurrently, so a transaction that
//!   commits during the scan may be partially visible.
//! - **consistent** (`snapshot`): the scan sees one point in the strict serial order, no earlier
//!   than the request. Opening it takes three round trips between nodes and pauses apply for about
//!   one of them. If a node stops, its part of the view is lost.
//!
//! - **historical** (`at`): the scan sees a past point in time and blocks nothing. Its cost grows
//!   with the changes since then, which the nodes must read.
//!
//! In every mode, a range within a single tag reads only one shard.
//!
//! ```no_run
//! # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::RequestError> {
//! use aspen_client::{KeyRange, ScanOptions};
//! let options = ScanOptions { snapshot: true, ..ScanOptions::default() };
//! let mut scan = client.scan_stream(KeyRange::prefix("account/"), options).await?;
//! while let Some(items) = scan.next_page().await? {
//!     for item in items {
//!         println!("{} {}", item.key, item.record.version);
//!     }
//! }
//! # Ok(()) }
//! ```

mod options;
mod source;
mod view;

use std::collections::BTreeMap;

use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::{SCAN_ENTRIES_MAX, SCAN_PAGE_BYTES};
use aspen_core::protocol::{Consistency, Item, ScanToken, WatchToken};
use aspen_core::view::Record;
use snafu::ensure;

use crate::client::Client;
use crate::error::*;
use crate::scan::source::{PageSize, Source};
use crate::scan::view::OpenView;

pub use options::{SCAN_BUFFER_BYTES, ScanOptions};

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPage {
    /// The entries, in the requested order.
    pub items: Vec<Item>,
    /// The read revision, if the range is on one shard. Pass it to a transaction's `unchanged` for
    /// the range up to the end of the page.
    pub revision: Option<Revision>,
    /// A token that resumes after the last entry; `None` at the end of the range.
    pub next: Option<ScanToken>,
}

/// An open scan. Dropping it closes it.
pub struct Scan {
    client: Client,
    range: KeyRange,
    reverse: bool,
    /// Entries remaining before the limit.
    left: usize,
    sources: Vec<Source>,
    /// Each shard's next buffered entry, with the shard's index in `sources`.
    heads: BTreeMap<Key, (usize, Record)>,
    /// The last key returned.
    last: Option<Key>,
    snapshot: bool,
    view: Option<OpenView>,
}

impl Client {
    /// Begins a scan of a range, up to `options.limit` entries.
    pub async fn scan_stream(
        &self,
        range: impl Into<KeyRange>,
        options: ScanOptions,
    ) -> Result<Scan, RequestError> {
        Scan::open(self, range.into(), options, true).await
    }

    /// Like [`Self::scan_stream`], for a single shard.
    pub async fn scan_shard(
        &self,
        shard: ShardId,
        options: ScanOptions,
    ) -> Result<Scan, RequestError> {
        Scan::open_on(self, vec![shard], KeyRange::all(), options, true).await
    }

    /// Like [`Self::scan_stream`], but resumes from a token, which supplies the range and
    /// direction. Tokens do not hold a view, so a resumed snapshot scan uses a new snapshot.
    pub async fn scan_stream_on(
        &self,
        token: &ScanToken,
        options: ScanOptions,
    ) -> Result<Scan, RequestError> {
        let (range, reverse) = token.open(self.cluster_id()).map_err(Invalid::from)?;
        Scan::open(self, range, ScanOptions { reverse, ..options }, true).await
    }

    /// Collects up to `options.limit` entries of a range, in order. Use [`Self::scan_stream`] for
    /// ranges that do not fit in memory.
    pub async fn scan(
        &self,
        range: impl Into<KeyRange>,
        options: ScanOptions,
    ) -> Result<Vec<Item>, RequestError> {
        let mut scan = self.scan_stream(range, options).await?;
        let mut all = vec![];
        while let Some(items) = scan.next_page().await? {
            all.extend(items);
        }
        Ok(all)
    }

    /// Returns up to `options.limit` entries of a range (a default page size if 0), and a
    /// continuation token that any process can use later.
    pub async fn scan_page(
        &self,
        range: impl Into<KeyRange>,
        options: ScanOptions,
    ) -> Result<ScanPage, RequestError> {
        self.page_of(range.into(), options).await
    }

    /// Resumes a scan. The token supplies the range and direction; `options` supplies the rest.
    pub async fn scan_on(
        &self,
        token: &ScanToken,
        options: ScanOptions,
    ) -> Result<ScanPage, RequestError> {
        let (range, reverse) = token.open(self.cluster_id()).map_err(Invalid::from)?;
        self.page_of(range, ScanOptions { reverse, ..options }).await
    }

    async fn page_of(
        &self,
        range: KeyRange,
        options: ScanOptions,
    ) -> Result<ScanPage, RequestError> {
        let limit = if options.limit == 0 { SCAN_ENTRIES_MAX } else { options.limit };
        let limit = limit.min(SCAN_ENTRIES_MAX);
        let mut scan = Scan::open(self, range, ScanOptions { limit, ..options }, false).await?;
        let mut items = scan.next_page().await?.unwrap_or_default();
        let mut bytes: usize = items.iter().map(size).sum();
        // A single-shard scan returns exactly one page, so that it has a single revision.
        while scan.sources.len() > 1
            && bytes < SCAN_PAGE_BYTES
            && let Some(more) = scan.next_page().await?
        {
            bytes += more.iter().map(size).sum::<usize>();
            items.extend(more);
        }
        let (revision, next) = (scan.revision(), scan.token());
        scan.close().await;
        Ok(ScanPage { items, revision, next })
    }
}

impl Scan {
    async fn open(
        client: &Client,
        range: KeyRange,
        options: ScanOptions,
        reads_ahead: bool,
    ) -> Result<Scan, RequestError> {
        let shards = if range.is_empty() { vec![] } else { client.shards_of(&range) };
        Self::open_on(client, shards, range, options, reads_ahead).await
    }

    async fn open_on(
        client: &Client,
        shards: Vec<ShardId>,
        range: KeyRange,
        options: ScanOptions,
        reads_ahead: bool,
    ) -> Result<Scan, RequestError> {
        let ScanOptions { reverse, limit, snapshot, at, consistency, .. } = options;
        let has_view = snapshot || at.is_some();
        ensure!(!has_view || consistency == Consistency::Linearizable, StaleViewSnafu);
        let view = match at {
            _ if shards.is_empty() || !has_view => None,
            None => Some(OpenView::open(client, &range, &shards).await?),
            Some(at) => Some(OpenView::open_historical(client, &range, &shards, at).await?),
        };
        // A later change may have an earlier revision than one that the view has.
        let snapshot = snapshot && at.is_none();
        let left = if limit == 0 { usize::MAX } else { limit };
        let size = PageSize::new(shards.len(), left, reads_ahead);
        let source = |shard: &ShardId| {
            let holder = view.as_ref().map(|view| view.holder(*shard));
            Source::new(*shard, holder, range.clone(), options, size)
        };
        let mut sources: Vec<Source> = shards.iter().map(source).collect();
        sources.iter_mut().for_each(|source| source.fetch_if_due(client, left));
        let (client, heads) = (client.clone(), BTreeMap::new());
        Ok(Scan { client, range, reverse, left, sources, heads, last: None, snapshot, view })
    }

    /// Returns up to [`SCAN_ENTRIES_MAX`] more entries, or `None` at the end of the range or the
    /// limit. Can be retried after an error without losing its position, unless the view was lost.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Item>>, RequestError> {
        if self.left == 0 {
            self.close_view().await;
            return Ok(None);
        }
        for source in &mut self.sources {
            source.fetch_if_due(&self.client, self.left);
        }
        for at in 0..self.sources.len() {
            let source = &mut self.sources[at];
            if !source.has_head() && source.arrives(&self.client, self.left).await? {
                self.next_head(at);
            }
        }
        let (mut items, mut bytes) = (vec![], 0);
        while items.len() < SCAN_ENTRIES_MAX && bytes < SCAN_PAGE_BYTES && self.left > 0 {
            let next = if self.reverse { self.heads.pop_last() } else { self.heads.pop_first() };
            let Some((key, (at, record))) = next else { break };
            let item = Item { key, record };
            bytes += size(&item);
            self.left -= 1;
            items.push(item);
            if !self.next_head(at) && !self.sources[at].is_through() {
                break;
            }
        }
        let Some(last) = items.last() else {
            self.close_view().await;
            return Ok(None);
        };
        self.last = Some(last.key.clone());
        Ok(Some(items))
    }

    /// Returns a token that resumes after the last entry returned; `None` at the end of the range.
    pub fn token(&self) -> Option<ScanToken> {
        let is_through = self.heads.is_empty() && self.sources.iter().all(Source::is_through);
        let rest = match &self.last {
            Some(last) => self.range.beyond(last, self.reverse),
            None => self.range.clone(),
        };
        let token = ScanToken::new(self.client.cluster_id(), rest, self.reverse);
        (!is_through).then_some(token)
    }

    /// Returns the revision of the latest page of a single-shard scan.
    pub fn revision(&self) -> Option<Revision> {
        if let [only] = &self.sources[..] { only.revision() } else { None }
    }

    /// Returns a token for watching every change after this scan's snapshot, with no gap. Returns
    /// `None` if this is not a consistent scan or it has not finished.
    pub fn watch_token(&self) -> Option<WatchToken> {
        let reported = self.sources.iter().map(|source| Some((source.shard(), source.revision()?)));
        let reported = reported.collect::<Option<Vec<_>>>().filter(|_| self.snapshot)?;
        Some(WatchToken::new(self.client.cluster_id(), self.range.clone(), reported))
    }

    /// Closes the scan and waits until the nodes are notified. Dropping it also notifies them.
    pub async fn close(mut self) {
        self.close_view().await;
    }

    async fn close_view(&mut self) {
        if let Some(view) = self.view.take() {
            view.close().await;
        }
    }

    /// Moves a source's next buffered entry to `heads`. Returns false if there is none.
    fn next_head(&mut self, at: usize) -> bool {
        let Some(Item { key, record }) = self.sources[at].next() else { return false };
        self.heads.insert(key, (at, record));
        true
    }
}

fn size(item: &Item) -> usize {
    item.key.as_bytes().len() + item.record.value.as_bytes().len()
}
