//! Starts a replica from a shard's directory and its part of the log.
//!
//! Guarantees that a replica starts from a mutually consistent state, snapshot and log. Out of
//! scope: recovering lost state (`placement/recover.rs`).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::{LayoutId, ShardId};
use aspen_core::placement::ShardRouter;
use aspen_functions::WasmFunctions;
use aspen_store::{
    ApplyObserver, ApplyThreads, Log, MemoryBudget, Runtime, StateConfig, StateMachine, StateReader,
};
use openraft::Config;
use openraft::async_runtime::AsyncRuntime;
use snafu::ResultExt;
use tokio::sync::Semaphore;

use crate::config::directory::{Identity, shard_directory};
use crate::error::{NodeError, RaftSnafu};
use crate::peer::{MemberTransport, NetworkTiming, RaftNetwork, ShardNetwork};
use crate::replica::{NodeClock, Replica, ShardClock};
use crate::replication::events::log_events;

/// The interval at which a starting replica logs how much of its log it has replayed.
const REPLAY_REPORT_INTERVAL: Duration = Duration::from_secs(2);

// Functions run on the apply threads.
const _: () = assert!(aspen_store::APPLY_STACK_BYTES >= aspen_functions::STACK_BYTES);

/// Opens and deletes replicas, and holds the resources they share.
pub struct ReplicaOpener {
    pub identity: Identity,
    /// The cluster's first layout.
    pub router: ShardRouter,
    /// The directory that holds each shard's state.
    pub states: PathBuf,
    pub log: Log,
    pub memory: MemoryBudget,
    pub threads: ApplyThreads,
    pub lease_reads: bool,
    /// The total log size limit for all shards, in addition to the allowance for state size.
    pub log_bytes_max: u64,
    pub raft: Arc<Config>,
    pub timing: Arc<NetworkTiming>,
    /// A transport that resolves each member's current address from its key.
    pub transport: Arc<MemberTransport>,
    pub functions: Arc<WasmFunctions>,
    pub on_applied: ApplyObserver,
    pub clock: Arc<NodeClock>,
    /// Limits the number of replicas being opened concurrently to
    /// `CONCURRENT_OPENS_MAX`.
    pub open_permits: Arc<Semaphore>,
}

impl ReplicaOpener {
    /// Returns the directory of a shard.
    pub fn dir(&self, shard: ShardId) -> PathBuf {
        shard_directory(&self.states, shard)
    }

    /// Returns the generation of the Raft group to which this node's files of a shard belong.
    pub fn stored_generation(&self, shard: ShardId) -> LayoutId {
        self.log.shard(shard).generation()
    }

    /// Returns the connections to a shard's other replicas.
    pub fn net(&self, shard: ShardId) -> ShardNetwork {
        self.net_of(shard, self.stored_generation(shard))
    }

    /// Like [`Self::net`], for a given generation of the shard's Raft group.
    pub fn net_of(&self, shard: ShardId, generation: LayoutId) -> ShardNetwork {
        let transport = self.transport.clone();
        let cluster = self.identity.cluster;
        ShardNetwork { transport, cluster, shard, generation, timing: self.timing.clone() }
    }

    /// Deletes the log and state of a stopped replica, but keeps its Raft vote.
    pub async fn delete(&self, shard: ShardId) -> Result<(), NodeError> {
        let cleared = self.log.shard(shard).clear().await;
        cleared.boxed().context(RaftSnafu { what: "cannot delete the replica's log" })?;
        let dir = self.dir(shard);
        let deleted = Runtime::spawn_blocking(move || aspen_store::remove_directory(&dir)).await;
        deleted.boxed().context(RaftSnafu { what: "panic while deleting the state" })??;
        Ok(())
    }

    /// Deletes the vote of a deleted replica, and prepares for a later generation of its group.
    pub async fn reset(&self, shard: ShardId, generation: LayoutId) -> Result<(), NodeError> {
        let reset = self.log.shard(shard).reset(generation).await;
        reset.boxed().context(RaftSnafu { what: "cannot reset the replica's log" })
    }

    /// Discards the corrupt part of a closed replica's change log.
    pub async fn discard_corrupt_changes(&self, shard: ShardId) -> Result<(), NodeError> {
        let dir = self.dir(shard);
        let permit = self.open_permits.clone().acquire_owned().await;
        let done = Runtime::spawn_blocking(move || {
            let _permit = permit;
            aspen_store::discard_corrupt_changes(&dir)
        })
        .await;
        done.boxed().context(RaftSnafu { what: "panic while repairing the change log" })??;
        Ok(())
    }

    /// Opens the state of a shard and joins the Raft group.
    pub async fn open(&self, shard: ShardId) -> Result<Replica, NodeError> {
        let mut reader = None;
        let opened = self.open_once(shard, &mut reader).await;
        // Replaying the log may be the first thing that reads a corrupt page.
        let Some(reader) = reader.filter(|it| opened.is_err() && it.is_corrupt()) else {
            return opened;
        };
        reader.closed().await;
        self.open_once(shard, &mut None).await
    }

    async fn open_once(
        &self,
        shard: ShardId,
        state_reader: &mut Option<StateReader>,
    ) -> Result<Replica, NodeError> {
        let mut log = self.log.shard(shard);
        log.limit_cache(self.memory.clone());
        let state = StateConfig {
            dir: self.dir(shard),
            shard,
            // The system group has its own keyspace.
            router: match shard {
                ShardId::SYSTEM => ShardRouter::default(),
                _ => self.router,
            },
            generation: log.generation(),
            identity: self.identity.store(),
            purged: log.purged(),
            memory: self.memory.clone(),
            threads: self.threads.clone(),
        };
        let functions = self.functions.clone();
        let throttle = self.log.throttle();
        let permit = self.open_permits.clone().acquire_owned().await;
        // Opening the state may copy a whole snapshot, and continues if this future is dropped.
        let opened = Runtime::spawn_blocking(move || {
            (StateMachine::open(state, functions, throttle), permit)
        })
        .await;
        let opened = opened.map(|(opened, _permit)| opened);
        let (mut machine, reader) =
            opened.boxed().context(RaftSnafu { what: "panic while opening the state" })??;
        *state_reader = Some(reader.clone());
        if shard != ShardId::SYSTEM {
            reader.observe(self.on_applied.clone());
        }
        let applied = reader.status().applied;
        let what = "cannot remove Raft log entries that conflict with the shard's stored data";
        let deleted = log.fit(applied).await.boxed().context(RaftSnafu { what })?;
        let covered = machine.cover(deleted).await;
        covered.boxed().context(RaftSnafu { what: "cannot build a snapshot" })?;
        let snapshot = reader.status().snapshot;
        assert!(
            deleted <= snapshot && snapshot <= applied,
            "{shard}: expected purged {deleted:?} <= snapshot {snapshot:?} <= applied {applied:?}"
        );
        reader.await_confirmations();
        let id = self.identity.node.get();
        let net = self.net(shard);
        let (network, metrics) = RaftNetwork::new(net.clone(), log.clone(), reader.clone());
        let log_floor = network.log_floor.clone();
        let made = openraft::Raft::new(id, self.raft.clone(), network, log, machine);
        let last = self.log.shard(shard).last().map_or(0, |it| it.index);
        let made = with_progress(&reader, last, self.timing.scale().scope(made));
        let raft = made.await.boxed().context(RaftSnafu { what: "cannot start Raft" })?;
        log_events(shard, &raft);
        metrics.get_or_init(|| raft.metrics());
        raft.runtime_config().elect(self.log.shard(shard).acknowledged().is_none());
        let log = self.log.shard(shard);
        let clock = ShardClock::new(self.clock.clone());
        let mut replica = Replica::new(shard, raft, reader, log, log_floor, net, clock);
        // Placement and access control must not depend on clocks.
        replica.lease_reads = self.lease_reads && shard != ShardId::SYSTEM;
        Ok(replica)
    }
}

/// Logs how far `replay` has come toward entry `last`, until it completes.
async fn with_progress<T>(reader: &StateReader, last: u64, replay: impl Future<Output = T>) -> T {
    let first = reader.applied();
    let mut replay = Box::pin(replay);
    loop {
        if let Ok(done) = tokio::time::timeout(REPLAY_REPORT_INTERVAL, &mut replay).await {
            return done;
        }
        let [done, all] = [reader.applied(), last].map(|index| index.saturating_sub(first));
        tracing::info!("{} is replaying its log: {done} of {all} entries", reader.shard());
    }
}
