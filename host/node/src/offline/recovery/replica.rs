//! [`RecoveredShard`]: the state of one replica, rebuilt from its files and the rest of its log.
//!
//! Guarantees that an entry which causes a panic or a host fault leaves no trace: the state is that
//! before the entry. Out of scope: choosing among the replicas.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fmt, fs, io};

use aspen_core::entry::{Command, Entry};
use aspen_core::function::Functions;
use aspen_core::ids::{Caller, CatalogVersion, LayoutId, NodeId, ShardId, Timestamp};
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Internal, Ownership};
use aspen_store::{LogId, Replay, ShardLog, StateConfig};
use aspen_tables::descriptor::Descriptor;
use openraft::storage::RaftLogStorage;

use crate::config::directory::shard_directory;
use crate::offline::recovery::source::{RecoverySource, for_each_entry, proposals};
use crate::offline::recovery::tables::installed_tables;

/// The recovered state of one replica.
pub struct RecoveredShard {
    pub shard: ShardId,
    /// The node whose replica was used.
    pub node: NodeId,
    /// The state includes every write of its keys that committed before this time.
    pub time: Timestamp,
    /// True if no acknowledged write of its keys is lost. That takes a quorum of the shard's voters
    /// among the source directories.
    pub is_complete: bool,
    pub state: Replay,
    /// The descriptors that the replica has installed.
    pub tables: BTreeMap<String, Descriptor>,
    pub(super) log: ShardLog,
    pub(super) unapplied: Option<Unapplied>,
    /// True if the log ends in the middle of the restore that created the cluster.
    pub(super) is_restoring: bool,
    config: StateConfig,
    /// The entries that recovery has applied after the log. They are not flushed.
    own_entries: Vec<Entry>,
}

/// The end of a log, from an entry that cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unapplied {
    pub shard: ShardId,
    pub node: NodeId,
    /// The index of that entry.
    pub index: u64,
    /// The message of the panic or the host fault.
    pub reason: String,
    /// The number of commands in that entry and in those that follow it.
    pub commands: u64,
    /// The earliest and the latest timestamp of those commands.
    pub times: Option<(Timestamp, Timestamp)>,
}

impl fmt::Debug for RecoveredShard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from {} as of {}", self.shard, self.node, self.time)
    }
}

impl RecoveredShard {
    /// Copies a replica's state to `scratch` and applies the rest of its log. Unacknowledged
    /// entries are applied too, as they would be under a new leader. `first` is the cluster's first
    /// layout. `present` has the nodes whose logs of this shard are not ahead of this one.
    pub(super) async fn rebuild(
        source: &RecoverySource,
        shard: ShardId,
        first: ShardRouter,
        scratch: &Path,
        present: &BTreeSet<u64>,
        functions: &dyn Functions,
    ) -> io::Result<RecoveredShard> {
        let mut log = source.log.shard(shard);
        let dir = shard_directory(scratch, shard).with_extension(source.identity.node.to_string());
        source.copy_state(shard, &dir).map_err(io::Error::other)?;
        let config = StateConfig {
            dir,
            shard,
            router: if shard == ShardId::SYSTEM { ShardRouter::default() } else { first },
            generation: log.generation(),
            identity: source.identity.store(),
            purged: log.purged(),
            memory: Default::default(),
            threads: Default::default(),
        };
        let state = Replay::resume(config.clone()).map_err(io::Error::other)?;
        // If the log is behind the state, it has been superseded by a snapshot and there is nothing
        // to apply.
        let end = if log.last() > state.applied() { index_after(log.last()) } else { 0 };
        let committed = index_after(log.read_committed().await?);

        let mut replica = RecoveredShard::new(state, log, config);
        replica.replay(end.min(committed), functions).await?;
        let committed_clock = replica.state.header().clock;
        if replica.unapplied.is_none() {
            replica.replay(end, functions).await?;
        }

        // Without a quorum, the rest may come from a deposed leader. Its timestamps then say
        // nothing about the writes that its successor has acknowledged.
        let has_quorum = replica.state.has_quorum(present);
        let time = if has_quorum { replica.state.header().clock } else { committed_clock };
        replica.is_complete = has_quorum && replica.unapplied.is_none();
        replica.inspect(time)?;
        Ok(replica)
    }

    /// Rebuilds the replica again from its snapshot, up to the entry before the switch at `index`.
    /// Returns `None` if the snapshot is later, or if the log does not continue it.
    pub(super) async fn rewound(
        &mut self,
        index: u64,
        functions: &dyn Functions,
    ) -> io::Result<Option<RecoveredShard>> {
        let dir = self.config.dir.with_extension(format!("before-{index}"));
        fs::create_dir_all(&dir)?;
        let config = StateConfig { dir, ..self.config.clone() };
        let state = Replay::open(&self.config.dir, config.clone()).map_err(io::Error::other)?;
        if state.applied() < self.log.purged() || index_after(state.applied()) > index {
            return Ok(None);
        }

        let mut replica = RecoveredShard::new(state, self.log.clone(), config);
        replica.replay(index, functions).await?;
        // The switch was proposed only after the shard had committed all that matters before it.
        let time = replica.state.header().clock;
        replica.inspect(time)?;
        Ok(Some(replica))
    }

    fn new(state: Replay, log: ShardLog, config: StateConfig) -> RecoveredShard {
        RecoveredShard {
            shard: config.shard,
            node: config.identity.node,
            time: Timestamp::default(),
            is_complete: false,
            state,
            tables: BTreeMap::new(),
            log,
            unapplied: None,
            is_restoring: false,
            config,
            own_entries: vec![],
        }
    }

    /// Returns the layout that the replica has reached, with its shard.
    pub(super) fn ownership(&self) -> Ownership {
        Ownership { router: self.state.header().router, shard: self.shard }
    }

    /// Orders the replicas by their catalogs. Among equal ones, shard 0 ranks highest, because it
    /// has the original.
    pub fn catalog_rank(&self) -> (CatalogVersion, Reverse<ShardId>, LayoutId) {
        let header = self.state.header();
        (header.installed_catalog(self.shard), Reverse(self.shard), header.router.layout())
    }

    /// Applies a command without advancing the time. Returns false if it cannot be applied, in
    /// which case it has no effect.
    pub(super) fn apply(
        &mut self,
        functions: &dyn Functions,
        command: Command,
    ) -> io::Result<bool> {
        let header = self.state.header();
        let entry = Entry {
            stamp: header.clock,
            seed: 0,
            caller: Caller::LOCAL,
            tenant: None,
            claim: None,
            request: None,
            command,
            layout: header.router.layout(),
            quantum: None,
        };
        if self.state.apply_own(functions, &entry).is_ok() {
            self.own_entries.push(entry);
            return Ok(true);
        }

        self.state.roll_back()?;
        for entry in &self.own_entries {
            self.state.apply_own(functions, entry)?;
        }
        Ok(false)
    }

    /// Applies the entries before index `end`, or before the first one that fails, and flushes.
    async fn replay(&mut self, mut end: u64, functions: &dyn Functions) -> io::Result<()> {
        while let Some((index, reason)) = self.first_failure(end, functions).await? {
            // The state has a part of the entry, and perhaps earlier commands of its batch. None of
            // them was acknowledged unless another replica got further.
            self.state.roll_back()?;
            self.unapplied = Some(self.unapplied_from(index, reason).await?);
            end = index;
        }
        self.state.flush()
    }

    /// Applies the entries before index `end`. If one fails, returns its index and the reason.
    async fn first_failure(
        &mut self,
        end: u64,
        functions: &dyn Functions,
    ) -> io::Result<Option<(u64, String)>> {
        let RecoveredShard { state, log, .. } = self;
        let first = index_after(state.applied());
        let mut failure = None;
        let replayed = for_each_entry(log, first..end, |entry| {
            let index = entry.log_id.index;
            if let Err(error) = state.apply(functions, entry, |_, _| ()) {
                failure = Some((index, error.to_string()));
                return Err(error);
            }
            state.flush_if_full()
        })
        .await;
        // Any other error concerns the log or the scratch directory, and not an entry.
        if failure.is_none() {
            replayed?;
        }
        Ok(failure)
    }

    async fn unapplied_from(&mut self, index: u64, reason: String) -> io::Result<Unapplied> {
        let mut commands = 0;
        let mut times: Option<(Timestamp, Timestamp)> = None;
        for_each_entry(&mut self.log, index..u64::MAX, |entry| {
            for Entry { stamp, .. } in proposals(&entry) {
                let (earliest, latest) = times.unwrap_or((stamp, stamp));
                times = Some((earliest.min(stamp), latest.max(stamp)));
                commands += 1;
            }
            Ok(())
        })
        .await?;
        Ok(Unapplied { shard: self.shard, node: self.node, index, reason, commands, times })
    }

    /// Describes the replayed state, whose log lacks no write before `time`.
    fn inspect(&mut self, time: Timestamp) -> io::Result<()> {
        // The clock of a sealed shard keeps running while its targets may already accept writes.
        let header = self.state.header();
        self.time = if header.is_sealed() { time.min(header.reshard.sealed_at) } else { time };

        let shard = self.shard;
        let tables = self.state.read(|view, _| installed_tables(view, shard))?;
        self.tables = tables.map_err(io::Error::other)?;
        let is_restoring = self.state.read(|view, _| Internal::is_restoring(view))?;
        self.is_restoring = is_restoring.map_err(io::Error::other)?;
        Ok(())
    }
}

fn index_after(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index + 1)
}
