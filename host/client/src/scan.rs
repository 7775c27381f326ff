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
//! per shard totaling `SCAN_BUFFER_BYTES`, or two entries per shard if that is larger. There are
//! three consistency modes:
//!
//! - **page by page** (the default): each page is a linearizable read of one shard at one revision.
//!   A shard's pages are read in sequence, but shards are read concurrently, so a transaction that
//!   commits during the scan may be partially visible.
//! - **consistent** (`Snapshot`): the scan sees one point in the strict serial order, no earlier
//!   than the request. Opening it takes three round trips between nodes and pauses apply for about
//!   one round trip. If a node stops, its part of the view is lost.
//! - **historical**: the scan sees a past point in time and blocks nothing. Its cost grows with the
//!   number of changes since that time, because the nodes must read them.
//!
//! In every mode, a range within a single tag reads only one shard, and a scan continues after a
//! reshard.

mod source;
mod undo;
pub(crate) mod view;

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::{SCAN_ENTRIES_MAX, SCAN_PAGE_BYTES};
use aspen_core::placement::ShardRouter;
use aspen_core::state::LeaseImage;
use aspen_core::view::Item;
use aspen_core::view::Record;
use aspen_protocol::{ScanToken, WatchToken};
use futures::Stream;

use crate::client::Client;
use crate::error::Error;
use crate::handles::Admin;
use crate::options::{ReadAt, ScanOptions};
use crate::scan::source::{PageSize, Source};
use crate::scan::view::{OpenView, View};

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPage {
    /// The entries, in the requested order.
    pub items: Vec<Item>,
    /// The read revision, if the range is on one shard. Pass it to `expect_unchanged` for the range
    /// up to the end of the page.
    pub revision: Option<Revision>,
    /// A token that resumes after the last entry; `None` at the end of the range.
    pub next: Option<ScanToken>,
}

/// A [`Stream`] of the entries in a range. Dropping the stream closes the scan.
///
/// The stream is cancel safe. It resumes at the same position after an `Unavailable` or
/// `ResourceExhausted` error, and ends after any other error.
pub struct Scan {
    /// The client, pinned to the layout of `sources`.
    client: Client,
    /// The client that opened the scan. Unless that is pinned, the scan continues after a reshard.
    origin: Client,
    options: ScanOptions,
    reads_ahead: bool,
    range: KeyRange,
    reverse: bool,
    /// The number of entries that can still be returned before the limit is reached.
    left: usize,
    sources: Vec<Source>,
    /// Each shard's next buffered entry, with the shard's index in `sources`.
    heads: BTreeMap<Key, (usize, Record)>,
    /// The last key returned.
    last: Option<Key>,
    /// The last key returned from each shard of a layout, in a scan for runs of rows. Those of
    /// different shards overlap, so no single key says which rows have been returned.
    runs: Option<(ShardRouter, BTreeMap<ShardId, Key>)>,
    at: ReadAt,
    /// The view that `sources` read, if any.
    view: Option<Arc<View>>,
    /// Keeps that view open, unless it belongs to a snapshot.
    open_view: Option<OpenView>,
    /// True once the stream has returned a permanent error.
    has_failed: bool,
}

impl Client {
    /// Begins a scan of a range, up to `options.limit` entries.
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::Error> {
    /// use aspen_client::{KeyRange, ReadAt, ScanOptions};
    /// use futures::TryStreamExt;
    /// let options = ScanOptions::default().at(ReadAt::Snapshot);
    /// let mut scan = client.scan(KeyRange::prefix("account/"), options).await?;
    /// while let Some(item) = scan.try_next().await? {
    ///     println!("{} {}", item.key, item.record.version);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `InvalidArgument` if a revision is given for a range that spans shards. `Compacted` if the
    /// requested history is no longer retained.
    pub async fn scan(
        &self,
        range: impl Into<KeyRange>,
        options: ScanOptions,
    ) -> Result<Scan, Error> {
        Scan::open(self, range.into(), options, true).await
    }

    /// Like [`Self::scan`], but resumes from a token, which supplies the range, the direction
    /// and, for a historical scan, the time or revision. Tokens do not hold a view, so a resumed
    /// snapshot scan uses a new snapshot.
    ///
    /// # Errors
    /// `InvalidArgument` if the token belongs to another cluster.
    pub async fn resume_scan(
        &self,
        token: &ScanToken,
        options: ScanOptions,
    ) -> Result<Scan, Error> {
        let (range, options) = self.resumed(token, options)?;
        Scan::open(self, range, options, true).await
    }

    /// Collects up to `options.limit` entries of a range, in order. Use [`Self::scan`] for
    /// ranges that do not fit in memory.
    ///
    /// # Errors
    /// `InvalidArgument` if a revision is given for a range that spans shards. `Compacted` if the
    /// requested history is no longer retained.
    pub async fn scan_all(
        &self,
        range: impl Into<KeyRange>,
        options: ScanOptions,
    ) -> Result<Vec<Item>, Error> {
        let mut scan = self.scan(range, options).await?;
        let mut all = vec![];
        while let Some(items) = scan.next_page().await? {
            all.extend(items);
        }
        Ok(all)
    }

    /// Returns up to `options.limit` entries of a range (at most one page), and a
    /// continuation token that any process can use later.
    ///
    /// # Errors
    /// `InvalidArgument` if a revision is given for a range that spans shards. `Compacted` if the
    /// requested history is no longer retained.
    pub async fn scan_page(
        &self,
        range: impl Into<KeyRange>,
        options: ScanOptions,
    ) -> Result<ScanPage, Error> {
        self.page_of(range.into(), options).await
    }

    /// Like [`Self::resume_scan`], but returns one page.
    ///
    /// # Errors
    /// `InvalidArgument` if the token belongs to another cluster.
    pub async fn resume_scan_page(
        &self,
        token: &ScanToken,
        options: ScanOptions,
    ) -> Result<ScanPage, Error> {
        let (range, options) = self.resumed(token, options)?;
        self.page_of(range, options).await
    }

    /// Returns the token's range, and `options` overridden by the token's settings.
    fn resumed(
        &self,
        token: &ScanToken,
        options: ScanOptions,
    ) -> Result<(KeyRange, ScanOptions), Error> {
        let (range, reverse) = token.open(self.cluster_id())?;
        Ok((range, options.reverse(reverse).at(token.at().map_or(options.at, ReadAt::from))))
    }

    async fn page_of(&self, range: KeyRange, options: ScanOptions) -> Result<ScanPage, Error> {
        let limit = options.limit.unwrap_or(SCAN_ENTRIES_MAX);
        let limit = limit.min(SCAN_ENTRIES_MAX);
        Scan::open(self, range, options.limit(limit), false).await?.into_page().await
    }
}

impl Admin<'_> {
    /// Like [`Client::scan`], for all keys and internal records on a single shard. Requires the
    /// `backup` permission.
    pub async fn scan_shard(self, shard: ShardId, options: ScanOptions) -> Result<Scan, Error> {
        Scan::open_on(&self.client.pinned(), vec![shard], KeyRange::backed_up(), options, true)
            .await
    }
}

impl Scan {
    async fn open(
        client: &Client,
        range: KeyRange,
        options: ScanOptions,
        reads_ahead: bool,
    ) -> Result<Scan, Error> {
        let range = &range;
        let open = |client: Client| async move {
            let shards = if range.is_empty() { vec![] } else { client.shards_of(range) };
            Self::open_on(&client, shards, range.clone(), options, reads_ahead).await
        };
        Ok(client.rerouting(open).await?.with_origin(client))
    }

    /// Makes the scan follow the layout of `origin` when a shard rejects its own.
    pub(crate) fn with_origin(self, origin: &Client) -> Scan {
        Scan { origin: origin.clone(), ..self }
    }

    /// Continues after the last entry returned, with the shards of the current layout.
    fn reroute(&mut self, client: Client) {
        // A scan for runs starts again with single rows, and omits those that it has returned.
        if self.options.fields.take().is_some() {
            self.last = None;
        }
        self.view = self.view.as_ref().map(|view| view.successor(&client));
        let client = self.view.as_ref().map_or(client, |view| view.client().clone());
        let rest = self.rest();
        let shards = if rest.is_empty() { vec![] } else { client.shards_of(&rest) };
        let size = PageSize::new(shards.len(), self.left, self.reads_ahead);
        let source =
            |shard| Source::new(shard, self.view.clone(), rest.clone(), self.options, size);
        self.sources = shards.into_iter().map(source).collect();
        self.heads.clear();
        self.client = client;
    }

    /// Returns the part of the range after the last entry returned.
    fn rest(&self) -> KeyRange {
        self.last.as_ref().map_or(self.range.clone(), |last| self.range.beyond(last, self.reverse))
    }

    async fn open_on(
        client: &Client,
        shards: Vec<ShardId>,
        range: KeyRange,
        options: ScanOptions,
        reads_ahead: bool,
    ) -> Result<Scan, Error> {
        let open_view = OpenView::open_at(client, &range, &shards, options.at).await?;
        let view = open_view.as_ref().map(OpenView::view);
        let scan = Self::start(client, &shards, view, range, options, reads_ahead);
        Ok(Scan { open_view, ..scan })
    }

    /// Begins a scan. The caller keeps `view` open, if there is one.
    pub(crate) fn start(
        client: &Client,
        shards: &[ShardId],
        view: Option<Arc<View>>,
        range: KeyRange,
        options: ScanOptions,
        reads_ahead: bool,
    ) -> Scan {
        let ScanOptions { reverse, limit, at, .. } = options;
        let left = limit.unwrap_or(usize::MAX);
        let size = PageSize::new(shards.len(), left, reads_ahead);
        let source =
            |shard: &ShardId| Source::new(*shard, view.clone(), range.clone(), options, size);
        let mut sources: Vec<Source> = shards.iter().map(source).collect();
        sources.iter_mut().for_each(|source| source.fetch_if_due(client, left));
        Scan {
            client: client.clone(),
            origin: client.clone(),
            options,
            reads_ahead,
            range,
            reverse,
            left,
            sources,
            heads: BTreeMap::new(),
            last: None,
            runs: options.fields.map(|_| (client.router(), BTreeMap::new())),
            at,
            view,
            open_view: None,
            has_failed: false,
        }
    }

    /// Returns up to [`SCAN_ENTRIES_MAX`] more entries, or `None` at the end of the range or the
    /// limit. The call can be retried after an error without losing the current position, unless
    /// the view was lost.
    ///
    /// # Errors
    /// `FailedPrecondition` if the snapshot expired because its node stopped or the scan was idle
    /// for a minute. Restart the scan, or resume from its token.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Item>>, Error> {
        while let Some(mut items) = self.next_merged_page().await? {
            if let Some((router, returned)) = &self.runs
                && self.options.fields.is_none()
            {
                items.retain(|item| {
                    Some(&item.key) > returned.get(&router.shard(item.key.as_bytes()))
                });
            }
            if !items.is_empty() {
                return Ok(Some(items));
            }
        }
        Ok(None)
    }

    async fn next_merged_page(&mut self) -> Result<Option<Vec<Item>>, Error> {
        poll_fn(|context| self.poll_heads(context)).await?;
        let mut items = vec![];
        let mut bytes = 0;
        while items.len() < SCAN_ENTRIES_MAX
            && bytes < SCAN_PAGE_BYTES
            && let Some((item, must_wait)) = self.pop()
        {
            bytes += size(&item);
            items.push(item);
            if must_wait {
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

    /// Reads the first page, and closes the scan.
    pub(crate) async fn into_page(mut self) -> Result<ScanPage, Error> {
        let mut items = self.next_page().await?.unwrap_or_default();
        let mut bytes: usize = items.iter().map(size).sum();
        // A single-shard scan returns exactly one page, so that it has a single revision.
        while self.sources.len() > 1
            && bytes < SCAN_PAGE_BYTES
            && let Some(more) = self.next_page().await?
        {
            bytes += more.iter().map(size).sum::<usize>();
            items.extend(more);
        }
        let revision = self.revision();
        let next = self.token();
        self.close().await;
        Ok(ScanPage { items, revision, next })
    }

    /// Waits until the next entry of every shard is known.
    fn poll_heads(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        loop {
            let polled = ready!(self.poll_sources(context));
            let is_resharded = polled.as_ref().is_err_and(Error::is_resharded);
            if !is_resharded || self.origin.router() == self.client.router() {
                return Poll::Ready(polled);
            }
            self.reroute(self.origin.pinned());
        }
    }

    fn poll_sources(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        if self.left == 0 {
            return Poll::Ready(Ok(()));
        }
        for source in &mut self.sources {
            source.fetch_if_due(&self.client, self.left);
        }
        for at in 0..self.sources.len() {
            let source = &mut self.sources[at];
            if !source.has_head() && ready!(source.poll_entry(context, &self.client, self.left))? {
                self.next_head(at);
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Takes the next entry. The returned flag is true if the entry's shard must be polled before
    /// another entry is taken.
    fn pop(&mut self) -> Option<(Item, bool)> {
        let left = self.left.checked_sub(1)?;
        let (key, (at, record)) =
            if self.reverse { self.heads.pop_last() } else { self.heads.pop_first() }?;
        self.left = left;
        if let Some((router, returned)) = &mut self.runs
            && self.options.fields.is_some()
        {
            returned.insert(router.shard(key.as_bytes()), key.clone());
        }
        Some((Item { key, record }, !self.next_head(at) && !self.sources[at].is_exhausted()))
    }

    /// Returns a token that resumes after the last entry returned; `None` at the end of the range.
    pub fn token(&self) -> Option<ScanToken> {
        let is_exhausted = self.heads.is_empty() && self.sources.iter().all(Source::is_exhausted);
        let token = ScanToken::new(self.client.cluster_id(), self.rest(), self.reverse);
        (!is_exhausted).then_some(token.with_at(self.at.historical()))
    }

    /// Returns the revision of the latest page of a single-shard scan.
    pub fn revision(&self) -> Option<Revision> {
        if let [only] = &self.sources[..] { only.revision() } else { None }
    }

    /// Returns a token for watching every change after this scan's snapshot, with no gap. Returns
    /// `None` if this is not a consistent scan or it has not finished.
    pub fn watch_token(&self) -> Option<WatchToken> {
        let reported = self.sources.iter().map(|source| Some((source.shard(), source.revision()?)));
        let reported =
            reported.collect::<Option<Vec<_>>>().filter(|_| self.at == ReadAt::Snapshot)?;
        Some(WatchToken::new(self.client.cluster_id(), self.range.clone(), reported))
    }

    /// For a snapshot scan of [`KeyRange::backed_up`], returns a shard's leases in the snapshot,
    /// and the shard's current time.
    #[doc(hidden)]
    pub fn leases(
        &self,
        shard: ShardId,
    ) -> impl Future<Output = Result<(Timestamp, Vec<LeaseImage>), Error>> + use<> {
        let view = self.view.clone();
        async move {
            let view = view.ok_or_else(|| Error::invalid("the scan has no snapshot"))?;
            view.leases(shard).await
        }
    }

    /// Closes the scan and waits until the nodes are notified. Dropping the scan also notifies the
    /// nodes, but does not wait.
    pub async fn close(mut self) {
        self.close_view().await;
    }

    async fn close_view(&mut self) {
        if let Some(view) = self.open_view.take() {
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

impl Stream for Scan {
    type Item = Result<Item, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_failed {
            return Poll::Ready(None);
        }
        let polled = ready!(self.poll_heads(context));
        polled.inspect_err(|error| self.has_failed = !error.is_transient())?;
        let item = self.pop().map(|(item, _)| item);
        match &item {
            Some(item) => self.last = Some(item.key.clone()),
            None => self.open_view = None,
        }
        Poll::Ready(item.map(Ok))
    }
}

fn size(item: &Item) -> usize {
    item.key.as_bytes().len() + item.record.value.as_bytes().len()
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scan").field("range", &self.range).finish_non_exhaustive()
    }
}
