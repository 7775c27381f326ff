//! Ordered watches: each batch holds all changes on all shards up to a timestamp.
//!
//! ```text
//! s1     12:00:01  12:00:03 |          12:00:07
//! s2                12:00:02 12:00:03' |  12:00:05
//! batch  [ up to 12:00:03                ] [ up to 12:00:07 ]
//! ```
//!
//! Guarantees that a copy built by applying batches in order matches a past state of the store
//! after each batch. Cross-shard transactions are never split, and a commit is never delivered
//! before the same client's earlier commits. A batch costs one log entry per shard, unless the
//! shard already has later entries.

use std::time::Duration;

use aspen_core::change::ChangeSet;
use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::KeyRange;
use aspen_protocol::{ChangesFrom, ChangesPage, ChangesRequest, ErrorReply, request};
use futures::future::try_join_all;
use futures::stream::{Stream, unfold};

use crate::client::Client;
use crate::error::Error;
use crate::watch::source::request;
use crate::watch::{Watch, WatchFrom, WatchOptions};

/// The interval between batches. Commits within one interval are delivered together.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

/// How long one request waits for a shard to apply a reshard, in milliseconds.
const SWITCH_WAIT_MS: u32 = 100;

/// All changes between two timestamps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeBatch {
    /// All changes through this commit time have been delivered. Resume with [`WatchFrom::Time`].
    pub time: Timestamp,
    /// The change sets of all shards, in order of commit time.
    pub sets: Vec<ChangeSet>,
}

/// A watch that delivers consistent batches. The watch is closed when it is dropped.
#[derive(Debug)]
pub struct OrderedWatch {
    /// The client, pinned to the layout of `positions`.
    client: Client,
    range: KeyRange,
    options: WatchOptions,
    /// The time of the last batch.
    time: Timestamp,
    /// The timestamp of a change that has not been delivered yet.
    waiting: Option<Timestamp>,
    /// The position in each shard's change log.
    positions: Vec<(ShardId, ChangesFrom)>,
    /// Buffered change sets that are newer than the last batch.
    later: Vec<ChangeSet>,
    /// A watch that is used only to detect that new changes are available.
    changes: Watch,
}

impl Client {
    /// Like [`Self::watch`], but delivers changes in consistent batches. Starting from a timestamp
    /// delivers exactly the changes after it. Use the timestamp of a scan with
    /// [`crate::ReadAt::Time`], or of an earlier watch's last batch. [`WatchFrom::Start`] is the
    /// earliest time after which every shard has retained its changes.
    ///
    /// # Errors
    /// `Compacted` if the requested history is no longer retained.
    pub async fn watch_ordered(
        &self,
        range: impl Into<KeyRange>,
        options: WatchOptions,
    ) -> Result<OrderedWatch, Error> {
        let time = match options.from {
            WatchFrom::Time(time) => time,
            _ => Timestamp::default(),
        };
        // This watch only signals changes; the shards are read when a batch is due.
        let keys = WatchOptions::default().keys_only(true).from(options.from.clone());
        let changes = self.watch(range, keys).await?;
        let (client, range) = (changes.client.clone(), changes.range.clone());
        let positions =
            changes.positions().map(|(shard, at)| (shard, ChangesFrom::After(at))).collect();
        let later = vec![];
        let waiting = None;
        let mut watch =
            OrderedWatch { client, range, options, time, waiting, positions, later, changes };
        // Each shard has chosen its own position, so a transaction may have a part on either side.
        match watch.options.from {
            _ if watch.positions.len() == 1 => {}
            WatchFrom::Start => watch.time = watch.latest_horizon().await?,
            WatchFrom::Now => drop(watch.batch(self.link().latest_time()).await?),
            _ => {}
        }
        Ok(watch)
    }
}

impl OrderedWatch {
    /// Waits for the next non-empty batch. The call can be retried after an error without losing
    /// the current position. Only `Compacted` is permanent.
    pub async fn recv(&mut self) -> Result<ChangeBatch, Error> {
        loop {
            let Some(waiting) = self.waiting.filter(|waiting| *waiting > self.time) else {
                self.waiting = Some(self.changes.recv().await?.time);
                continue;
            };
            tokio::time::sleep(BATCH_INTERVAL).await;
            let time = waiting.max(self.client.link().latest_time());
            let batch = self.batch(time).await?;
            self.waiting = self.later.iter().map(|set| set.time).max();
            if !batch.sets.is_empty() {
                return Ok(batch);
            }
        }
    }

    /// Converts the watch to a stream, which handles errors in the same way as [`Watch`].
    pub fn into_stream(self) -> impl Stream<Item = Result<ChangeBatch, Error>> {
        unfold(Some(self), |watch| async move {
            let mut watch = watch?;
            let next = watch.recv().await;
            let is_open = next.as_ref().err().is_none_or(Error::is_transient);
            Some((next, is_open.then_some(watch)))
        })
    }

    /// Returns the time after which every shard has retained its changes.
    async fn latest_horizon(&self) -> Result<Timestamp, Error> {
        let mut latest = Timestamp::default();
        for (shard, _) in &self.positions {
            let request = request(*shard, self.range.clone(), &self.options, 1);
            let from = ChangesFrom::After(Revision::default());
            let first = self.client.read_changes(ChangesRequest { from, bytes: 1, ..request });
            let Err(error) = first.await else { continue };
            let Some(ErrorReply::Compacted { horizon: Some((_, time)), .. }) = error.reply() else {
                return Err(error);
            };
            latest = latest.max(*time);
        }
        Ok(latest)
    }

    /// Reads all shards up to `time`.
    async fn batch(&mut self, time: Timestamp) -> Result<ChangeBatch, Error> {
        loop {
            let of_shard = |(shard, from): &(ShardId, ChangesFrom)| self.read(*shard, *from, time);
            let pages =
                try_join_all(self.positions.iter().map(of_shard).collect::<Vec<_>>()).await?;
            let ended = Vec::from_iter(pages.iter().filter_map(|page| page.next_layout));
            for ((_, from), page) in self.positions.iter_mut().zip(pages) {
                *from = ChangesFrom::After(page.through);
                self.later.extend(page.sets.into_iter().filter(|set| set.time > self.time));
            }
            let Some(next) = ended.first() else { break };
            if ended.len() == self.positions.len() {
                self.client = self.client.pinned_to(next);
                let shards = self.client.shards_of(&self.range).into_iter();
                self.positions = shards.map(|it| (it, ChangesFrom::After(next.revision))).collect();
            }
        }
        let all = std::mem::take(&mut self.later);
        let (mut sets, later): (Vec<_>, Vec<_>) = all.into_iter().partition(|set| set.time <= time);
        sets.sort_by_key(|set| (set.time, set.shard, set.revision));
        (self.later, self.time) = (later, time);
        Ok(ChangeBatch { time, sets })
    }

    /// Reads one shard's changes at least up to a timestamp, or to the end of the layout.
    async fn read(
        &self,
        shard: ShardId,
        mut from: ChangesFrom,
        time: Timestamp,
    ) -> Result<ChangesPage, Error> {
        let range = self.range.clone();
        let passed = request::Watermark { shard, range: range.clone(), time };
        let revision = match self.client.send(shard, passed).await {
            Err(error) if error.is_resharded() => None,
            revision => Some(revision?),
        };
        let mut sets = vec![];
        loop {
            let mut request: ChangesRequest = request(shard, range.clone(), &self.options, 1);
            request.wait_ms = if revision.is_none() { SWITCH_WAIT_MS } else { 0 };
            let page = self.client.read_changes(ChangesRequest { from, ..request }).await?;
            sets.extend(page.sets);
            if page.next_layout.is_some() || revision.is_some_and(|it| page.through >= it) {
                return Ok(ChangesPage { sets, ..page });
            }
            from = ChangesFrom::After(page.through);
        }
    }
}
