//! Zones: sets of nodes that can fail together.
//!
//! A Raft group survives the loss of a zone if the zone has fewer than half of its voters. The
//! *excess* of a group is the number of voters beyond that limit, summed over all zones:
//!
//! ```text
//! voters' zones   limit   excess
//! a b c           1       0        survives the loss of any zone
//! a a b           1       1        the best that two zones allow
//! a a b b c       2       0
//! a b ?           1       1        a node without a zone might be in any of them
//! ```
//!
//! In a cluster without zones, all groups of one size have the same excess, so it affects no
//! decision. Out of scope: choosing the nodes of a shard (`balance.rs`).

use std::collections::{BTreeMap, BTreeSet};

use crate::bug::{Bug, is_injected};
use crate::ids::{Name, NodeId};
use crate::placement::map::Placement;

impl Placement {
    /// Returns the zone of `node`, if it has one.
    pub fn zone(&self, node: NodeId) -> Option<&Name> {
        self.nodes.get(&node)?.zone.as_ref()
    }

    /// Returns the nodes of each zone.
    pub fn zones(&self) -> BTreeMap<&Name, Vec<NodeId>> {
        let mut zones = BTreeMap::<_, Vec<_>>::new();
        for (id, node) in &self.nodes {
            if let Some(zone) = &node.zone {
                zones.entry(zone).or_default().push(*id);
            }
        }
        zones
    }

    /// Returns the nodes that are not being removed.
    pub fn staying(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.iter().filter(|(_, node)| !node.leaves).map(|(id, _)| *id)
    }

    /// True if `voters` keep a quorum after the loss of any one zone.
    pub fn survives_zone_loss(&self, voters: &[NodeId]) -> bool {
        self.excess_over(voters, voters.len().saturating_sub(1) / 2) == 0
    }

    /// Returns the position of a node's zone among the preferred leader zones. Lower is better, and
    /// all other nodes share the last position.
    pub fn leader_rank(&self, node: NodeId) -> usize {
        let rank = self.leader_zones.iter().position(|zone| Some(zone) == self.zone(node));
        rank.unwrap_or(self.leader_zones.len())
    }

    /// Returns the largest set of at most `seats` voters that survives the loss of any zone, if
    /// there is one. Earlier candidates are preferred.
    pub fn voters_across_zones(
        &self,
        candidates: &[NodeId],
        seats: usize,
    ) -> Option<BTreeSet<NodeId>> {
        let of_size = |size: usize| {
            let mut voters = vec![];
            for node in candidates.iter().filter(|node| self.zone(**node).is_some()) {
                voters.push(*node);
                if voters.len() > size || self.excess_over(&voters, (size - 1) / 2) > 0 {
                    voters.pop();
                }
            }
            (voters.len() == size).then(|| voters.into_iter().collect())
        };
        (3..=seats).rev().find_map(of_size).filter(|_| !is_injected(Bug::SystemIgnoresZones))
    }

    /// Returns the excess of a shard's replicas. The limit follows from the replication factor, so
    /// the result is also meaningful while replicas are added or dropped one by one.
    pub(super) fn excess(&self, replicas: &[NodeId]) -> usize {
        if is_injected(Bug::IgnoreZones) {
            return 0;
        }
        self.excess_over(replicas, usize::from(self.factor / 2))
    }

    fn excess_over(&self, voters: &[NodeId], limit: usize) -> usize {
        let mut zones: Vec<&Name> = voters.iter().filter_map(|node| self.zone(*node)).collect();
        zones.sort();
        let mut counts: Vec<usize> = zones.chunk_by(|a, b| a == b).map(<[_]>::len).collect();
        counts.sort();
        let largest = counts.pop().unwrap_or(0) + voters.len() - zones.len();
        counts.into_iter().chain([largest]).map(|count| count.saturating_sub(limit)).sum()
    }
}
