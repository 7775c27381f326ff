//! [`Snapshot`]: one state of all shards, for cross-shard queries.
//!
//! A snapshot begins by asking each shard's leader for its revision and its latest commit time.
//!
//! **By revision.** If each leader reports the revision that this node's replica had before it
//! asked, and no prepared transaction, then all shards were at those revisions when the first
//! request was sent. This is the double collect of Afek et al., "Atomic Snapshots of Shared
//! Memory", 1993. It writes nothing to any log.
//!
//! **By time.** Otherwise the snapshot has the transactions with a timestamp up to the latest
//! commit time T:
//!
//! ```text
//!            s1 (busy)                      s2 (idle)
//! Begin      last commit at 70              last commit at 12         T = 70
//! Read       at 75: undo the later changes  at 12: append an entry to pass T
//! ```
//!
//! Guarantees that either includes every write acknowledged before Begin. No step takes a lock or
//! pauses apply. Any replica that has reached the snapshot can serve it without a quorum. Out of
//! scope: why a historical read is consistent (`historical.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::cross_shard::{Fetch, Fetched};
use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::{Key, KeyRange};
use aspen_core::placement::ShardRouter;
use aspen_core::state::Header;
use aspen_core::view::At;
use aspen_protocol::{Consistency, ErrorReply};
use aspen_store::{PinnedView, StateReader};
use futures::future::try_join_all;

use crate::limits::{BATCH_LOCK_WAIT, PREPARE_WAIT, QUERY_CHANGES_BYTES_MAX, REQUEST_ROUND_TRIPS};
use crate::peer::{LeaderReply, LeaderRequest, SnapshotReply, SnapshotStep};
use crate::reads::historical::{pass, undo, wait_until_applied};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, local_replica, send_to_leader};

/// The size of the changes that a historical query may undo for one budget unit. Reading them takes
/// about as long as a unit of fuel.
const UNIT_CHANGE_BYTES: u64 = 128 << 10;

/// The coordinator's side of a snapshot. The shards keep no state for it.
#[derive(Clone)]
pub struct Snapshot {
    /// No change in the snapshot has a later timestamp.
    pub time: Timestamp,
    /// For each shard, a revision up to which all changes are included. Empty if historical.
    pub included: BTreeMap<ShardId, Revision>,
    /// The index of the entry that each shard's leader had applied at the beginning.
    applied: BTreeMap<ShardId, u64>,
    kind: Kind,
    /// The size of the changes that have been read to undo them, on all nodes. Clones share it.
    change_bytes: Arc<AtomicU64>,
    /// Charges budget units for reading those changes, if the snapshot is historical.
    charge: Option<Arc<dyn Fn(u64) + Send + Sync>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Exactly the included revisions.
    ByRevision,
    ByTime,
    /// By a time that a client chose.
    Historical,
}

/// The result of an attempt to read a snapshot from a local replica.
pub enum Pinned {
    /// In a snapshot by time, the view lacks the writes of the transactions that hold its locks.
    View(Box<PinnedView>),
    /// The replica has not passed the snapshot's time; see [`Snapshot::catch_up`].
    Behind,
    /// The replica cannot serve the snapshot. If the leader cannot either, it reports the reason.
    Unavailable,
}

impl Snapshot {
    /// Returns a snapshot that includes every write acknowledged so far.
    pub async fn latest(node: &LocalNode) -> Result<Self, ErrorReply> {
        let router = node.router();
        let local_revision = |shard| Some(node.replica(shard)?.reader.header().revision);
        let before: Vec<Option<Revision>> = router.all().map(local_revision).collect();
        let begin = |shard| send(node, shard, SnapshotStep::Begin);
        let replies = try_join_all(router.all().map(begin)).await?;

        let mut times = vec![];
        let mut included = BTreeMap::new();
        let mut applied = BTreeMap::new();
        let mut kind = Kind::ByRevision;
        for ((shard, before), reply) in router.all().zip(before).zip(replies) {
            let SnapshotReply::Started { time, revision, applied: index, is_settled } = reply
            else {
                return Err(no_response(shard));
            };
            let is_settled = is_settled || is_injected(Bug::SnapshotIgnoresLocks);
            if before != Some(revision) || !is_settled || is_injected(Bug::EarlySnapshot) {
                kind = Kind::ByTime;
            }
            times.push(time);
            included.insert(shard, revision);
            applied.insert(shard, index);
        }
        let times = times.into_iter();
        let time = if is_injected(Bug::EarlySnapshot) { times.min() } else { times.max() };
        Ok(Self {
            time: time.unwrap_or_default(),
            included,
            applied,
            kind,
            change_bytes: Arc::default(),
            charge: None,
        })
    }

    /// Returns a snapshot at a time that a client chose. Its reads pass their cost in budget units
    /// to `charge`.
    pub fn historical(time: Timestamp, charge: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self {
            time,
            included: BTreeMap::new(),
            applied: BTreeMap::new(),
            kind: Kind::Historical,
            change_bytes: Arc::default(),
            charge: Some(Arc::new(charge)),
        }
    }

    /// Counts the changes that a read has undone. The client is charged at once, because it may
    /// abandon the query.
    fn count_changes(&self, bytes: u64) {
        let before = self.change_bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Some(charge) = &self.charge {
            charge((before + bytes) / UNIT_CHANGE_BYTES - before / UNIT_CHANGE_BYTES);
        }
    }

    /// Returns true if a historical snapshot may read no more changes. Fuel does not bound that
    /// work, because it depends on where the replicas are.
    fn is_exhausted(&self) -> bool {
        self.is_historical() && self.change_bytes.load(Ordering::Relaxed) >= QUERY_CHANGES_BYTES_MAX
    }

    pub fn is_historical(&self) -> bool {
        self.kind == Kind::Historical
    }

    /// Returns the index up to which a replica must have applied its log to have every entry that
    /// was acknowledged before the snapshot began. It is unknown for a historical snapshot.
    pub fn applied(&self, shard: ShardId) -> Option<u64> {
        self.applied.get(&shard).copied()
    }

    /// Returns true if every shard has a local replica that has reached the snapshot, and no
    /// prepared transaction belongs to it.
    pub fn is_by_revision(&self) -> bool {
        self.kind == Kind::ByRevision
    }

    /// Returns the snapshot's state of a local replica, for a query that uses `router`. Blocks on
    /// disk I/O.
    pub fn pin(&self, reader: &StateReader, router: ShardRouter) -> Pinned {
        let at = self.at(reader.shard());
        let header = reader.header();
        match at {
            At::Time(time) if header.clock <= time => return Pinned::Behind,
            // The replica has been reopened, and has not replayed its log yet.
            At::Revision(revision) if header.revision < revision => return Pinned::Unavailable,
            _ => {}
        }
        let mut view = None;
        if !self.is_historical() && is_unchanged(&header, at) {
            view = reader.pin_now().ok().filter(|view| is_unchanged(&view.header(), at));
        }
        if view.is_none() && !self.is_exhausted() {
            let mut bytes = 0;
            view = reader.pin_historical(&|_| true, at, &mut bytes).ok().and_then(Result::ok);
            self.count_changes(bytes);
        }
        match view {
            Some(view) if view.header().router == router && !view.header().is_sealed() => {
                Pinned::View(view.into())
            }
            _ => Pinned::Unavailable,
        }
    }

    /// Makes a shard pass the snapshot's time, and waits briefly for its local replica to follow.
    pub async fn catch_up(&self, node: &LocalNode, shard: ShardId) -> Result<(), ErrorReply> {
        let step = SnapshotStep::Pass { time: self.time, is_historical: self.is_historical() };
        let SnapshotReply::Passed(index) = send(node, shard, step).await? else {
            return Err(no_response(shard));
        };
        if let Ok(replica) = local_replica(node, shard)
            && replica.reader.applied() < index
        {
            // If the replica lags, reads go to the leader.
            let limit = node.timing().allow(BATCH_LOCK_WAIT, REQUEST_ROUND_TRIPS);
            let wait = replica.raft.wait(Some(limit));
            let _ = wait.applied_index_at_least(Some(index), "a snapshot").await;
        }
        Ok(())
    }

    /// Has a shard's leader serve a get or a scan.
    pub async fn read(
        &self,
        node: &LocalNode,
        shard: ShardId,
        fetch: Fetch,
    ) -> Result<Fetched, ErrorReply> {
        if self.is_exhausted() {
            let reason = format!(
                "the query has read more than {} MiB of changes to reconstruct its keys; use a \
                 later timestamp, or fewer and larger reads",
                QUERY_CHANGES_BYTES_MAX >> 20
            );
            return Err(ErrorReply::Invalid { reason });
        }
        let step =
            SnapshotStep::Read { at: self.at(shard), is_historical: self.is_historical(), fetch };
        match send(node, shard, step).await? {
            SnapshotReply::Read { fetched, change_bytes } => {
                self.count_changes(change_bytes);
                Ok(fetched)
            }
            _ => Err(no_response(shard)),
        }
    }

    fn at(&self, shard: ShardId) -> At {
        match self.included.get(&shard) {
            Some(revision) if self.is_by_revision() => At::Revision(*revision),
            _ => At::Time(self.time),
        }
    }
}

/// Runs a step on a shard's leader.
pub async fn run_snapshot_step(
    node: &LocalNode,
    replica: &Replica,
    step: SnapshotStep,
) -> Result<SnapshotReply, ErrorReply> {
    match step {
        SnapshotStep::Begin => {
            replica.ready(Consistency::Linearizable).await?;
            let status = replica.reader.status();
            let header = status.header;
            Ok(SnapshotReply::Started {
                time: header.committed.max(status.change_log.horizon_time),
                revision: header.revision,
                applied: status.applied.map_or(0, |log_id| log_id.index),
                is_settled: header.prepared == 0 && !header.is_sealed(),
            })
        }
        SnapshotStep::Pass { time, is_historical } => {
            follow(replica, time, is_historical);
            pass(replica, time).await?;
            Ok(SnapshotReply::Passed(replica.reader.applied()))
        }
        SnapshotStep::Read { at, is_historical, fetch } => {
            read(node, replica, at, is_historical, fetch).await
        }
    }
}

async fn read(
    node: &LocalNode,
    replica: &Replica,
    at: At,
    is_historical: bool,
    fetch: Fetch,
) -> Result<SnapshotReply, ErrorReply> {
    let (range, keys) = match &fetch {
        Fetch::Keys(keys) => (span(keys), Some(BTreeSet::from_iter(keys.iter().cloned()))),
        Fetch::Page { range, .. } => (range.clone(), None),
    };
    match at {
        At::Time(time) => {
            follow(replica, time, is_historical);
            wait_until_applied(node, replica, &range, time).await?;
        }
        // A new leader may not have applied the revision yet.
        At::Revision(_) => replica.ready(Consistency::Linearizable).await?,
    }
    if !is_historical && let Some(fetched) = read_unchanged(replica, at, &fetch).await? {
        return Ok(SnapshotReply::Read { fetched, change_bytes: 0 });
    }
    let is_wanted = move |key: &Key| match &keys {
        Some(keys) => keys.contains(key),
        None => range.contains(key.as_bytes()),
    };
    let (view, change_bytes) = undo(replica, is_wanted, at).await?;
    let read = replica.reader.offload(move |_| view.read(|view, header| fetch.read(view, header)));
    Ok(SnapshotReply::Read { fetched: read.await.map_err(failed)?, change_bytes })
}

/// Moves a shard's clock past a time that another shard has reached, which needs no bound.
fn follow(replica: &Replica, time: Timestamp, is_historical: bool) {
    if !is_historical {
        replica.follow(time.after(1), Duration::MAX);
    }
}

/// Returns true if a state is the one at `at`, except for the writes of prepared transactions.
fn is_unchanged(header: &Header, at: At) -> bool {
    match at {
        At::Revision(revision) => header.revision == revision,
        At::Time(time) => (header.committed..header.clock).contains(&time),
    }
}

/// Reads a replica's current state if that is exactly its state at `at`.
async fn read_unchanged(
    replica: &Replica,
    at: At,
    fetch: &Fetch,
) -> Result<Option<Fetched>, ErrorReply> {
    let fetched = replica.fetch(fetch, move |fetch, view, header| {
        let is_free = header.prepared == 0 || is_injected(Bug::SnapshotIgnoresLocks);
        let is_exact = is_free && !header.is_sealed() && is_unchanged(&header, at);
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
