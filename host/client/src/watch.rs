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
//! the same transaction id. Use [`Cuts`] for a global order. Watches are pull-based, which provides
//! backpressure: a slow application uses no extra cluster memory.
//!
//! ```no_run
//! # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::RequestError> {
//! use aspen_client::{KeyRange, WatchOptions};
//! let mut watch = client.watch(KeyRange::prefix("order/"), WatchOptions::default()).await?;
//! loop {
//!     let set = watch.next().await?;
//!     for change in &set.changes {
//!         println!("{} {} {:?}", set.revision, change.key, change.after);
//!     }
//!     // Another process can resume from this token within the retention period.
//!     let _token = watch.token().to_string();
//! }
//! # }
//! ```

mod mark;
mod source;
mod versions;
mod cuts;

use std::time::Duration;

use aspen_core::change::ChangeSet;
use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::KeyRange;
use aspen_core::protocol::{ChangesFrom, Item, TokenError, WatchToken};
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use snafu::{OptionExt, ensure};

use crate::client::Client;
use crate::error::*;
use crate::scan::ScanOptions;
use crate::watch::source::{Arrival, Fetch, Source};

pub use cuts::{Cut, Cuts};
pub use mark::Mark;
pub use versions::Versions;

/// Delay before retrying a shard, since the application may call [`Watch::next`] immediately after
/// an error.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// The start position of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
pub struct WatchOptions {
    pub from: WatchFrom,
    /// Include previous records. Otherwise [`Change::before`] is always `None`.
    ///
    /// [`Change::before`]: aspen_core::change::Change::before
    pub before: bool,
    /// Omit values.
    pub keys_only: bool,
}

/// An open watch. Dropping it closes it.
pub struct Watch {
    client: Client,
    range: KeyRange,
    sources: Vec<Source>,
    /// The pages that are being fetched.
    fetches: FuturesUnordered<Fetch>,
    /// The index in `sources` of the shard whose page is being delivered.
    current: usize,
}

impl Client {
    /// Watches a key range. Delivers every change committed after this returns. With
    /// [`WatchFrom::Now`], changes acknowledged before the call are not delivered.
    pub async fn watch(
        &self,
        range: impl Into<KeyRange>,
        options: WatchOptions,
    ) -> Result<Watch, RequestError> {
        let (range, places) = self.places(range.into(), &options.from)?;
        let count = places.len();
        let sources = places.into_iter().map(|(shard, from)| {
            Source::new(shard, range.clone(), &options, count).begin(self, from)
        });
        let sources = try_join_all(sources).await?;
        let (client, fetches) = (self.clone(), FuturesUnordered::new());
        let mut watch = Watch { client, range, sources, fetches, current: 0 };
        (0..watch.sources.len()).for_each(|at| watch.fetch(at, Duration::ZERO));
        Ok(watch)
    }

    /// Returns a snapshot of a range, and a watch for all later changes. For ranges that do not fit
    /// in memory, or to set watch options, see [`crate::Scan::watch_token`].
    pub async fn watch_from_scan(
        &self,
        range: impl Into<KeyRange>,
    ) -> Result<(Vec<Item>, Watch), RequestError> {
        let (range, mut items) = (range.into(), vec![]);
        let options = ScanOptions { snapshot: true, ..ScanOptions::default() };
        let mut scan = self.scan_stream(range.clone(), options).await?;
        while let Some(page) = scan.next_page().await? {
            items.extend(page);
        }
        let from = WatchFrom::Token(scan.watch_token().context(ProtocolSnafu)?);
        Ok((items, self.watch(range, WatchOptions { from, ..WatchOptions::default() }).await?))
    }

    /// Returns each shard's start position, and the range, which may come from a token.
    fn places(
        &self,
        range: KeyRange,
        from: &WatchFrom,
    ) -> Result<(KeyRange, Vec<(ShardId, ChangesFrom)>), RequestError> {
        let from = match from {
            WatchFrom::Now => ChangesFrom::Now,
            WatchFrom::Start => ChangesFrom::Start,
            WatchFrom::Time(time) => ChangesFrom::Time(*time),
            WatchFrom::Revision(revision) => {
                ensure!(self.shards_of(&range).len() == 1, RevisionOfManySnafu);
                ChangesFrom::After(*revision)
            }
            WatchFrom::Token(token) => {
                let (range, reported) =
                    token.clone().open(self.cluster_id()).map_err(Invalid::from)?;
                let shards = reported.iter().map(|(shard, _)| *shard);
                if !shards.eq(self.shards_of(&range)) {
                    return Err(Invalid::from(TokenError::Corrupt).into());
                }
                let place = |(shard, reported)| (shard, ChangesFrom::After(reported));
                return Ok((range, reported.into_iter().map(place).collect()));
            }
        };
        let places = self.shards_of(&range).into_iter().map(|shard| (shard, from)).collect();
        Ok((range, places))
    }
}

impl Watch {
    /// Waits for the next change set, filtered to the range.
    ///
    /// Can be retried after an error without losing its position. Only [`RequestError::Compacted`]
    /// is permanent.
    pub async fn next(&mut self) -> Result<ChangeSet, RequestError> {
        loop {
            if let Some(set) = self.step().await? {
                return Ok(set);
            }
        }
    }

    /// Returns the next change set, or `None` once all changes up to `mark` have been delivered.
    /// Some later changes may also have been delivered.
    pub async fn next_until(&mut self, mark: &Mark) -> Result<Option<ChangeSet>, RequestError> {
        while !self.sources.iter().all(|source| mark.is_reached(source.shard(), source.reported()))
        {
            if let Some(set) = self.step().await? {
                return Ok(Some(set));
            }
        }
        Ok(None)
    }

    /// Returns the next buffered change set. If there is none, waits for a page and returns `None`.
    async fn step(&mut self) -> Result<Option<ChangeSet>, RequestError> {
        let next = self.sources.get_mut(self.current).context(ProtocolSnafu)?.next();
        if next.is_some() {
            return Ok(next);
        }
        // At the beginning each shard may have a page.
        if let Some(at) = self.sources.iter().position(Source::has_next) {
            self.current = at;
            return Ok(None);
        }
        // Cancel safe: the fetches keep running.
        let Arrival { at, page } = self.fetches.next().await.context(ProtocolSnafu)?;
        let page = page.inspect_err(|_| self.fetch(at, ERROR_PAUSE));
        self.sources[at].take(page?);
        self.current = at;
        self.fetch(at, Duration::ZERO);
        Ok(None)
    }

    /// Returns the range.
    pub fn range(&self) -> &KeyRange {
        &self.range
    }

    /// Returns a token that resumes after the changes delivered so far.
    pub fn token(&self) -> WatchToken {
        let reported: Vec<(ShardId, Revision)> =
            self.sources.iter().map(|source| (source.shard(), source.reported())).collect();
        WatchToken::new(self.client.cluster_id(), self.range.clone(), reported)
    }

    /// Returns the revision through which each shard's changes have been delivered.
    fn places(&self) -> impl Iterator<Item = Revision> {
        self.sources.iter().map(Source::reported)
    }

    fn fetch(&mut self, at: usize, pause: Duration) {
        let fetch = self.sources[at].fetch(&self.client, at, pause);
        self.fetches.push(fetch);
    }
}
