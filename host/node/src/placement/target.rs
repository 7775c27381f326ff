//! Derives a group's target membership from the placement map and tracks progress toward it.
//!
//! Guarantees that the system group changes as few voters as possible, that its voter set does not
//! grow while any voter is unresponsive, and that it survives the loss of a zone if there are at
//! least three. Out of scope: applying the changes (`reconfigure.rs`).

use std::collections::BTreeSet;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{NodeId, ShardId};
use openraft::async_runtime::WatchReceiver;

use crate::limits::SYSTEM_VOTERS_MAX;
use crate::peer::PlacementMap;
use crate::replica::Replica;
use crate::replication::LocalNode;

/// A group's target membership.
#[derive(Debug, PartialEq, Eq)]
pub struct TargetMembers {
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
}

impl TargetMembers {
    /// Returns the target membership of `replica`'s group.
    pub fn of(map: &PlacementMap, replica: &Replica) -> TargetMembers {
        let placement = &map.placement;
        if let Some(replicas) = placement.replicas(replica.id) {
            let voters = replicas.target.iter().copied().collect();
            return TargetMembers { voters, learners: BTreeSet::new() };
        }
        // The system group includes every node. Only a few nodes are voters, and existing voters
        // are preferred.
        let members = replica.members();
        let stays = |id: &NodeId| placement.nodes.get(id).is_some_and(|node| !node.leaves);
        let votes = |id: &NodeId| members.get(id).is_some_and(|(_, votes)| *votes);
        let now = placement.nodes.keys().copied().filter(|id| stays(id) && votes(id));
        let in_contact = responsive(replica);
        let others = placement.nodes.keys().copied();
        let others = others.filter(|id| stays(id) && !votes(id) && in_contact.contains(id));
        // While a voter is unresponsive, a new node is promoted only to replace a departing voter.
        // If the new node became a fourth voter and then failed, the group would lose its quorum.
        let seats = if has_unresponsive_voter(replica, now.clone()) {
            replica.voter_count()
        } else {
            SYSTEM_VOTERS_MAX
        };
        let seats = seats.max(now.clone().count());
        let mut candidates: Vec<NodeId> = now.chain(others).collect();
        // If a zone has too many voters, keep the leader and those that respond.
        let me = NodeId::new(*replica.raft.node_id());
        candidates.sort_by_key(|id| (!votes(id), *id != me, !in_contact.contains(id)));
        let voters = placement
            .voters_across_zones(&candidates, seats.min(SYSTEM_VOTERS_MAX))
            .filter(|voters| 2 * voters.intersection(&in_contact).count() > voters.len())
            .unwrap_or_else(|| candidates.into_iter().take(seats).collect());
        let learners = placement.nodes.keys().copied().filter(|id| !voters.contains(id)).collect();
        TargetMembers { voters, learners }
    }

    /// Returns true if the node is a target voter or learner.
    pub fn contains(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    /// Returns true if the group has this membership and no change is in progress.
    pub fn is_reached(&self, replica: &Replica) -> bool {
        let metrics = replica.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let all = self.voters.iter().chain(&self.learners);
        let all: BTreeSet<u64> = all.map(|id| id.get()).collect();
        membership.get_joint_config().len() == 1
            && membership.voter_ids().eq(self.voters.iter().map(|id| id.get()))
            && membership.nodes().map(|(id, _)| *id).eq(all)
    }

    /// Returns true if the map does not yet record this membership for `shard`.
    pub fn is_unrecorded(&self, map: &PlacementMap, shard: ShardId) -> bool {
        match map.placement.replicas(shard) {
            Some(replicas) => !replicas.now.iter().eq(&self.voters),
            None => map.placement.clone().remove_drained(),
        }
    }
}

/// Returns the leader and the members that have responded recently. Call only on the leader.
pub fn responsive(replica: &Replica) -> BTreeSet<NodeId> {
    let mut members = replica.responsive_members();
    members.insert(NodeId::new(*replica.raft.node_id()));
    members
}

/// Returns true if one of `voters` has not responded recently. Call only on the leader.
pub fn has_unresponsive_voter(replica: &Replica, mut voters: impl Iterator<Item = NodeId>) -> bool {
    let in_contact = replica.responsive_members();
    let me = *replica.raft.node_id();
    !is_injected(Bug::UnsafeAddVoter)
        && voters.any(|id| id.get() != me && !in_contact.contains(&id))
}

/// Returns the node that campaigns first in a new shard's Raft group. The choice rotates by shard,
/// because that node usually becomes the first leader.
pub fn first_candidate(map: &PlacementMap, shard: ShardId) -> Option<NodeId> {
    let replicas = map.placement.replicas(shard).filter(|replicas| replicas.changes == 0)?;
    replicas.now.get(usize::from(shard.get()) % replicas.now.len().max(1)).copied()
}

/// Returns true if a shard that this node leads is being copied to another node.
pub fn is_copied(node: &LocalNode, replica: &Replica) -> bool {
    let has_learner = || {
        let metrics = replica.raft.server_metrics();
        metrics
            .borrow_watched()
            .membership_config
            .membership()
            .non_write_voter_ids()
            .next()
            .is_some()
    };
    replica.id != ShardId::SYSTEM && node.leads(replica.id) && has_learner()
}
