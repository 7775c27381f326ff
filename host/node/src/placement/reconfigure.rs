//! Moves a group's membership toward its target in the placement map. Runs on the leader.
//!
//! Guarantees that no step uses a stale map, that a member is added only after confirming that it
//! hosts a replica, that new voters are nearly caught up before they vote, and that a departing
//! leader transfers leadership first. Each call completes as many steps as it can and reports what
//! blocked it; `reconcile.rs` retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::Placement;
use openraft::ChangeMembers;

use crate::limits::HANDOVER_WAIT;
use crate::peer::PlacementMap;
use crate::placement::catch_up::await_learner;
use crate::placement::map::{reload_map, update};
use crate::placement::target::{TargetMembers, has_unresponsive_voter};
use crate::replica::Replica;
use crate::replication::LocalNode;
use crate::replication::system::caught_up;

/// Advances toward the target membership. Returns the reason if it cannot finish.
pub async fn reconfigure(
    node: &Arc<LocalNode>,
    map: &PlacementMap,
    replica: &Replica,
) -> Result<(), String> {
    let wanted = TargetMembers::of(map, replica);
    // The local map may be older than the membership: a crash can roll the map back to an earlier
    // entry, and the node may be partitioned.
    caught_up(node).await.map_err(|error| error.to_string())?;
    reload_map(node).await;
    let is_replaced = node.generation(replica.id) != replica.generation();
    if is_replaced || TargetMembers::of(&node.map(), replica) != wanted {
        return Err("stale placement map".into());
    }
    let me = node.id();
    let members = replica.members();
    add_learners(node, map, replica, &wanted, &members).await?;
    let votes = |id: &NodeId| members.get(id).is_some_and(|(_, votes)| *votes);
    // A lost member of an idle group still seems caught up. A change that counted on it would never
    // commit, and the group would lose its quorum.
    let in_contact = replica.responsive_members();
    let is_near = |id: &NodeId| *id == me || (in_contact.contains(id) && replica.is_caught_up(*id));
    let new: BTreeSet<NodeId> = wanted.voters.iter().copied().filter(|id| !votes(id)).collect();
    if let Some(id) = new.iter().find(|id| !is_near(id)) {
        if replica.id != ShardId::SYSTEM {
            await_learner(replica, *id, || TargetMembers::of(&node.map(), replica) == wanted).await;
        }
        return Err(format!("{id} is catching up"));
    }
    let near = wanted.voters.iter().filter(|id| is_near(id)).count();
    if 2 * near <= wanted.voters.len() {
        return Err(format!("only {near} of {} replicas are up to date", wanted.voters.len()));
    }
    let staying = wanted.voters.iter().copied().filter(votes);
    let grows = !new.is_empty() && wanted.voters.len() > replica.voter_count();
    if grows && has_unresponsive_voter(replica, staying) {
        return Err("cannot add a voter while another is unresponsive".into());
    }
    if !wanted.voters.contains(&me) {
        return step_down(replica, &wanted, new, is_near).await;
    }
    if !wanted.is_reached(replica) {
        replace_members(map, replica, &wanted).await?;
    }
    let note = |placement: &mut Placement| {
        Ok(match replica.id {
            ShardId::SYSTEM => placement.remove_drained(),
            id if placement.generation(id) != replica.generation() => false,
            id => placement.arrived(id, &wanted.voters),
        })
    };
    update(node, note).await.map(|_| ()).map_err(|error| error.to_string())
}

/// Adds missing target members as learners.
async fn add_learners(
    node: &LocalNode,
    map: &PlacementMap,
    replica: &Replica,
    wanted: &TargetMembers,
    members: &BTreeMap<NodeId, (String, bool)>,
) -> Result<(), String> {
    for id in wanted.voters.iter().chain(&wanted.learners) {
        if members.contains_key(id) {
            continue;
        }
        let address = map.placement.address(*id).ok_or("node is not in the placement map")?;
        let is_system = replica.id == ShardId::SYSTEM;
        if !is_system && !replica.net.peer(address).host(map.epoch).await {
            return Err(format!("{id} has not opened its replica yet"));
        }
        if !is_system && !node.space.status().is_alarmed {
            replica.refresh_snapshot().await;
        }
        let learner = openraft::BasicNode::new(address);
        let added = replica.raft.add_learner(id.get(), learner, false).await;
        added.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Transfers leadership to a remaining voter, which can complete the change in one step. If no such
/// voter can take over, adds the `new` voters first.
async fn step_down(
    replica: &Replica,
    wanted: &TargetMembers,
    new: BTreeSet<NodeId>,
    is_near: impl Fn(&NodeId) -> bool,
) -> Result<(), String> {
    let mut able = wanted.voters.iter().filter(|id| is_near(id));
    let mut to = able.clone().find(|id| !new.contains(id));
    if to.is_none() && !new.is_empty() {
        let new = ChangeMembers::AddVoterIds(new.iter().map(|id| id.get()).collect());
        replica.raft.change_membership(new, true).await.map_err(|error| error.to_string())?;
        to = able.next();
    }
    let to = to.ok_or("no voter can take over leadership")?;
    if !replica.can_take_over(*to).await {
        return Err(format!("{to} is catching up"));
    }
    if replica.transfer_leadership(*to, HANDOVER_WAIT).await {
        Ok(())
    } else {
        Err(format!("{to} did not take over leadership"))
    }
}

/// Switches to the target voters, then removes members that are not in the target.
async fn replace_members(
    map: &PlacementMap,
    replica: &Replica,
    wanted: &TargetMembers,
) -> Result<(), String> {
    let voters: BTreeSet<u64> = wanted.voters.iter().map(|id| id.get()).collect();
    let changed = replica.raft.change_membership(voters, true).await;
    changed.map_err(|error| error.to_string())?;
    let members = replica.members();
    let extra = members.keys().filter(|id| !wanted.contains(**id)).map(|id| id.get());
    let extra: BTreeSet<u64> = extra.collect();
    if !extra.is_empty() {
        if replica.id == ShardId::SYSTEM {
            check_removal_seen(map, replica, &extra).await?;
        }
        let removed = replica.raft.change_membership(ChangeMembers::RemoveNodes(extra), false);
        removed.await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Checks that each reachable departing node has learned of its removal, because it will receive no
/// updates afterward. Runs on the system group's leader.
async fn check_removal_seen(
    map: &PlacementMap,
    system: &Replica,
    leave: &BTreeSet<u64>,
) -> Result<(), String> {
    let members = system.members();
    let in_contact = system.responsive_members();
    for id in leave.iter().map(|id| NodeId::new(*id)).filter(|id| in_contact.contains(id)) {
        let Some((address, _)) = members.get(&id) else { continue };
        let theirs = system.net.peer(address).map().await;
        if theirs.is_some_and(|theirs| theirs.epoch < map.epoch) {
            return Err(format!("{id} has not yet learned of its removal"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn leader_does_not_act_on_a_stale_map() {
        let directory = tempfile::tempdir().unwrap();
        let store = crate::open(directory.path()).await.unwrap();
        store.client().put("k", "v").await.unwrap();
        let node = store.node().local();
        let replica = node.replica(ShardId::new(0)).unwrap();
        let map = node.map();
        let mut placement = map.placement.clone();
        placement.shards[0].target.push(NodeId::new(9));
        let old = PlacementMap { epoch: map.epoch - 1, placement };
        assert_eq!(reconfigure(node, &old, &replica).await, Err("stale placement map".into()));
        drop(replica);
        store.close().await;
    }
}
