//! Quorum-loss recovery: rebuilds a cluster's state from the data directories of stopped nodes.
//!
//! ```text
//! n1   s0 up to 90   s1 up to 41              s0 from n1, complete: two of three voters are here
//! n2   s0 up to 88                s2 up to 7  s1 from n1, and s2 from n2: later writes may be lost
//! ```
//!
//! Each shard is rebuilt from its most advanced log, by Raft's election rule (Ongaro, 2014, section
//! 3.6.1). Then the cross-shard transactions that hold locks are committed or rolled back.
//!
//! Guarantees that the directories are only read, and that no node starts: nothing is proposed, no
//! timer runs, and no time passes. The change log is not needed. Out of scope: the new cluster,
//! which is restored from a backup of this state.

mod source;
mod transactions;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use aspen_core::access::{ACCESS_KEY, Policy};
use aspen_core::codec::decode;
use aspen_core::entry::{Command, ReshardStep};
use aspen_core::function::Functions;
use aspen_core::ids::{LayoutId, NodeId, ShardId, Timestamp};
use aspen_core::key::Key;
use aspen_core::placement::{LayoutChange, PLACEMENT_KEY, Placement, ShardLayout, ShardRouter};
use aspen_core::state::Header;
use aspen_store::{Replay, ShardLog, StateConfig};
use serde::de::DeserializeOwned;
use snafu::{ResultExt, ensure};

use crate::access::budgets::BUDGETS_KEY;
use crate::config::directory::shard_directory;
use crate::error::{NodeError, RaftSnafu, SourcesSnafu};
use source::for_each_entry;

pub use source::{LogEnd, RecoverySource};
pub use transactions::{InDoubtKind, InDoubtTransaction};

/// The recovered state of a cluster.
#[derive(Debug)]
pub struct Recovered {
    pub cluster: u128,
    pub router: ShardRouter,
    /// The shards that had a readable replica, in order.
    pub shards: Vec<RecoveredShard>,
    /// The access policy; `None` if no replica of the system group could be read.
    pub policy: Option<Policy>,
    /// The time after which policy changes may be lost, if only a minority of the system group
    /// survived.
    pub policy_as_of: Option<Timestamp>,
    /// The cross-shard transactions whose outcome may differ from what was reported to their
    /// clients.
    pub doubts: Vec<InDoubtTransaction>,
    /// The replicas that could not be read, each with the reason.
    pub unreadable: Vec<(NodeId, ShardId, String)>,
}

/// The recovered state of one shard.
pub struct RecoveredShard {
    pub shard: ShardId,
    /// The node whose replica was used.
    pub node: NodeId,
    /// The state's entry time. The state includes every write acknowledged before this time.
    pub time: Timestamp,
    /// True if the source directories include a quorum of the shard's voters, in which case no
    /// acknowledged write is lost.
    pub is_complete: bool,
    pub state: Replay,
    log: ShardLog,
}

impl std::fmt::Debug for RecoveredShard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} from {} as of {}", self.shard, self.node, self.time)
    }
}

impl Recovered {
    /// Returns the shards for which no source has a readable replica.
    pub fn missing(&self) -> Vec<ShardId> {
        self.router.all().filter(|id| self.shards.iter().all(|it| it.shard != *id)).collect()
    }
}

/// Rebuilds every shard in the empty directory `scratch`, which needs space for one replica of each
/// shard. Calls `progress` after each shard. Functions in the logs run on the calling thread, which
/// needs a stack of [`aspen_store::APPLY_STACK_BYTES`].
///
/// # Errors
/// Returns [`NodeError::Sources`] unless the sources are distinct nodes of the same cluster.
pub async fn recover(
    sources: &[RecoverySource],
    scratch: &Path,
    functions: &dyn Functions,
    progress: impl Fn(ShardId),
) -> Result<Recovered, NodeError> {
    let (cluster, router) = RecoverySource::cluster_of(sources)?;
    let mut shards = vec![];
    let mut unreadable = vec![];
    let groups = sources.iter().map(RecoverySource::groups).max().unwrap_or_default();
    for shard in (0..groups).map(ShardId::new).chain([ShardId::SYSTEM]) {
        let mut replicas: Vec<_> = sources.iter().map(|it| (it, it.log.shard(shard))).collect();
        // The log of a group that was replaced may be longer than that of its successor.
        let generation = replicas.iter().map(|(_, log)| log.generation()).max();
        replicas.retain(|(_, log)| log.last().is_some() && Some(log.generation()) == generation);
        replicas.sort_by_key(|(_, log)| std::cmp::Reverse(log.last()));
        // If `acknowledged` is set, the replica is missing entries that it acknowledged.
        let whole = replicas.iter().filter(|(_, log)| log.acknowledged().is_none());
        let mut present: BTreeSet<u64> = whole.map(|(it, _)| it.identity.node.get()).collect();
        for (source, log) in replicas {
            let node = source.identity.node;
            let dir = shard_directory(scratch, shard);
            let dir = dir.with_extension(node.to_string());
            match rebuild(source, shard, router, &dir, functions).await {
                Ok(state) => {
                    let time = state.header().clock;
                    let is_complete = state.has_quorum(&present);
                    shards.push(RecoveredShard { shard, node, time, is_complete, state, log });
                    break;
                }
                Err(error) => {
                    present.remove(&node.get());
                    unreadable.push((node, shard, aspen_core::error_text::text_of(&error)));
                }
            }
        }
        progress(shard);
    }
    let mut system = shards.pop_if(|last| last.shard == ShardId::SYSTEM);
    let map = system.as_mut().map(|system| value::<Placement>(&mut system.state, PLACEMENT_KEY));
    let map =
        map.transpose().boxed().context(RaftSnafu { what: "cannot read the placement map" })?;
    let policy_as_of = system.as_ref().filter(|it| !it.is_complete).map(|it| it.time);
    let policy = system.map(|mut system| policy(&mut system.state)).transpose();
    let policy = policy.boxed().context(RaftSnafu { what: "cannot read the access policy" })?;
    let doubts = transactions::resolve(&mut shards, functions).await;
    let doubts = doubts.boxed().context(RaftSnafu { what: "cannot resolve transactions" })?;
    let layout = switch_all(&mut shards, map.unwrap_or_default(), functions);
    let layout = layout.boxed().context(RaftSnafu { what: "cannot complete the reshard" })?;
    let router = layout.map_or(router, |it| it.router);
    shards.retain(|it| router.has(it.shard));
    ensure!(!shards.is_empty(), SourcesSnafu { reason: no_replica(&unreadable) });
    Ok(Recovered { cluster, router, shards, policy, policy_as_of, doubts, unreadable })
}

/// Returns the latest layout that the map or any shard has reached, and switches the other shards
/// to it. A reshard that has not got that far needs no cleanup, because its copies are hidden.
fn switch_all(
    shards: &mut [RecoveredShard],
    map: Placement,
    functions: &dyn Functions,
) -> io::Result<Option<ShardLayout>> {
    // A group that has replaced another has no real layout until it joins a reshard.
    let reached = shards.iter().filter(|it| {
        it.log.generation() == LayoutId::FIRST || it.state.header().router.has(it.shard)
    });
    let reached = reached.map(|it| it.state.header());
    let reached = reached.map(|Header { router, switched: (revision, time), .. }| ShardLayout {
        router,
        revision,
        time,
    });
    let latest = reached.chain(map.layouts).max_by_key(|it| (it.router.layout(), it.revision));
    let Some(ShardLayout { router: to, revision, time }) = latest else { return Ok(None) };
    for RecoveredShard { state, shard, .. } in shards {
        let from = state.header().router;
        // A shard that has lost the start of the job would still show the keys that have moved.
        let steps = [ReshardStep::Begin { attempt: 0 }, ReshardStep::Switch { revision, time }];
        for step in steps.into_iter().filter(|_| from != to && to.has(*shard)) {
            let command = Command::Reshard(LayoutChange { from, to }, step.into());
            state.apply_own(functions, &transactions::entry(state.header(), command))?;
        }
    }
    Ok(latest)
}

fn no_replica(unreadable: &[(NodeId, ShardId, String)]) -> String {
    let reason = |(node, shard, reason): &(_, _, _)| format!(" ({shard} on {node}: {reason})");
    format!(
        "they contain no readable replica{}",
        unreadable.first().map(reason).unwrap_or_default()
    )
}

/// Copies a replica's state to `dir` and applies the rest of its log. Unacknowledged entries are
/// applied too, as they would be under a new leader.
async fn rebuild(
    source: &RecoverySource,
    shard: ShardId,
    router: ShardRouter,
    dir: &Path,
    functions: &dyn Functions,
) -> io::Result<Replay> {
    let mut log = source.log.shard(shard);
    source.copy_state(shard, dir).map_err(io::Error::other)?;
    let config = StateConfig {
        dir: dir.into(),
        shard,
        router: match shard {
            ShardId::SYSTEM => ShardRouter::default(),
            _ => router,
        },
        generation: log.generation(),
        identity: source.identity.store(),
        purged: log.purged(),
        memory: Default::default(),
    };
    let mut state = Replay::resume(config).map_err(io::Error::other)?;
    // If the log is behind the state, it has been superseded by a snapshot and there is nothing to
    // apply.
    if log.last() > state.applied() {
        let first = state.applied().map_or(0, |applied| applied.index + 1);
        for_each_entry(&mut log, first, |entry| state.apply(functions, entry, |_, _| ())).await?;
    }
    state.flush()?;
    Ok(state)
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
