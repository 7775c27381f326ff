//! Watching: every change of the keys of a range, from all shards, as it is committed.
//!
//! ```text
//! s1   r41: a 1 -> 2             r42: a removed
//! s2             r7: b 5 -> 6
//! watch [s1 r41] [s2 r7] [s1 r42]
//! ```
//!
//! Promises the changes of each shard in order, with no gap and no repeat, whatever nodes stop, move or lose the
//! lead meanwhile; the changes of one revision come together. Between shards there is no order: a transaction
//! across shards comes as one change set for each of its shards, which name the same transaction. [`Cuts`] bring an
//! order. A watch asks for
//! changes when it has room for them, so a slow program costs the cluster no memory.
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
//!     // A later program goes on from here, within the retention.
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

/// The time before a shard is asked again after an error: a program may call [`Watch::next`] again at once.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// The place at which a watch begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum WatchFrom {
    /// After all changes that were committed before the watch was asked for.
    #[default]
    Now,
    /// At the oldest change that is kept.
    Start,
    /// After all changes up to this entry time.
    Time(Timestamp),
    /// After this revision. The range must lie on one shard.
    Revision(Revision),
    /// After the changes that an earlier watch has told: [`Watch::token`]. The token brings its range.
    Token(WatchToken),
}

/// The options of a watch.
#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    pub from: WatchFrom,
    /// Tell the records before the changes too; else [`Change::before`] is `None` for every change.
    ///
    /// [`Change::before`]: aspen_core::change::Change::before
    pub before: bool,
    /// Leave values out.
    pub keys_only: bool,
}

/// A watch under way. Dropping it ends it.
pub struct Watch {
    client: Client,
    range: KeyRange,
    sources: Vec<Source>,
    /// The pages that are being fetched.
    fetches: FuturesUnordered<Fetch>,
    /// The shard whose page is told at present, by its place in `sources`.
    current: usize,
}

impl Client {
    /// Watches the keys of a range. Every change that is committed after this returns is told, and with
    /// [`WatchFrom::Now`] none that was acknowledged before it was called.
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

    /// Returns the keys of a range as of one moment, and a watch that tells every later change. For more keys than fit into
    /// memory, or a watch with options, see [`crate::Scan::watch_token`].
    pub async fn watch_from_scan(
        &self,
        range: impl Into<KeyRange>,
    ) -> Result<(Vec<Item>, Watch), RequestError> {
        let (range, mut items) = (range.into(), vec![]);
        let options = ScanOptions { one_moment: true, ..ScanOptions::default() };
        let mut scan = self.scan_stream(range.clone(), options).await?;
        while let Some(page) = scan.next_page().await? {
            items.extend(page);
        }
        let from = WatchFrom::Token(scan.watch_token().context(ProtocolSnafu)?);
        Ok((items, self.watch(range, WatchOptions { from, ..WatchOptions::default() }).await?))
    }

    /// Returns the place in the changes of each shard at which to begin, and the range, which a token brings.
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
                let (range, told) = token.clone().open(self.cluster_id()).map_err(Invalid::from)?;
                let shards = told.iter().map(|(shard, _)| *shard);
                if !shards.eq(self.shards_of(&range)) {
                    return Err(Invalid::from(TokenError::Damaged).into());
                }
                let place = |(shard, told)| (shard, ChangesFrom::After(told));
                return Ok((range, told.into_iter().map(place).collect()));
            }
        };
        let places = self.shards_of(&range).into_iter().map(|shard| (shard, from)).collect();
        Ok((range, places))
    }
}

impl Watch {
    /// Returns the next change set, with the changes that are in the range. Waits for as long as nothing changes.
    ///
    /// After an error it can be called again, and goes on where it was. Only [`RequestError::Compacted`] lasts.
    pub async fn next(&mut self) -> Result<ChangeSet, RequestError> {
        loop {
            if let Some(set) = self.step().await? {
                return Ok(set);
            }
        }
    }

    /// Returns the next change set; `None` once all changes up to the mark are told. Some later ones may have been told
    /// by then.
    pub async fn next_until(&mut self, mark: &Mark) -> Result<Option<ChangeSet>, RequestError> {
        while !self.sources.iter().all(|source| mark.is_reached(source.shard(), source.told())) {
            if let Some(set) = self.step().await? {
                return Ok(Some(set));
            }
        }
        Ok(None)
    }

    /// Returns the next change set that is here. If none is, waits for a page and returns `None`.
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
        // Cancelled here, nothing is lost: the fetches go on.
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

    /// Returns a token from which another watch goes on after the changes that this one has told.
    pub fn token(&self) -> WatchToken {
        let told: Vec<(ShardId, Revision)> =
            self.sources.iter().map(|source| (source.shard(), source.told())).collect();
        WatchToken::new(self.client.cluster_id(), self.range.clone(), told)
    }

    /// Returns the revision up to which all changes of each shard are told.
    fn places(&self) -> impl Iterator<Item = Revision> {
        self.sources.iter().map(Source::told)
    }

    fn fetch(&mut self, at: usize, pause: Duration) {
        let fetch = self.sources[at].fetch(&self.client, at, pause);
        self.fetches.push(fetch);
    }
}
