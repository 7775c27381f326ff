//! Quorum-loss recovery: rebuilds a cluster's state from the data directories of stopped nodes.
//!
//! ```text
//! n1   s0 up to 90   s1 up to 41              s0 from n1, complete: two of three voters are here
//! n2   s0 up to 88                s2 up to 7  s1 from n1, and s2 from n2: later writes may be lost
//! ```
//!
//! Each shard is rebuilt from its most advanced log (`replica.rs`), and the cross-shard
//! transactions that hold locks are committed or rolled back (`transactions.rs`). The replicas may
//! have stopped at any step of a reshard or a schema change, so each key is then taken from the
//! replica that owned it last (`owners.rs`, `reshards.rs`), and each row is brought to the latest
//! schema (`tables.rs`). `records.rs` merges the result, and `report.rs` states what it lacks.
//!
//! Guarantees that the directories are only read, and that no node starts: nothing is proposed, no
//! timer runs, and no time passes. The change log is not needed. Out of scope: the new cluster,
//! which is restored from a backup of this state.

mod source;
mod tables;
mod replica;
mod transactions;
mod owners;
mod reshards;
mod leases;
mod records;
mod report;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use aspen_core::access::{ACCESS_KEY, Policy};
use aspen_core::codec::decode;
use aspen_core::error_text::text_of;
use aspen_core::function::Functions;
use aspen_core::ids::{LeaseId, NodeId, Revision, ShardId, Timestamp};
use aspen_core::key::Key;
use aspen_core::placement::{PLACEMENT_KEY, Placement, ReshardPhase, ShardLayout, ShardRouter};
use aspen_store::{Replay, is_disk_full};
use aspen_tables::descriptor::Descriptor;
use serde::de::DeserializeOwned;
use snafu::{ResultExt, ensure};

use crate::access::budgets::BUDGETS_KEY;
use crate::error::{NodeError, RaftSnafu, SourcesSnafu};
use owners::{Coverage, Owners};

pub use records::RecoveredRecords;
pub use replica::{RecoveredShard, Unapplied};
pub use source::{LogEnd, RecoverySource};
pub use transactions::{InDoubtKind, InDoubtTransaction};

/// The recovered state of a cluster. [`Self::records`] reads it, and [`Self::differences`]
/// describes what it may lack.
#[derive(Debug)]
pub struct Recovered {
    pub cluster: u128,
    /// The latest layout that a surviving replica has served.
    pub router: ShardRouter,
    /// The replicas that supply keys, latest layout first. A shard can occur under several layouts.
    pub shards: Vec<RecoveredShard>,
    /// The latest descriptor of each table, including the dropped ones.
    pub tables: BTreeMap<String, Descriptor>,
    /// The highest revision and the highest lease number of any replica.
    pub last_revision: Revision,
    pub last_lease: LeaseId,
    /// The access policy; `None` if no replica of the system group could be read.
    pub policy: Option<Policy>,
    /// The time after which policy changes may be lost, if only a minority of the system group
    /// survived.
    pub policy_as_of: Option<Timestamp>,
    /// The cross-shard transactions whose outcome may differ from what was reported to their
    /// clients.
    pub doubts: Vec<InDoubtTransaction>,
    /// The logs that have an entry which cannot be applied.
    pub unapplied: Vec<Unapplied>,
    /// The replicas that could not be read, each with the reason.
    pub unreadable: Vec<(NodeId, ShardId, String)>,
    /// Identifies the members of `shards` by position.
    owners: Owners,
    /// What is recovered of each shard of `router`.
    coverage: Vec<Coverage>,
    /// The other replicas, if keys are missing. They may have some of those keys.
    leftovers: Vec<RecoveredShard>,
    /// The number of rows of each table and shard that exist only in an outdated schema.
    lost_rows: BTreeMap<(String, ShardId), u64>,
}

/// Rebuilds every shard in the empty directory `scratch`, which needs space for one replica of each
/// shard, and for a second one of each shard whose reshard is undone. Calls `progress` after each
/// shard. Functions in the logs run on the calling thread, which needs a stack of
/// [`aspen_store::APPLY_STACK_BYTES`].
///
/// # Errors
/// Returns [`NodeError::Sources`] unless the sources are distinct nodes of the same cluster.
/// Also fails if the disk of `scratch` is full.
pub async fn recover(
    sources: &[RecoverySource],
    scratch: &Path,
    functions: &dyn Functions,
    progress: impl Fn(ShardId),
) -> Result<Recovered, NodeError> {
    let (cluster, first) = RecoverySource::cluster_of(sources)?;
    let mut replicas = vec![];
    let mut unreadable = vec![];
    let groups = sources.iter().map(RecoverySource::groups).max().unwrap_or_default();
    for shard in (0..groups).map(ShardId::new).chain([ShardId::SYSTEM]) {
        let rebuilt = rebuild_best(sources, shard, first, scratch, functions, &mut unreadable);
        let rebuilt = rebuilt.await.boxed();
        replicas.extend(rebuilt.context(RaftSnafu { what: "the backup's disk is full" })?);
        progress(shard);
    }
    let unapplied = replicas.iter().filter_map(|replica| replica.unapplied.clone()).collect();
    let mut system = replicas.pop_if(|last| last.shard == ShardId::SYSTEM);
    ensure!(!replicas.is_empty(), SourcesSnafu { reason: no_replica(&unreadable) });

    let layouts = system.as_mut().map(committed_layouts).transpose();
    let layouts = layouts.boxed().context(RaftSnafu { what: "cannot read the placement map" })?;
    let policy_as_of = system.as_ref().filter(|it| !it.is_complete).map(|it| it.time);
    let policy = system.map(|mut system| policy(&mut system.state)).transpose();
    let policy = policy.boxed().context(RaftSnafu { what: "cannot read the access policy" })?;
    let doubts = transactions::resolve(&mut replicas, functions).await;
    let mut doubts = doubts.boxed().context(RaftSnafu { what: "cannot resolve transactions" })?;

    let headers: Vec<_> = replicas.iter().map(|replica| replica.state.header()).collect();
    let selected = reshards::select(replicas, layouts.unwrap_or_default(), functions).await;
    let selected = selected.boxed().context(RaftSnafu { what: "cannot resolve a reshard" })?;
    let reshards::Selection { shards, mut leftovers } = selected;
    let owners = Owners::of(&shards);
    let router = owners.latest().unwrap_or(first);
    let coverage: Vec<_> = router.all().map(|it| owners.coverage(&shards, router, it)).collect();
    if !coverage.contains(&Coverage::Missing) {
        leftovers.clear();
        // A switch waits for the prepared transactions, so the earlier ones have moved with their
        // keys, whatever became of the shards that they name.
        let switched = shards.iter().map(|replica| replica.state.header().switched.1).min();
        doubts.retain(|doubt| Some(doubt.txn.started) >= switched);
    }

    let mut recovered = Recovered {
        cluster,
        router,
        tables: BTreeMap::new(),
        shards,
        last_revision: headers.iter().map(|header| header.revision).max().unwrap_or_default(),
        last_lease: headers.iter().map(|header| header.last_lease).max().unwrap_or_default(),
        policy,
        policy_as_of,
        doubts,
        unapplied,
        unreadable,
        owners,
        coverage,
        leftovers,
        lost_rows: BTreeMap::new(),
    };
    recovered.tables = latest_tables(recovered.catalog_sources());
    let lost_rows = records::count_lost_rows(&mut recovered);
    recovered.lost_rows = lost_rows.boxed().context(RaftSnafu { what: "cannot read a table" })?;
    Ok(recovered)
}

impl Recovered {
    /// Returns the shards that may lack keys of any age.
    pub fn missing(&self) -> Vec<ShardId> {
        self.router.all().filter(|shard| self.coverage_of(*shard) == Coverage::Missing).collect()
    }

    /// True if the cluster could have been in this state. Otherwise, its shards are recovered to
    /// different points in time, and cannot continue a job that is copying rows.
    pub fn is_consistent(&self) -> bool {
        !self.coverage.contains(&Coverage::Missing)
            && (self.shards.len() == 1 || self.shards.iter().all(|replica| replica.is_complete))
    }

    /// Returns the latest entry time of the recovered shards.
    pub fn time(&self) -> Timestamp {
        let replicas = if self.shards.is_empty() { &self.leftovers } else { &self.shards };
        replicas.iter().map(|replica| replica.state.header().clock).max().unwrap_or_default()
    }

    /// Returns the replicas from which the catalog is recovered. If only the copies of a reshard
    /// survive, their shards have the tables that make those copies readable.
    pub fn catalog_sources(&mut self) -> Vec<&mut RecoveredShard> {
        if self.shards.is_empty() {
            return self.leftovers.iter_mut().filter(|replica| !replica.is_restoring).collect();
        }
        self.shards.iter_mut().collect()
    }

    fn coverage_of(&self, shard: ShardId) -> Coverage {
        self.coverage[usize::from(shard.get())]
    }
}

/// Rebuilds a shard from its most advanced log, by Raft's election rule (Ongaro, 2014, section
/// 3.6.1). Tries the other replicas for as long as they could get further. Fails only if the disk
/// of `scratch` is full, which says nothing about a replica.
async fn rebuild_best(
    sources: &[RecoverySource],
    shard: ShardId,
    first: ShardRouter,
    scratch: &Path,
    functions: &dyn Functions,
    unreadable: &mut Vec<(NodeId, ShardId, String)>,
) -> io::Result<Option<RecoveredShard>> {
    let mut logs: Vec<_> = sources.iter().map(|it| (it, it.log.shard(shard))).collect();
    // The log of a group that was replaced may be longer than that of its successor.
    let generation = logs.iter().map(|(_, log)| log.generation()).max();
    logs.retain(|(_, log)| log.last().is_some() && Some(log.generation()) == generation);
    logs.sort_by_key(|(_, log)| std::cmp::Reverse(log.last()));
    // If `acknowledged` is set, the replica is missing entries that it acknowledged.
    let whole = logs.iter().filter(|(_, log)| log.acknowledged().is_none());
    let mut present: BTreeSet<u64> = whole.map(|(it, _)| it.identity.node.get()).collect();

    let mut best: Option<RecoveredShard> = None;
    for (source, log) in logs {
        let reached = best.as_ref().map(|best| best.state.applied());
        if reached >= Some(log.last()) {
            break;
        }
        let node = source.identity.node;
        let rebuilt = RecoveredShard::rebuild(source, shard, first, scratch, &present, functions);
        match rebuilt.await {
            Ok(rebuilt) if Some(rebuilt.state.applied()) > reached => best = Some(rebuilt),
            Ok(_) => {}
            Err(error) if is_disk_full(&text_of(&error)) => return Err(error),
            Err(error) => unreadable.push((node, shard, text_of(&error))),
        }
        // If another replica is tried, the end of this log is not recovered.
        present.remove(&node.get());
    }
    Ok(best)
}

/// Returns the layouts of the placement map that have certainly taken effect.
fn committed_layouts(system: &mut RecoveredShard) -> io::Result<Vec<ShardLayout>> {
    let Placement { mut layouts, reshard, .. } = value(&mut system.state, PLACEMENT_KEY)?;
    // A lost leader may have overwritten this decision, and resumed the old layout.
    if !system.is_complete && reshard.is_some_and(|job| job.phase == ReshardPhase::Switched) {
        layouts.pop();
    }
    Ok(layouts)
}

/// Returns each table's descriptor from the latest catalog that has a valid one.
fn latest_tables(mut replicas: Vec<&mut RecoveredShard>) -> BTreeMap<String, Descriptor> {
    replicas.sort_by_key(|replica| replica.catalog_rank());
    let mut tables = BTreeMap::new();
    for replica in replicas {
        tables.extend(replica.tables.clone());
    }
    tables
}

fn no_replica(unreadable: &[(NodeId, ShardId, String)]) -> String {
    let reason = |(node, shard, reason): &(_, _, _)| format!(" ({shard} on {node}: {reason})");
    format!(
        "they contain no readable replica{}",
        unreadable.first().map(reason).unwrap_or_default()
    )
}

fn policy(system: &mut Replay) -> io::Result<Policy> {
    Ok(Policy::new(value(system, ACCESS_KEY)?, value(system, BUDGETS_KEY)?))
}

fn value<T: Default + DeserializeOwned>(system: &mut Replay, name: &str) -> io::Result<T> {
    let key = Key::try_from(name).map_err(io::Error::other)?;
    match system.read(|view, _| view.get(&key))?.map_err(io::Error::other)? {
        Some(record) => decode(record.value.as_bytes()).map_err(io::Error::other),
        None => Ok(T::default()),
    }
}
