//! [`Snapshot`]: MVCC reads of several shards at one recent timestamp, for cross-shard queries.
//!
//! ```text
//!            s1 (busy)                      s2 (idle)
//! Begin      entry time 70                  entry time 12            T = 70
//! Read       at 75: undo the later changes  at 12: could still commit at T
//! Validate   not needed                     nothing committed at or before T since the read?
//! ```
//!
//! Guarantees that validated reads show exactly the transactions that have a timestamp up to T and
//! were decided by the end of the last read. These include every write acknowledged before Begin.
//! Each of them is prepared on all its shards by then, and both Read and Validate wait for prepared
//! writers. A shard whose entry time has passed T prepares no more of them (`historical.rs`).
//!
//! No step takes a lock, pauses apply or appends an entry. A read moves the leader's clock past T,
//! so only entries that were already in flight can fail the validation, and repeating the reads at
//! the same T succeeds. Safety does not depend on any clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::cross_shard::{Fetch, Fetched};
use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::{Key, KeyRange};
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_core::view::At;
use aspen_protocol::ErrorReply;
use aspen_store::{PinnedView, Runtime};
use futures::future::try_join_all;
use openraft::async_runtime::AsyncRuntime;

use crate::cross_shard::wait_for_writers;
use crate::limits::PREPARE_WAIT;
use crate::peer::{LeaderReply, LeaderRequest, SnapshotReply, SnapshotStep};
use crate::reads::changes::compacted;
use crate::reads::historical::{historical, undo};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, send_to_leader};

/// The coordinator's side of a snapshot. The shards keep no state for it.
pub struct Snapshot {
    pub time: Timestamp,
    pub is_historical: bool,
    /// For each shard, a revision up to which all changes are included. Empty if historical.
    pub included: BTreeMap<ShardId, Revision>,
    /// The shards to validate, each with its revision before its first read.
    unvalidated: Mutex<BTreeMap<ShardId, Revision>>,
}

impl Snapshot {
    /// Returns a snapshot that includes every write acknowledged so far.
    pub async fn latest(node: &LocalNode) -> Result<Self, ErrorReply> {
        let begin = |shard| async move {
            match send(node, shard, SnapshotStep::Begin).await? {
                SnapshotReply::Started(time, revision) => Ok((time, (shard, revision))),
                _ => Err(no_response(shard)),
            }
        };
        let started = try_join_all(node.router().all().map(begin)).await?;
        let times = started.iter().map(|it| it.0);
        let included = started.iter().map(|it| it.1).collect();
        let time = if is_injected(Bug::EarlySnapshot) { times.min() } else { times.max() };
        Ok(Self { is_historical: false, included, ..Self::historical(time.unwrap_or_default()) })
    }

    /// Returns a snapshot at a time that a client chose. Its reads are repeatable, which may take
    /// a log entry on an idle shard.
    pub fn historical(time: Timestamp) -> Self {
        Self { time, is_historical: true, included: BTreeMap::new(), unvalidated: Mutex::default() }
    }

    /// Serves a get or a scan.
    pub async fn read(
        &self,
        node: &LocalNode,
        shard: ShardId,
        fetch: Fetch,
    ) -> Result<Fetched, ErrorReply> {
        let step = SnapshotStep::Read { time: self.time, is_historical: self.is_historical, fetch };
        let SnapshotReply::Read { fetched, validate_after } = send(node, shard, step).await? else {
            return Err(no_response(shard));
        };
        if let Some(revision) = validate_after {
            self.unvalidated().entry(shard).or_insert(revision);
        }
        Ok(fetched)
    }

    /// Returns true if the reads since the last call are consistent. Otherwise, repeat them.
    pub async fn validate(&self, node: &LocalNode) -> Result<bool, ErrorReply> {
        let time = self.time;
        let shards = std::mem::take(&mut *self.unvalidated());
        let validate = |(shard, after)| send(node, shard, SnapshotStep::Validate { time, after });
        let replies = try_join_all(shards.into_iter().map(validate)).await?;
        let is_valid = replies.iter().all(|reply| matches!(reply, SnapshotReply::Validated(true)));
        Ok(is_valid || is_injected(Bug::UnvalidatedSnapshot))
    }

    fn unvalidated(&self) -> MutexGuard<'_, BTreeMap<ShardId, Revision>> {
        self.unvalidated.lock()
    }
}

/// Runs a step on a leader that is ready for a linearizable read.
pub async fn run_snapshot_step(
    node: &LocalNode,
    replica: &Replica,
    step: SnapshotStep,
) -> Result<SnapshotReply, ErrorReply> {
    match step {
        SnapshotStep::Begin => {
            let header = replica.reader.status().header;
            Ok(SnapshotReply::Started(header.clock, header.revision))
        }
        SnapshotStep::Read { time, is_historical, fetch } => {
            read(node, replica, time, is_historical, fetch).await
        }
        SnapshotStep::Validate { time, after } => {
            wait_for_writers(node, replica, &KeyRange::all()).await?;
            let reader = replica.reader.clone();
            let search = move || {
                let mut is_valid = true;
                let read = reader.changes(after, &mut |set| {
                    is_valid &= set.time > time;
                    is_valid
                });
                read.map_err(failed)?.map_err(compacted).map(|_| SnapshotReply::Validated(is_valid))
            };
            let panicked = |_| ErrorReply::Failed { reason: "panic during a validation".into() };
            Runtime::spawn_blocking(search).await.map_err(panicked)?
        }
    }
}

async fn read(
    node: &LocalNode,
    replica: &Replica,
    time: Timestamp,
    is_historical: bool,
    fetch: Fetch,
) -> Result<SnapshotReply, ErrorReply> {
    let (range, keys) = match &fetch {
        Fetch::Keys(keys) => (span(keys), Some(BTreeSet::from_iter(keys.iter().cloned()))),
        Fetch::Page { range, .. } => (range.clone(), None),
    };
    let read =
        |view: PinnedView| view.read(|view, header| fetch.read(view, header)).map_err(failed);
    if is_historical {
        let fetched = read(historical(node, replica, range, At::Time(time)).await?)?;
        return Ok(SnapshotReply::Read { fetched, validate_after: None });
    }
    // Another shard has reached this time, so it needs no bound.
    replica.follow(time.after(1), Duration::MAX);
    let before = replica.reader.status().header;
    if before.prepared > 0 && !is_injected(Bug::SnapshotIgnoresLocks) {
        wait_for_writers(node, replica, &range).await?;
    }
    let mut fetched =
        replica.reader.read_cached(|view, header| fetch.read(view, header)).map_err(failed)?;
    if fetched.at.1 > time {
        let is_wanted = move |key: &Key| match &keys {
            Some(keys) => keys.contains(key),
            None => range.contains(key.as_bytes()),
        };
        fetched = read(undo(replica, is_wanted, At::Time(time)).await?)?;
    }
    let validate_after = (before.clock <= time).then_some(before.revision);
    Ok(SnapshotReply::Read { fetched, validate_after })
}

/// Returns the range from the lowest of the keys to the highest.
fn span(keys: &[Key]) -> KeyRange {
    let ends = keys.iter().min().zip(keys.iter().max());
    ends.map_or(KeyRange::all(), |(min, max)| KeyRange::all().up_to(min, true).up_to(max, false))
}

async fn send(
    node: &LocalNode,
    shard: ShardId,
    step: SnapshotStep,
) -> Result<SnapshotReply, ErrorReply> {
    match send_to_leader(node, shard, LeaderRequest::Snapshot(step), PREPARE_WAIT).await {
        Some(LeaderReply::Snapshot(reply)) => reply,
        _ => Err(no_response(shard)),
    }
}

/// Returns the error for a shard whose leader did not serve a read.
pub fn no_response(shard: ShardId) -> ErrorReply {
    ErrorReply::Unavailable { reason: format!("{shard} is not responding") }
}
