//! Selects the replicas that supply keys, although each may be at another step of a reshard.
//!
//! ```text
//! source        target                   the keys that move come from
//! not switched  not switched             the source
//! any           switched                 the target
//! switched      sealed, with a quorum    the target, which is switched here
//! switched      otherwise                the source as before its switch, or they are missing
//! ```
//!
//! Guarantees that a target supplies keys only if it has all of its copies. A reshard that has not
//! switched needs no cleanup, because its copies are ignored. Out of scope: assigning keys to the
//! selected replicas (`owners.rs`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::{Command, ReshardStep};
use aspen_core::error_text::text_of;
use aspen_core::function::Functions;
use aspen_core::ids::Revision;
use aspen_core::placement::{LayoutChange, ShardLayout};
use aspen_core::state::{Header, Ownership};
use aspen_store::is_disk_full;

use crate::offline::recovery::owners::Owners;
use crate::offline::recovery::replica::RecoveredShard;
use crate::offline::recovery::source::{for_each_entry, proposals};

/// The replicas of the data shards, divided by their use.
pub(super) struct Selection {
    /// The replicas that supply keys, latest layout first.
    pub shards: Vec<RecoveredShard>,
    pub leftovers: Vec<RecoveredShard>,
}

/// Selects among one replica of each shard. `layouts` are those that the placement map knows.
pub(super) async fn select(
    mut replicas: Vec<RecoveredShard>,
    mut layouts: Vec<ShardLayout>,
    functions: &dyn Functions,
) -> io::Result<Selection> {
    for replica in &replicas {
        let Header { router, switched: (revision, time), reshard, .. } = replica.state.header();
        // A shard that is joining has adopted the current layout without switching to it.
        let has_switched = revision != Revision::default();
        if has_switched && (router.has(replica.shard) || reshard.to == router) {
            layouts.push(ShardLayout { router, revision, time });
        }
    }
    for replica in &mut replicas {
        finish_switch(replica, &layouts, functions)?;
    }
    for position in 0..replicas.len() {
        if may_have_handed_over(&replicas[position], &replicas) {
            replicas[position].is_complete = false;
        }
    }

    let rewound = undo_switches(&mut replicas, &layouts, functions).await?;
    let (mut shards, mut leftovers): (Vec<_>, Vec<_>) =
        replicas.into_iter().partition(|replica| has_its_keys(replica, &layouts));
    shards.extend(rewound);
    shards.sort_by_key(|replica| (Reverse(replica.ownership().router.layout()), replica.shard));

    // Later layouts may cover all keys of a replica.
    let used = Owners::of(&shards).of_all_keys();
    let mut selected = vec![];
    for (position, replica) in shards.into_iter().enumerate() {
        if used.contains(&Some(position)) {
            selected.push(replica);
        } else {
            leftovers.push(replica);
        }
    }
    Ok(Selection { shards: selected, leftovers })
}

/// Switches a target to a layout that has taken effect, if it has all of its copies. Only a quorum
/// proves that: a lagging replica may be sealed, and still lack the last imports.
fn finish_switch(
    replica: &mut RecoveredShard,
    layouts: &[ShardLayout],
    functions: &dyn Functions,
) -> io::Result<()> {
    let header = replica.state.header();
    let from = header.router;
    if is_injected(Bug::RecoverHalfReshard) {
        let latest = layouts.iter().max_by_key(|layout| (layout.router.layout(), layout.revision));
        if let Some(&ShardLayout { router: to, revision, time }) = latest
            && to != from
        {
            replica.time = header.clock;
            let change = LayoutChange { from, to };
            for step in [ReshardStep::Begin { attempt: 0 }, ReshardStep::Switch { revision, time }]
            {
                replica.apply(functions, Command::Reshard(change, step.into()))?;
            }
        }
        return Ok(());
    }

    let change = LayoutChange { from, to: header.reshard.to };
    if replica.is_complete
        && header.is_sealed()
        && change.is_target(replica.shard)
        && let Some(layout) = layouts.iter().find(|layout| layout.router == change.to)
    {
        let step = ReshardStep::Switch { revision: layout.revision, time: layout.time };
        replica.is_complete = replica.apply(functions, Command::Reshard(change, step.into()))?;
    }
    Ok(())
}

/// True for a sealed source if one of its targets may have switched and accepted writes on replicas
/// that are lost.
fn may_have_handed_over(source: &RecoveredShard, replicas: &[RecoveredShard]) -> bool {
    let header = source.state.header();
    let change = LayoutChange { from: header.router, to: header.reshard.to };
    if !header.is_sealed() || !change.is_source(source.shard) {
        return false;
    }
    for shard in change.shards().filter(|shard| change.is_target(*shard)) {
        let Some(target) = replicas.iter().find(|replica| replica.shard == shard) else {
            return true;
        };
        if !target.is_complete && target.ownership().router.layout() < change.to.layout() {
            return true;
        }
    }
    false
}

/// True if a replica has all keys that it owns under its layout, as of its time.
fn has_its_keys(replica: &RecoveredShard, layouts: &[ShardLayout]) -> bool {
    let header = replica.state.header();
    if !header.router.has(replica.shard) || replica.is_restoring {
        return false;
    }

    // An empty learner may not even have reached the restore that created the cluster.
    let is_member = replica.is_complete || replica.state.has_voter(replica.node.get());
    if header.revision == Revision::default() && !is_member {
        return false;
    }

    // A shard is sealed before the next layout's time. One that is not is a new Raft group, which
    // starts with the cluster's first layout although it has never served it.
    let has_ended = layouts.iter().any(|layout| {
        layout.router.layout() > header.router.layout() && layout.time <= header.clock
    });
    header.is_sealed() || !has_ended
}

/// Returns earlier states of the sources whose keys no replica has.
async fn undo_switches(
    replicas: &mut [RecoveredShard],
    layouts: &[ShardLayout],
    functions: &dyn Functions,
) -> io::Result<Vec<RecoveredShard>> {
    let mut known = vec![];
    for replica in replicas.iter().filter(|replica| has_its_keys(replica, layouts)) {
        known.push(replica.ownership());
    }
    let mut rewound = vec![];
    if !Owners::new(known.iter().copied()).of_all_keys().contains(&None) {
        return Ok(rewound);
    }

    let mut switches = vec![];
    for (position, replica) in replicas.iter_mut().enumerate() {
        for (index, change) in switches_of(replica).await? {
            switches.push((position, index, change));
        }
    }
    switches.sort_by_key(|(_, _, change)| Reverse(change.to.layout()));
    for (position, index, change) in switches {
        let replica = &mut replicas[position];
        let before = Ownership { router: change.from, shard: replica.shard };
        if !Owners::new(known.iter().copied()).of_keys_in(before).contains(&None) {
            continue;
        }
        let earlier = match replica.rewound(index, functions).await {
            Ok(earlier) => earlier,
            Err(error) if is_disk_full(&text_of(&error)) => return Err(error),
            // If the snapshot is unusable, the report names the keys as missing.
            Err(_) => None,
        };
        if let Some(earlier) = earlier
            && earlier.ownership() == before
            && earlier.unapplied.is_none()
        {
            known.push(before);
            rewound.push(earlier);
        }
    }
    Ok(rewound)
}

/// Returns the applied switches in a replica's log that took keys from it, each with its index.
async fn switches_of(replica: &mut RecoveredShard) -> io::Result<Vec<(u64, LayoutChange)>> {
    let mut switches = BTreeMap::new();
    let end = replica.state.applied().map_or(0, |applied| applied.index + 1);
    let shard = replica.shard;
    for_each_entry(&mut replica.log, 0..end, |entry| {
        for proposal in proposals(&entry) {
            if let Command::Reshard(change, step) = proposal.command
                && matches!(*step, ReshardStep::Switch { .. })
                && change.is_source(shard)
            {
                // A step may be repeated.
                switches.entry(change.to.layout()).or_insert((entry.log_id.index, change));
            }
        }
        Ok(())
    })
    .await?;
    Ok(switches.into_values().collect())
}
