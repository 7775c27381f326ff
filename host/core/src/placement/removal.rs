//! Plans the removal of a node: where its replicas go, and which jobs the removal cancels.
//!
//! ```text
//! shard                       now        target     n4 is lost, and is removed
//! s0   in the layout          n1 n2 n3   n1 n2 n4   the target is n1 n2 n3 again, and n3 stays
//! s1   outside the layout     n4         n4         an empty group on n2 replaces the old one
//! ```
//!
//! Guarantees that only the group of a shard outside the layout is ever replaced, and that a
//! reshard which has copied keys to it is canceled in the same change. Out of scope: refusing a
//! removal (`change.rs`). See `docs/design/lost-nodes.md`.

use std::collections::BTreeSet;

use crate::bug::{Bug, is_injected};
use crate::ids::{NodeId, ShardId};
use crate::placement::map::{Placement, Replicas, has_majority};
use crate::placement::reshard::ReshardPhase;

/// A request to remove a node, and what is known about the cluster.
#[derive(Clone, Copy)]
pub(super) struct Removal<'a> {
    pub node: NodeId,
    pub force: bool,
    /// The nodes that are responding.
    pub alive: &'a BTreeSet<NodeId>,
    /// The groups that have failed to confirm a quorum; see [`Placement::groups_to_probe`].
    pub stalled: &'a BTreeSet<ShardId>,
}

impl Placement {
    /// Returns the groups that must confirm their quorum before `node` is removed, because the map
    /// does not show whether they have one.
    pub fn groups_to_probe(
        &self,
        node: NodeId,
        force: bool,
        alive: &BTreeSet<NodeId>,
    ) -> Vec<ShardId> {
        let mut groups = vec![];
        for (shard, replicas) in self.groups().zip(&self.shards) {
            if !replicas.all().contains(&node) || !self.may_have_quorum(replicas, alive) {
                continue;
            }
            // During a move, the group may have other voters than the map lists. A running node
            // may also have a replica that has failed.
            let may_have_failed = force && alive.contains(&node) && !self.is_in_layout(shard);
            if !replicas.is_settled() || may_have_failed {
                groups.push(shard);
            }
        }
        groups
    }

    /// Returns the map in which the node is leaving. Its targets may lack a quorum, or be empty.
    pub(super) fn plan_removal(&self, removal: Removal<'_>) -> Placement {
        let mut start = self.clone();
        loop {
            let next = start.drain(removal);
            let Some(needed) = start.needed_leaving_node(&next, removal) else { return next };
            start.set_leaving(needed, false);
        }
    }

    /// Replaces the node's groups that are outside the layout and have no quorum.
    pub(super) fn replace_stalled_groups(&mut self, removal: Removal<'_>) {
        let Removal { node, force, alive, stalled } = removal;
        // Retiring a healthy node is no reason to discard a change log.
        if (alive.contains(&node) && !force) || is_injected(Bug::PinEmptyShard) {
            return;
        }
        for (at, shard) in self.groups().enumerate() {
            let replicas = &self.shards[at];
            let has_quorum = self.may_have_quorum(replicas, alive) && !stalled.contains(&shard);
            if replicas.all().contains(&node) && !self.is_in_layout(shard) && !has_quorum {
                self.replace_group(shard, node, alive);
            }
        }
    }

    /// False if the map shows that a group has no quorum. A lost node that is leaving does not
    /// count, because the map also lists a removed destination that never became a voter.
    pub(super) fn may_have_quorum(&self, replicas: &Replicas, alive: &BTreeSet<NodeId>) -> bool {
        let mut voters = replicas.now.clone();
        voters.retain(|node| alive.contains(node) || !self.is_leaving(*node));
        has_majority(&voters, alive)
    }

    /// True if the target of `new` has too few replicas, where that of `old` had more.
    pub(super) fn is_smaller(&self, old: &Replicas, new: &Replicas) -> bool {
        new.target.len() < old.target.len().min(usize::from(self.factor))
    }

    /// True if the target of `old` survives the loss of a zone, and that of `new` does not.
    pub(super) fn is_weaker(&self, old: &Replicas, new: &Replicas) -> bool {
        self.survives_zone_loss(&old.target) && !self.survives_zone_loss(&new.target)
    }

    /// Returns the map in which the node's replicas have other destinations.
    fn drain(&self, removal: Removal<'_>) -> Placement {
        let Removal { node, alive, stalled, .. } = removal;
        let mut next = self.clone();
        next.set_leaving(node, true);
        next.replace_stalled_groups(removal);

        for (at, shard) in self.groups().enumerate() {
            if !next.shards[at].all().contains(&node) {
                continue;
            }
            let Replicas { now, target, changes, .. } = &mut next.shards[at];
            target.retain(|other| *other != node);
            let has_quorum = !stalled.contains(&shard);
            if has_quorum && !alive.contains(&node) {
                // The change would wait forever for a destination that is lost too.
                target.retain(|other| alive.contains(other) || now.contains(other));
            } else if has_quorum && !now.contains(&node) {
                // This destination may already be a voter. It stays until the shard's leader
                // reports the members.
                now.push(node);
                now.sort();
                *changes += 1;
            }
            next.fill(at, alive);
        }
        next
    }

    /// Returns a healthy node that is leaving, and whose replica is needed in `next` because the
    /// removed node is lost.
    fn needed_leaving_node(&self, next: &Placement, removal: Removal<'_>) -> Option<NodeId> {
        let Removal { node, force, alive, .. } = removal;
        if alive.contains(&node) {
            return None;
        }
        for (old, new) in self.shards.iter().zip(&next.shards) {
            let is_degraded = self.is_smaller(old, new) || self.is_weaker(old, new);
            let is_needed = !has_majority(&new.target, alive) || (is_degraded && !force);
            if !old.all().contains(&node) || !is_needed {
                continue;
            }
            for other in &old.now {
                if alive.contains(other) && self.is_leaving(*other) {
                    return Some(*other);
                }
            }
        }
        None
    }

    /// Gives a shard an empty group of a new generation, unless no live node can host one.
    fn replace_group(&mut self, shard: ShardId, removed: NodeId, alive: &BTreeSet<NodeId>) {
        let at = usize::from(shard.get());
        let old_target = std::mem::take(&mut self.shards[at].target);
        self.fill(at, alive);
        let nodes = std::mem::replace(&mut self.shards[at].target, old_target);
        if nodes.is_empty() {
            return;
        }
        let generation = self.next_layout_id();
        self.shards[at] = Replicas { generation, ..Replicas::new(nodes) };

        // The sources do not send again what they have recorded as sent.
        if let Some(job) = &mut self.reshard
            && job.phase == ReshardPhase::Copying
            && job.change.is_target(shard)
        {
            job.phase = ReshardPhase::Canceling;
            job.problem = Some(format!("{shard} lost its copies with {removed}: reshard again"));
        }
    }

    fn set_leaving(&mut self, node: NodeId, leaves: bool) {
        if let Some(placed) = self.nodes.get_mut(&node) {
            placed.leaves = leaves;
        }
    }
}
