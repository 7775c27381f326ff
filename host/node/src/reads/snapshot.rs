//! [`Snapshot`]: historical reads of several shards at one timestamp, for cross-shard queries.
//!
//! ```text
//!            s1 (busy)                      s2 (idle)
//! Begin      last commit at 70              last commit at 12         T = 70
//! Read       at 75: undo the later changes  at 12: append an entry to pass T
//! ```
//!
//! Guarantees that the reads show exactly the transactions that have a timestamp up to T. These
//! include every write acknowledged before Begin. No step takes a lock or pauses apply. Once a
//! shard has passed T, any of its replicas can serve a read without a quorum. Out of scope: why a
//! historical read is consistent (`historical.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::cross_shard::{Fetch, Fetched};
use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::{Key, KeyRange};
use aspen_core::view::At;
use aspen_protocol::{Consistency, ErrorReply};
use futures::future::try_join_all;

use crate::limits::PREPARE_WAIT;
use crate::peer::{LeaderReply, LeaderRequest, SnapshotReply, SnapshotStep};
use crate::reads::historical::{undo, wait_until_applied};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, local_replica, send_to_leader};

/// The coordinator's side of a snapshot. The shards keep no state for it.
pub struct Snapshot {
    pub time: Timestamp,
    pub is_historical: bool,
    /// For each shard, a revision up to which all changes are included. Empty if historical.
    pub included: BTreeMap<ShardId, Revision>,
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

    /// Returns a snapshot at a time that a client chose.
    pub fn historical(time: Timestamp) -> Self {
        Self { time, is_historical: true, included: BTreeMap::new() }
    }

    /// Serves a get or a scan.
    pub async fn read(
        &self,
        node: &LocalNode,
        shard: ShardId,
        fetch: Fetch,
    ) -> Result<Fetched, ErrorReply> {
        let Self { time, is_historical, .. } = *self;
        if !is_historical
            && let Ok(replica) = local_replica(node, shard)
            && let Some(fetched) = read_unchanged(&replica, time, &fetch).await?
        {
            return Ok(fetched);
        }
        match send(node, shard, SnapshotStep::Read { time, is_historical, fetch }).await? {
            SnapshotReply::Read(fetched) => Ok(fetched),
            SnapshotReply::Started(..) => Err(no_response(shard)),
        }
    }
}

/// Runs a step on a shard's leader.
pub async fn run_snapshot_step(
    node: &LocalNode,
    replica: &Replica,
    step: SnapshotStep,
) -> Result<SnapshotReply, ErrorReply> {
    let SnapshotStep::Read { time, is_historical, fetch } = step else {
        replica.ready(Consistency::Linearizable).await?;
        let status = replica.reader.status();
        let time = status.header.committed.max(status.change_log.horizon_time);
        return Ok(SnapshotReply::Started(time, status.header.revision));
    };
    let (range, keys) = match &fetch {
        Fetch::Keys(keys) => (span(keys), Some(BTreeSet::from_iter(keys.iter().cloned()))),
        Fetch::Page { range, .. } => (range.clone(), None),
    };
    if !is_historical {
        // Another shard has reached this time, so it needs no bound.
        replica.follow(time.after(1), Duration::MAX);
    }
    wait_until_applied(node, replica, &range, time).await?;
    if !is_historical && let Some(fetched) = read_unchanged(replica, time, &fetch).await? {
        return Ok(SnapshotReply::Read(fetched));
    }
    let is_wanted = move |key: &Key| match &keys {
        Some(keys) => keys.contains(key),
        None => range.contains(key.as_bytes()),
    };
    let view = undo(replica, is_wanted, At::Time(time)).await?;
    let read = replica.reader.offload(move |_| view.read(|view, header| fetch.read(view, header)));
    read.await.map(SnapshotReply::Read).map_err(failed)
}

/// Reads a replica's current state if that is exactly its state at `time`.
async fn read_unchanged(
    replica: &Replica,
    time: Timestamp,
    fetch: &Fetch,
) -> Result<Option<Fetched>, ErrorReply> {
    let fetched = replica.fetch(fetch, move |fetch, view, header| {
        let is_free = header.prepared == 0 || is_injected(Bug::SnapshotIgnoresLocks);
        let is_exact =
            is_free && !header.is_sealed() && (header.committed..header.clock).contains(&time);
        is_exact.then(|| fetch.read(view, header)).transpose()
    });
    fetched.await.map_err(failed)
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
