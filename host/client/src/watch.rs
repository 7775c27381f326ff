//! Watches: stream every committed change in a key range, from all shards.
//!
//! ```text
//! s1   r41: a 1 -> 2             r42: a removed
//! s2             r7: b 5 -> 6
//! watch [s1 r41] [s2 r7] [s1 r42]
//! ```
//!
//! Guarantees that each shard's changes arrive in order, without gaps or duplicates, across node
//! failures, moves and leader changes. Changes in one revision arrive together. There is no
//! ordering between shards: a cross-shard transaction yields one change set per shard, each with
//! the same transaction id. Use [`OrderedWatch`] for a global order. Watches are pull-based, which
//! provides backpressure: a slow application uses no extra cluster memory.
//!
//! A reshard ends each shard's changes under the old layout. A watch delivers all of those before
//! it reads the shards of the new layout, so the changes of a key stay in order.

mod watermark;
mod source;
mod versions;
mod ordered;

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use aspen_core::access::is_audit_range;
use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::KeyRange;
use aspen_core::placement::ShardLayout;
use aspen_core::view::Item;
use aspen_protocol::{ChangesFrom, TokenError, WatchToken, request};
use futures::Stream;
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt};

use crate::client::Client;
use crate::client::layouts::Reroutes;
use crate::error::Error;
use crate::options::{ReadAt, ScanOptions};
use crate::watch::source::{Arrival, Fetch, Source};

pub use ordered::{ChangeBatch, OrderedWatch};
pub use versions::Versions;
pub use watermark::Watermark;

/// Delay before retrying a shard, since the application may call [`Watch::recv`] immediately after
/// an error.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// The start position of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchFrom {
    /// After all changes committed before the watch was requested.
    #[default]
    Now,
    /// At the oldest retained change.
    Start,
    /// After all changes up to this entry time.
    Time(Timestamp),
    /// After this revision. The range must lie on one shard.
    Revision(Revision),
    /// Resume an earlier watch from [`Watch::token`]. The token includes the range.
    Token(WatchToken),
}

/// The options of a watch.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WatchOptions {
    /// The start position.
    pub from: WatchFrom,
    /// Include previous records. Otherwise [`Change::before`] is always `None`.
    ///
    /// [`Change::before`]: aspen_core::change::Change::before
    pub before: bool,
    /// Omit values.
    pub keys_only: bool,
}

impl WatchOptions {
    /// Sets [`from`](field@Self::from).
    #[must_use]
    pub fn from(self, from: WatchFrom) -> Self {
        Self { from, ..self }
    }

    /// Sets [`before`](field@Self::before).
    #[must_use]
    pub fn before(self, before: bool) -> Self {
        Self { before, ..self }
    }

    /// Sets [`keys_only`](field@Self::keys_only).
    #[must_use]
    pub fn keys_only(self, keys_only: bool) -> Self {
        Self { keys_only, ..self }
    }
}

/// A [`Stream`] of the changes in a range. Dropping the stream closes the watch.
///
/// The stream is cancel safe. It resumes at the same position after an `Unavailable` or
/// `ResourceExhausted` error, and ends after any other error.
pub struct Watch {
    /// The client, pinned to the layout of `sources`.
    client: Client,
    range: KeyRange,
    options: WatchOptions,
    sources: Vec<Source>,
    /// The pages that are being fetched.
    fetches: FuturesUnordered<Fetch>,
    /// The index in `sources` of the shard whose page is being delivered.
    current: usize,
    /// True once the stream has returned a permanent error.
    has_failed: bool,
}

impl Client {
    /// Watches a key range. Delivers every change committed after this returns. With
    /// [`WatchFrom::Now`], changes acknowledged before the call are not delivered.
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::Error> {
    /// use aspen_client::{KeyRange, WatchOptions};
    /// let mut watch = client.watch(KeyRange::prefix("order/"), WatchOptions::default()).await?;
    /// loop {
    ///     let set = watch.recv().await?;
    ///     for change in &set.changes {
    ///         println!("{} {} {:?}", set.revision, change.key, change.after);
    ///     }
    ///     // Another process can resume from this token within the retention period.
    ///     let _token = watch.token().to_string();
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidArgument` if the start position is invalid for the range. `Compacted` if the
    /// requested history is no longer retained.
    pub async fn watch(
        &self,
        range: impl Into<KeyRange>,
        options: WatchOptions,
    ) -> Result<Watch, Error> {
        let range = range.into();
        let mut reroutes = Reroutes::default();
        let mut watch = loop {
            match self.open_watch(&range, &options).await {
                Err(error) if reroutes.retries(self, &error) => {}
                watch => break watch?,
            }
        };
        if !watch.follow_reshard() {
            (0..watch.sources.len()).for_each(|at| watch.fetch(at, Duration::ZERO));
        }
        Ok(watch)
    }

    /// Returns a watch that has the first page of each shard.
    async fn open_watch(&self, range: &KeyRange, options: &WatchOptions) -> Result<Watch, Error> {
        let (mut client, range, mut positions) =
            self.positions(range.clone(), &options.from).await?;
        let is_start = options.from == WatchFrom::Start && !is_audit_range(&range);
        loop {
            let count = positions.len();
            let sources = positions.into_iter().map(|(shard, from)| {
                Source::new(shard, range.clone(), options, count).begin(&client, from)
            });
            let sources = try_join_all(sources.collect::<Vec<_>>()).await?;
            // The oldest retained change is under an earlier layout only if this one has them all.
            let layouts = self.layouts();
            let pair = layouts.windows(2).find(|pair| pair[1].router == client.router());
            let is_whole =
                |pair: &&[ShardLayout]| sources.iter().all(|it| it.start() == pair[1].revision);
            let Some(pair) = pair.filter(|_| is_start).filter(is_whole) else {
                let (options, fetches) = (options.clone(), FuturesUnordered::new());
                return Ok(Watch {
                    client,
                    range,
                    options,
                    sources,
                    fetches,
                    current: 0,
                    has_failed: false,
                });
            };
            client = self.pinned_to(&pair[0]);
            positions =
                client.shards_of(&range).into_iter().map(|it| (it, ChangesFrom::Start)).collect();
        }
    }

    /// Returns a snapshot of a range, and a watch for all later changes. For ranges that do not fit
    /// in memory, or to set watch options, see [`crate::Scan::watch_token`].
    ///
    /// # Errors
    /// `Compacted` if the change log is disabled.
    pub async fn scan_and_watch(
        &self,
        range: impl Into<KeyRange>,
    ) -> Result<(Vec<Item>, Watch), Error> {
        let range = range.into();
        let mut items = vec![];
        let options = ScanOptions::default().at(ReadAt::Snapshot);
        let mut scan = self.scan(range.clone(), options).await?;
        while let Some(page) = scan.next_page().await? {
            items.extend(page);
        }
        let from = WatchFrom::Token(scan.watch_token().ok_or_else(Error::protocol)?);
        Ok((items, self.watch(range, WatchOptions::default().from(from)).await?))
    }

    /// Returns a client for the layout of a start position, the range, which may come from a token,
    /// and each shard's position.
    async fn positions(
        &self,
        range: KeyRange,
        from: &WatchFrom,
    ) -> Result<(Client, KeyRange, Vec<(ShardId, ChangesFrom)>), Error> {
        let (client, from) = match from {
            WatchFrom::Now => (self.pinned(), ChangesFrom::Now),
            WatchFrom::Start => (self.pinned(), ChangesFrom::Start),
            WatchFrom::Time(time) => {
                (self.pinned_to(&self.layout_at_time(*time)), ChangesFrom::Time(*time))
            }
            WatchFrom::Revision(revision) => {
                let client = self.pinned_to(&self.layout_at_revision(*revision));
                if client.shards_of(&range).len() != 1 {
                    return Err(Error::revision_spans_shards());
                }
                (client, ChangesFrom::After(*revision))
            }
            WatchFrom::Token(token) => {
                let (range, reported) = token.clone().open(self.cluster_id())?;
                let oldest = reported.iter().map(|it| it.1).min().unwrap_or_default();
                let find = || {
                    let client = self.pinned_to(&self.layout_at_revision(oldest));
                    reported.iter().map(|it| it.0).eq(client.shards_of(&range)).then_some(client)
                };
                // The token may be from a layout that this client has not seen yet.
                if find().is_none() {
                    let shard = ShardId::new(0);
                    self.send(shard, request::Time { shard }).await?;
                }
                let client = find().ok_or(TokenError::Corrupt)?;
                let position = |(shard, reported)| (shard, ChangesFrom::After(reported));
                return Ok((client, range, reported.into_iter().map(position).collect()));
            }
        };
        let positions = client.shards_of(&range).into_iter().map(|shard| (shard, from)).collect();
        Ok((client, range, positions))
    }
}

impl Watch {
    /// Waits for the next change set, filtered to the range.
    ///
    /// Cancel safe, and can be retried after an error without losing its position.
    ///
    /// # Errors
    /// `Compacted` if the watch has fallen behind the retention period; start over with
    /// [`Client::scan_and_watch`].
    pub async fn recv(&mut self) -> Result<ChangeSet, Error> {
        loop {
            if let Some(set) = poll_fn(|context| self.poll_step(context)).await? {
                return Ok(set);
            }
        }
    }

    /// Returns the next change set, or `None` once all changes up to `watermark` have been
    /// delivered. Some later changes may also have been delivered.
    ///
    /// # Errors
    /// `Compacted` if the watch has fallen behind the retention period; start over with
    /// [`Client::scan_and_watch`].
    pub async fn recv_until(&mut self, watermark: &Watermark) -> Result<Option<ChangeSet>, Error> {
        while !watermark.is_reached(self.client.router().layout(), self.positions()) {
            if let Some(set) = poll_fn(|context| self.poll_step(context)).await? {
                return Ok(Some(set));
            }
        }
        Ok(None)
    }

    /// Returns the next buffered change set. If there is none, waits for a page and returns `None`.
    fn poll_step(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<ChangeSet>, Error>> {
        let next = self.sources.get_mut(self.current).ok_or_else(Error::protocol)?.next();
        if self.follow_reshard() || next.is_some() {
            return Poll::Ready(Ok(next));
        }
        // Initially, any shard may already have a buffered page.
        if let Some(at) = self.sources.iter().position(Source::has_next) {
            self.current = at;
            return Poll::Ready(Ok(None));
        }
        // Cancel safe: the fetches keep running.
        let Arrival { at, page } =
            ready!(self.fetches.poll_next_unpin(context)).ok_or_else(Error::protocol)?;
        let page = page.inspect_err(|_| self.fetch(at, ERROR_PAUSE));
        self.sources[at].take(page?);
        self.current = at;
        self.fetch(at, Duration::ZERO);
        self.follow_reshard();
        Poll::Ready(Ok(None))
    }

    /// Moves on to the next layout if all changes under this one have been delivered.
    fn follow_reshard(&mut self) -> bool {
        let mut ended = self.sources.iter().map(Source::next_layout);
        let next = if is_injected(Bug::WatchWithoutBarrier) {
            ended.find_map(|it| it)
        } else {
            ended.next().flatten().filter(|_| ended.all(|it| it.is_some()))
        };
        let Some(next) = next else { return false };
        self.client = self.client.pinned_to(&next);
        let shards = self.client.shards_of(&self.range);
        let source = |shard: &ShardId| {
            let source = Source::new(*shard, self.range.clone(), &self.options, shards.len());
            let skips = is_injected(Bug::WatchSkipsStart);
            source.after(&self.client, if skips { next.revision.next() } else { next.revision })
        };
        self.sources = shards.iter().map(source).collect();
        (self.fetches, self.current) = (FuturesUnordered::new(), 0);
        (0..self.sources.len()).for_each(|at| self.fetch(at, Duration::ZERO));
        true
    }

    /// Returns the range.
    pub fn range(&self) -> &KeyRange {
        &self.range
    }

    /// Returns a token that resumes after the changes delivered so far.
    pub fn token(&self) -> WatchToken {
        WatchToken::new(self.client.cluster_id(), self.range.clone(), self.positions().collect())
    }

    /// Returns the revision through which each shard's changes have been delivered.
    fn positions(&self) -> impl Iterator<Item = (ShardId, Revision)> {
        self.sources.iter().map(|source| (source.shard(), source.reported()))
    }

    fn fetch(&mut self, at: usize, pause: Duration) {
        self.fetches.extend(self.sources[at].fetch(&self.client, at, pause));
    }
}

impl Stream for Watch {
    type Item = Result<ChangeSet, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while !self.has_failed {
            if let Some(next) = ready!(self.poll_step(context)).transpose() {
                self.has_failed = next.as_ref().is_err_and(|error| !error.is_transient());
                return Poll::Ready(Some(next));
            }
        }
        Poll::Ready(None)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("range", &self.range).finish_non_exhaustive()
    }
}
