//! Chooses the nodes of each shard: zones first, even replica counts second.
//!
//! Guarantees that spreading reaches the lowest excess (`zones.rs`) that the live nodes allow, and
//! that balancing never raises it. Single moves suffice, because each zone's excess is a convex
//! function of its replica count. A shard with a move in progress is left alone. Out of scope:
//! validating an operator's request (`change.rs`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::bug::{Bug, is_injected};
use crate::ids::{NodeId, ShardId};
use crate::placement::map::Placement;

/// A possible move of one replica.
#[derive(Clone, Copy)]
struct Swap {
    from: NodeId,
    to: NodeId,
    /// The shard's excess after the move.
    excess: usize,
}

impl Placement {
    /// Moves replicas out of zones that have too many of a shard. Does nothing until every node has
    /// a zone. Returns true if a target changed.
    pub fn spread(&mut self, alive: &BTreeSet<NodeId>) -> bool {
        let mut is_changed = false;
        for at in self.movable(alive) {
            is_changed |= self.spread_shard(at, alive);
        }
        is_changed
    }

    /// Returns the shards whose current replicas could be spread better across zones.
    pub fn crowded(&self) -> Vec<ShardId> {
        let all = self.staying().collect();
        let shards = (0..).map(ShardId::new).zip(&self.shards);
        let crowded = shards.filter(|(_, it)| !self.improvements(&it.now, &all).is_empty());
        crowded.map(|(shard, _)| shard).collect()
    }

    /// Adds missing replicas, spreads them across zones, and then balances the number of replicas
    /// per node with as few moves as possible.
    pub(super) fn rebalance(&mut self, alive: &BTreeSet<NodeId>) {
        let mut allowed = vec![vec![]; self.shards.len()];
        for at in self.movable(alive) {
            // A shard outside the layout may have missed a reduction of the replication factor.
            self.trim(at, alive);
            // A shard can be under-replicated if one of its nodes was removed while the replacement
            // node was unreachable.
            self.fill(at, alive);
            self.spread_shard(at, alive);
            if at < self.active_shards() {
                allowed[at] = self.balancing_swaps(at, alive);
            }
        }
        loop {
            let counts = self.counts();
            let gain = |swap: &Swap| counts[&swap.from].saturating_sub(counts[&swap.to]);
            let swaps = allowed.iter().enumerate();
            let swaps = swaps.flat_map(|(at, swaps)| swaps.iter().map(move |swap| (at, *swap)));
            let best =
                swaps.max_by_key(|(at, it)| (gain(it), Reverse(*at), it.from, Reverse(it.to)));
            let Some((at, swap)) = best.filter(|(_, swap)| gain(swap) >= 2) else { return };
            self.shards[at].target = swapped(&self.shards[at].target, swap.from, swap.to);
            allowed[at] = self.balancing_swaps(at, alive);
        }
    }

    /// Adds replicas on live nodes to the shard at index `at`, up to the replication factor.
    pub(super) fn fill(&mut self, at: usize, alive: &BTreeSet<NodeId>) {
        while self.shards[at].target.len() < usize::from(self.factor) {
            let counts = self.counts();
            let shard = &self.shards[at];
            let cost = |node: &NodeId| {
                let excess = self.excess(&with(&shard.target, *node));
                (excess, !shard.now.contains(node), counts[node])
            };
            let best = self.destinations(&shard.target, alive).into_iter().min_by_key(cost);
            let Some(node) = best else { return };
            self.shards[at].target = with(&shard.target, node);
        }
    }

    /// Drops replicas of the shard at index `at`, down to the replication factor. Unreachable
    /// replicas are dropped first, so a shard that has a quorum keeps it.
    pub(super) fn trim(&mut self, at: usize, alive: &BTreeSet<NodeId>) {
        while self.shards[at].target.len() > usize::from(self.factor) {
            let counts = self.counts();
            let target = &self.shards[at].target;
            let cost = |node: &NodeId| {
                let is_needed = alive.contains(node) != is_injected(Bug::KeepDeadReplica);
                (is_needed, self.excess(&without(target, *node)), Reverse((counts[node], *node)))
            };
            let Some(node) = target.iter().copied().min_by_key(cost) else { return };
            self.shards[at].target = without(target, node);
        }
    }

    fn spread_shard(&mut self, at: usize, alive: &BTreeSet<NodeId>) -> bool {
        let mut is_changed = false;
        loop {
            let target = &self.shards[at].target;
            let swaps = self.improvements(target, alive);
            // Avoid counting in the common case, because this runs periodically for every shard.
            let counts = if swaps.is_empty() { BTreeMap::new() } else { self.counts() };
            let cost = |Swap { from, to, .. }: &Swap| {
                (alive.contains(from), counts[to], Reverse(counts[from]))
            };
            let Some(swap) = swaps.into_iter().min_by_key(cost) else { return is_changed };
            self.shards[at].target = swapped(target, swap.from, swap.to);
            is_changed = true;
        }
    }

    /// Returns the moves that lower the excess of `replicas`.
    fn improvements(&self, replicas: &[NodeId], alive: &BTreeSet<NodeId>) -> Vec<Swap> {
        let excess = self.excess(replicas);
        if excess == 0 || self.staying().any(|node| self.zone(node).is_none()) {
            return vec![];
        }
        self.swaps(replicas, alive).into_iter().filter(|swap| swap.excess < excess).collect()
    }

    /// Returns the moves between live nodes that do not raise the excess of a shard.
    fn balancing_swaps(&self, at: usize, alive: &BTreeSet<NodeId>) -> Vec<Swap> {
        let target = &self.shards[at].target;
        let excess = self.excess(target);
        let mut swaps = self.swaps(target, alive);
        swaps.retain(|swap| swap.excess <= excess && alive.contains(&swap.from));
        swaps
    }

    fn swaps(&self, replicas: &[NodeId], alive: &BTreeSet<NodeId>) -> Vec<Swap> {
        let swap = |from, to| Swap { from, to, excess: self.excess(&swapped(replicas, from, to)) };
        let destinations = self.destinations(replicas, alive).into_iter();
        destinations.flat_map(|to| replicas.iter().map(move |from| swap(*from, to))).collect()
    }

    /// Returns the nodes that could join `replicas`.
    fn destinations(&self, replicas: &[NodeId], alive: &BTreeSet<NodeId>) -> Vec<NodeId> {
        self.staying().filter(|node| alive.contains(node) && !replicas.contains(node)).collect()
    }

    /// Returns the indexes of the shards that have no move in progress, and are not stranded.
    fn movable(&self, alive: &BTreeSet<NodeId>) -> Vec<usize> {
        let mut movable = vec![];
        for (at, shard) in self.groups().enumerate() {
            if self.shards[at].is_settled() && !self.is_stranded(shard, alive) {
                movable.push(at);
            }
        }
        movable
    }
}

/// Returns `replicas` with `to` in place of `from`, sorted.
pub(super) fn swapped(replicas: &[NodeId], from: NodeId, to: NodeId) -> Vec<NodeId> {
    with(&without(replicas, from), to)
}

fn with(replicas: &[NodeId], node: NodeId) -> Vec<NodeId> {
    let mut replicas = [replicas, &[node]].concat();
    replicas.sort();
    replicas
}

fn without(replicas: &[NodeId], node: NodeId) -> Vec<NodeId> {
    replicas.iter().copied().filter(|other| *other != node).collect()
}
