//! The openraft state machine for a shard. Applies entries, and builds and installs snapshots.
//!
//! Guarantees that calling tasks are not blocked. Ready entries are handed to the apply worker
//! (`worker.rs`), and snapshots are built in a blocking task (`snapshot_builder.rs`).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::function::Functions;
use aspen_core::ids::{LayoutId, ShardId};
use aspen_core::placement::ShardRouter;
use aspen_core::sync::Mutex;
use futures::{FutureExt, Stream, TryStreamExt};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use snafu::ResultExt;
use tokio::sync::mpsc;

use super::snapshot_builder::SnapshotBuilder;
use super::speculation::{ApplyThreads, Policy};
use super::verifier::Verifier;
use super::worker::ApplyWorker;
use super::worker_handle::WorkerHandle;
use crate::buffer::{BufferedState, Flusher, LiveState};
use crate::error::{FileSnafu, Identity, StoreError};
use crate::limits::{APPLY_REQUEST_ENTRIES_MAX, MEMTABLE_BYTES_MAX};
use crate::log::cost;
use crate::memory::MemoryBudget;
use crate::read::StateReader;
use crate::recovery::recover;
use crate::replica::{ApplyRequest, Shared};
use crate::runtime::Pool;
use crate::snapshot::{Snapshot, SnapshotFile, Snapshots};
use crate::state::Owner;
use crate::throttle::IoThrottle;
use crate::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, weight};

/// Capacity of the apply worker's request queue. A small queue is sufficient, because openraft and
/// the snapshot builder each send only one request at a time.
const APPLY_REQUESTS_MAX: usize = 4;

/// Maximum total size of the entries in one request to the apply worker. Keeps each request short
/// when entries are large.
const APPLY_REQUEST_BYTES_MAX: usize = 4 << 20;

/// The openraft instance for one replica.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The settings of a state machine.
#[derive(Clone, Debug)]
pub struct StateConfig {
    /// The state directory, created if missing. It must not contain other files.
    pub dir: PathBuf,
    /// The shard that owns this state.
    pub shard: ShardId,
    /// The cluster's first layout, with which an empty state begins. An existing state or a
    /// snapshot has its own.
    pub router: ShardRouter,
    /// The generation of the Raft group ([`crate::ShardLog::generation`]). The empty state of any
    /// but the first begins outside the layout instead.
    pub generation: LayoutId,
    /// The node and its cluster.
    pub identity: Identity,
    /// The last purged log entry ([`crate::ShardLog::purged`]). A state whose last applied entry
    /// precedes this entry is considered lost.
    pub purged: Option<LogId>,
    /// The node's memory budget.
    pub memory: MemoryBudget,
    /// The node's threads for running calls in parallel.
    pub threads: ApplyThreads,
}

/// The state machine of one shard.
pub struct StateMachine {
    handle: Arc<WorkerHandle>,
}

impl StateMachine {
    /// Opens the state in a directory, creating it if missing and rebuilding it if corrupt.
    /// `throttle` is shared by the whole node ([`crate::Log::throttle`]).
    pub fn open(
        config: StateConfig,
        functions: Arc<dyn Functions>,
        throttle: IoThrottle,
    ) -> Result<(StateMachine, StateReader), StoreError> {
        Self::open_bounded(config, functions, throttle, MEMTABLE_BYTES_MAX)
    }

    /// Like [`Self::open`], with a custom memtable size limit.
    pub(crate) fn open_bounded(
        config: StateConfig,
        functions: Arc<dyn Functions>,
        throttle: IoThrottle,
        memtable_bytes_max: usize,
    ) -> Result<(StateMachine, StateReader), StoreError> {
        let StateConfig { dir, shard, router, generation, identity, purged, memory, threads } =
            config;
        let what = "creating directory";
        std::fs::create_dir_all(&dir).context(FileSnafu { what, path: &dir })?;
        crate::files::sync_directory(&dir)?;
        let owner = Owner { identity, shard };
        let snapshots = Snapshots::open(&dir)?;
        let mut file = recover(&dir, &owner, router, purged, &snapshots, true)?;
        file.progress.begin_generation(generation);
        if is_injected(Bug::ConfiguredRouter) {
            file.progress.header.router = router;
        }
        let live = Arc::new(Mutex::new(LiveState::new(&file, snapshots.last(), &memory)));
        let state = BufferedState::new(&mut file, live.clone())?;
        let what = "starting a worker for";
        let flusher = Flusher::start(file, throttle.clone());
        let flusher = flusher.context(FileSnafu { what, path: &dir })?;
        let shared = Arc::new(Shared::new(dir, owner, snapshots, live, throttle));
        let (alive_sender, alive) = mpsc::channel(1);
        let (sender, requests) = mpsc::channel(APPLY_REQUESTS_MAX);
        let worker = ApplyWorker {
            shared: shared.clone(),
            state,
            flusher,
            verifier: Verifier::default(),
            memtable_bytes_max,
            _share: (shard != ShardId::SYSTEM).then(|| memory.add_replica()),
            flush_waiters: vec![],
            next_flush_waiters: vec![],
            vacuum_waiter: None,
            copying: None,
            functions,
            policy: Policy::new(threads),
            requests,
            alive,
        };
        let worker = Pool::Apply.spawn(worker.run());
        let worker = worker.context(FileSnafu { what, path: &shared.dir })?;
        let requests = sender.downgrade();
        let reader = StateReader { shared: shared.clone(), worker: alive_sender, requests };
        let handle = WorkerHandle::new(sender, worker, shared);
        Ok((StateMachine { handle: Arc::new(handle) }, reader))
    }

    /// Builds a snapshot before Raft starts if no existing snapshot covers the last purged entry.
    /// After a full disk or a power failure, the log may be behind the state, in which case the log
    /// is purged up to the last applied entry. Without a new snapshot, lagging replicas would then
    /// be unable to catch up.
    pub async fn cover(&mut self, purged: Option<LogId>) -> io::Result<()> {
        if self.handle.shared.snapshots.last() < purged {
            self.get_snapshot_builder().await.build_snapshot().await?;
        }
        Ok(())
    }

    /// Flushes all applied entries to the file.
    #[cfg(test)]
    pub(crate) async fn flush(&self) -> io::Result<()> {
        self.handle.request(|done| ApplyRequest::Flush { done }).await?
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.handle.request(|done| ApplyRequest::Applied { done }).await
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(first) = entries.try_next().await? {
            let mut bytes = cost(&first.0);
            let mut count = weight(&first.0);
            let mut ready = vec![first];
            while count < APPLY_REQUEST_ENTRIES_MAX
                && bytes < APPLY_REQUEST_BYTES_MAX
                && let Some(Some(next)) = entries.try_next().now_or_never().transpose()?
            {
                bytes += cost(&next.0);
                count += weight(&next.0);
                ready.push(next);
            }
            self.handle.request(|done| ApplyRequest::Apply { entries: ready, done }).await??;
            self.handle.shared.snapshot_due.applied(bytes as u64);
        }
        Ok(())
    }

    /// Returns `None` if a snapshot is not worth its cost. Raft requests a snapshot every n entries
    /// and can continue if none is built.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let shared = &self.handle.shared;
        if !force && !shared.snapshot_due.take(shared.state_bytes().pages) {
            return None;
        }
        // A snapshot that does not fit is deferred, because a failure would stop the replica.
        let claim = shared.claim_snapshot();
        let can_start = force || claim.is_some();
        let handle = Arc::downgrade(&self.handle);
        can_start.then_some(SnapshotBuilder { handle, is_awaited: force, claim })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { handle: Arc::downgrade(&self.handle), is_awaited: true, claim: None }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        file: SnapshotFile,
    ) -> io::Result<()> {
        let snapshot = Snapshot { meta: meta.clone(), snapshot: file };
        self.handle.request(|done| ApplyRequest::Install { snapshot, done }).await?
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.handle.shared.snapshots.current())
    }
}
