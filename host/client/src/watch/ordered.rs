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
use aspen_protocol::{ChangesFrom, ChangesRequest, request};
use futures::future::try_join_all;
use futures::stream::{Stream, unfold};

use crate::client::Client;
use crate::error::Error;
use crate::watch::source::request;
use crate::watch::{Watch, WatchFrom, WatchOptions};

/// The interval between batches. Commits within one interval are delivered together.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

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
    /// [`crate::ReadAt::Time`], or of an earlier watch's last batch.
    ///
    /// # Errors
    /// `Compacted` if the requested history is no longer retained.
    pub async fn watch_ordered(
        &self,
        range: impl Into<KeyRange>,
        options: WatchOptions,
    ) -> Result<OrderedWatch, Error> {
        let (range, positions) = self.positions(range.into(), &options.from)?;
        let time = match options.from {
            WatchFrom::Time(time) => time,
            _ => Timestamp::default(),
        };
        // This watch only signals changes; the shards are read when a batch is due.
        let keys = WatchOptions::default().keys_only(true).from(options.from.clone());
        let changes = self.watch(range.clone(), keys).await?;
        // Resolve "now" to the current positions.
        let reported =
            changes.positions().zip(positions).map(|(reported, (shard, from))| match from {
                ChangesFrom::Now => (shard, ChangesFrom::After(reported)),
                from => (shard, from),
            });
        let positions = reported.collect();
        let client = self.clone();
        let later = vec![];
        let waiting = None;
        Ok(OrderedWatch { client, range, options, time, waiting, positions, later, changes })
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

    /// Reads all shards up to `time`.
    async fn batch(&mut self, time: Timestamp) -> Result<ChangeBatch, Error> {
        let of_shard = |(shard, from): &(ShardId, ChangesFrom)| self.read(*shard, *from, time);
        let read = try_join_all(self.positions.iter().map(of_shard)).await?;
        let mut all = std::mem::take(&mut self.later);
        for ((_, from), (through, sets)) in self.positions.iter_mut().zip(read) {
            *from = ChangesFrom::After(through);
            all.extend(sets.into_iter().filter(|set| set.time > self.time));
        }
        let (mut sets, later): (Vec<_>, Vec<_>) = all.into_iter().partition(|set| set.time <= time);
        sets.sort_by_key(|set| (set.time, set.shard, set.revision));
        (self.later, self.time) = (later, time);
        Ok(ChangeBatch { time, sets })
    }

    /// Reads one shard's changes at least up to a timestamp. Returns the revision reached.
    async fn read(
        &self,
        shard: ShardId,
        mut from: ChangesFrom,
        time: Timestamp,
    ) -> Result<(Revision, Vec<ChangeSet>), Error> {
        let range = self.range.clone();
        let passed = request::Watermark { shard, range: range.clone(), time };
        let revision = self.client.send(shard, passed).await?;
        let mut all = vec![];
        loop {
            let request: ChangesRequest = request(shard, range.clone(), &self.options, 1);
            let page = self.client.read_changes(ChangesRequest { from, ..request }).await?;
            all.extend(page.sets);
            if page.through >= revision {
                return Ok((page.through, all));
            }
            from = ChangesFrom::After(page.through);
        }
    }
}
