//! A replica's fields: its shard, Raft instance, storage and timestamps.
//!
//! Out of scope: replica operations, which the other files in this module implement.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;

use aspen_core::ids::{CatalogVersion, LayoutId, ShardId};
use aspen_core::sync::Mutex;
use aspen_store::{Raft, ShardLog, Snapshot, SnapshotReceiver, StateReader, TypeConfig, Vote};
use openraft::raft::linearizable_read::Linearizer;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::limits::OUTGOING_KEEP;
use crate::peer::ShardNetwork;
use crate::replica::batches::Batches;
use crate::replica::clock::ShardClock;
use crate::replica::error::ReplicaError;
use crate::replica::lock_waiters::LockWaiters;
use crate::replica::open_views::OpenViews;
use crate::replica::rate::Rate;
use crate::replica::read_rounds::ReadRounds;
use crate::replica::reorder::Position;
use crate::replica::watchers::Watchers;
use crate::replica::write_throttle::WriteThrottle;

/// A replica that this node hosts.
pub struct Replica {
    /// The shard.
    pub id: ShardId,
    pub raft: Raft,
    pub reader: StateReader,
    pub log: ShardLog,
    /// Cancels appends that begin before this index, because they delay an urgent purge.
    pub(super) log_floor: watch::Sender<u64>,
    /// The leader's term, and the index after the last entry that was passed to Raft.
    pub(super) appended: Position<(u64, u64)>,
    pub(super) incoming: IncomingSnapshot,
    pub outgoing: OutgoingSnapshot,
    /// The connections to the shard's other replicas.
    pub net: ShardNetwork,
    /// Start time of the latest read that found this replica up to date.
    pub(super) fresh: Mutex<Option<Instant>>,
    /// When this replica last heard from the leader.
    pub(super) last_contact: Mutex<Option<Instant>>,
    /// The last time that this replica, as leader, heard from a quorum or proposed an entry.
    pub(super) served: Mutex<Option<Instant>>,
    /// Held while proposing the entry that ends a service gap (a period without a leader that has a
    /// quorum).
    pub(super) resuming: tokio::sync::Mutex<()>,
    pub(super) read_rounds: ReadRounds<Result<Linearizer<TypeConfig>, ReplicaError>>,
    /// The latest vote under which a linearizable read has found the state up to date.
    pub(super) linearized: Mutex<Option<Vote>>,
    pub(super) quick_voters: Mutex<Option<QuickVoters>>,
    /// True if this replica may serve reads by its lease while it leads.
    pub lease_reads: bool,
    /// The number of times that the lease has saved asking a quorum.
    pub reads_by_lease: AtomicU64,
    pub(super) batches: Batches,
    pub(super) clock: ShardClock,
    /// A warning about a digest mismatch that cannot be attributed to this replica with certainty.
    pub(super) warning: Mutex<Option<String>>,
    /// The installed version of the catalog, and since when this replica has tried to replace it.
    pub(super) installing: Mutex<Option<(CatalogVersion, Instant)>>,
    /// The replica's apply rate.
    pub rate: Rate,
    /// The replica's open views.
    pub views: OpenViews,
    /// The clients waiting for changes.
    pub watchers: Watchers,
    pub lock_waiters: LockWaiters,
    pub reshard_throttle: WriteThrottle,
    pub learner_throttle: WriteThrottle,
}

impl Replica {
    /// Returns the generation of this replica's Raft group.
    pub fn generation(&self) -> LayoutId {
        self.net.generation
    }

    /// True while a reshard or a learner limits the writes.
    pub fn is_throttled(&self) -> bool {
        self.reshard_throttle.is_on() || self.learner_throttle.is_on()
    }

    /// Waits until both limits admit a batch of writes.
    pub async fn admit(&self, writes: u64) {
        self.learner_throttle.admit(writes).await;
        self.reshard_throttle.admit(writes).await;
    }

    /// Creates the replica for a newly opened shard `id`.
    pub fn new(
        id: ShardId,
        raft: Raft,
        reader: StateReader,
        log: ShardLog,
        log_floor: watch::Sender<u64>,
        net: ShardNetwork,
        clock: ShardClock,
    ) -> Replica {
        let (incoming, outgoing, fresh, last_contact, warning) = Default::default();
        let (served, resuming, rate, views, watchers) = Default::default();
        Replica {
            id,
            raft,
            reader,
            log,
            log_floor,
            appended: Position::default(),
            incoming,
            outgoing,
            net,
            fresh,
            last_contact,
            served,
            resuming,
            read_rounds: ReadRounds::default(),
            linearized: Mutex::default(),
            quick_voters: Mutex::default(),
            lease_reads: false,
            reads_by_lease: AtomicU64::new(0),
            batches: Batches::default(),
            clock,
            warning,
            installing: Mutex::default(),
            rate,
            views,
            watchers,
            lock_waiters: LockWaiters::default(),
            reshard_throttle: WriteThrottle::default(),
            learner_throttle: WriteThrottle::default(),
        }
    }

    /// Closes open views, shuts down Raft, and closes the state.
    pub async fn close(&self) {
        self.views.end();
        // This fails only if the Raft group has already stopped.
        let _ = self.raft.shutdown().await;
        // Release the handlers that wait for an earlier message.
        self.appended.update(|_| (u64::MAX, 0));
        self.incoming.progress.update(|_| None);
        self.reader.closed().await;
    }
}

/// The voters that were the first to form a quorum when all were asked to confirm a read.
pub(super) struct QuickVoters {
    pub ids: BTreeSet<u64>,
    pub since: Instant,
}

/// The snapshot that a replica is receiving, if any.
#[derive(Default)]
pub struct IncomingSnapshot {
    pub(super) receiver: tokio::sync::Mutex<Option<SnapshotReceiver>>,
    /// The number of bytes received and the snapshot's total size.
    pub(super) progress: Position<Option<(u64, u64)>>,
}

/// The snapshot that another replica is fetching, if any, and the time of the last fetch.
#[derive(Default)]
pub struct OutgoingSnapshot(pub(crate) tokio::sync::Mutex<Option<(Instant, Snapshot)>>);

impl OutgoingSnapshot {
    /// Releases a snapshot that has not been fetched recently and is not being read.
    pub fn expire(&self) {
        let Ok(mut slot) = self.0.try_lock() else { return };
        if slot.as_ref().is_some_and(|(used, _)| used.elapsed() > OUTGOING_KEEP) {
            *slot = None;
        }
    }
}
