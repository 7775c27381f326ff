//! Consistent cuts: all changes on all shards up to a timestamp.
//!
//! ```text
//! s1     12:00:01  12:00:03 |          12:00:07
//! s2                12:00:02 12:00:03' |  12:00:05
//! cuts   [ up to 12:00:03                ] [ up to 12:00:07 ]
//! ```
//!
//! Guarantees that a copy that applies cuts in order matches a past state of the store after each
//! cut. Cross-shard transactions are never split, and a client's commit never appears without its
//! earlier ones. A cut costs one log entry per shard, unless the shard already has later entries.

use std::time::Duration;

use aspen_core::change::ChangeSet;
use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::KeyRange;
use aspen_core::protocol::{ChangesFrom, ChangesRequest, Request, Response};
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::*;
use crate::watch::source::request;
use crate::watch::{Watch, WatchFrom, WatchOptions};

/// The interval between cuts. Commits within it are delivered together.
const CUT_EVERY: Duration = Duration::from_millis(100);

/// All changes between two timestamps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// All changes through this commit time have been delivered. Resume with [`WatchFrom::Time`].
    pub time: Timestamp,
    /// The change sets of all shards, in order of commit time.
    pub sets: Vec<ChangeSet>,
}

/// A watch that delivers consistent cuts. Dropping it closes it.
pub struct Cuts {
    client: Client,
    range: KeyRange,
    options: WatchOptions,
    /// The time of the last cut.
    time: Timestamp,
    /// The timestamp of a change that has not been delivered yet.
    waiting: Option<Timestamp>,
    /// The position in each shard's change log.
    places: Vec<(ShardId, ChangesFrom)>,
    /// Change sets that were read and are later than the last cut.
    later: Vec<ChangeSet>,
    /// Signals that something changed.
    changes: Watch,
}

impl Client {
    /// Like [`Self::watch`], but delivers changes in consistent cuts. Starting from a timestamp
    /// delivers exactly the changes after it. Use the timestamp of a scan with
    /// [`crate::ScanOptions::at`], or of an earlier watch's last cut.
    pub async fn watch_cuts(
        &self,
        range: impl Into<KeyRange>,
        options: WatchOptions,
    ) -> Result<Cuts, RequestError> {
        let (range, places) = self.places(range.into(), &options.from)?;
        let time = match options.from {
            WatchFrom::Time(time) => time,
            _ => Timestamp::default(),
        };
        // This watch only signals changes; the shards are read when a cut is due.
        let keys = WatchOptions { before: false, keys_only: true, from: options.from.clone() };
        let changes = self.watch(range.clone(), keys).await?;
        // Resolve "now" to the current positions.
        let reported = changes.places().zip(places).map(|(reported, (shard, from))| match from {
            ChangesFrom::Now => (shard, ChangesFrom::After(reported)),
            from => (shard, from),
        });
        let (places, client, later, waiting) = (reported.collect(), self.clone(), vec![], None);
        Ok(Cuts { client, range, options, time, waiting, places, later, changes })
    }
}

impl Cuts {
    /// Waits for the next non-empty cut. Can be retried after an error without losing its position.
    /// Only [`RequestError::Compacted`] is permanent.
    pub async fn next(&mut self) -> Result<Cut, RequestError> {
        loop {
            let Some(waiting) = self.waiting.filter(|waiting| *waiting > self.time) else {
                self.waiting = Some(self.changes.next().await?.time);
                continue;
            };
            tokio::time::sleep(CUT_EVERY).await;
            let time = waiting.max(self.client.link().latest_time());
            let cut = self.cut(time).await?;
            self.waiting = self.later.iter().map(|set| set.time).max();
            if !cut.sets.is_empty() {
                return Ok(cut);
            }
        }
    }

    /// Reads all shards up to `time`.
    async fn cut(&mut self, time: Timestamp) -> Result<Cut, RequestError> {
        let of_shard = |(shard, from): &(ShardId, ChangesFrom)| self.read(*shard, *from, time);
        let read = try_join_all(self.places.iter().map(of_shard)).await?;
        let mut all = std::mem::take(&mut self.later);
        for ((_, from), (through, sets)) in self.places.iter_mut().zip(read) {
            *from = ChangesFrom::After(through);
            all.extend(sets.into_iter().filter(|set| set.time > self.time));
        }
        let (mut sets, later): (Vec<_>, Vec<_>) = all.into_iter().partition(|set| set.time <= time);
        sets.sort_by_key(|set| (set.time, set.shard, set.revision));
        (self.later, self.time) = (later, time);
        Ok(Cut { time, sets })
    }

    /// Reads one shard's changes at least up to a timestamp. Returns the revision reached.
    async fn read(
        &self,
        shard: ShardId,
        mut from: ChangesFrom,
        time: Timestamp,
    ) -> Result<(Revision, Vec<ChangeSet>), RequestError> {
        let range = self.range.clone();
        let passed = Request::Passed { shard, range: range.clone(), time };
        let Response::Passed { revision } = self.client.ask(shard, &passed).await? else {
            return ProtocolSnafu.fail();
        };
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
