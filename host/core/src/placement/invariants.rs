//! The invariants of the placement map.
//!
//! A node asserts them before it proposes a map, and again when it adopts a stored one. Out of
//! scope: the rules that a request can break, which are errors (`change.rs`).

use crate::ids::NodeId;
use crate::limits::REPLICATION_FACTORS;
use crate::placement::map::Placement;

impl Placement {
    /// Asserts what holds for every stored map.
    ///
    /// # Panics
    /// If the map is inconsistent, which is a bug.
    pub fn assert_valid(&self) {
        assert!(REPLICATION_FACTORS.contains(&self.factor), "factor {}", self.factor);
        for node in self.nodes.keys() {
            assert!(*node <= self.last_node, "{node} has an id that was never assigned");
        }

        for (shard, replicas) in self.groups().zip(&self.shards) {
            assert!(is_set(&replicas.now), "{shard} has the replicas {:?}", replicas.now);
            assert!(is_set(&replicas.target), "{shard} has the target {:?}", replicas.target);
            for node in &replicas.target {
                assert!(self.nodes.contains_key(node), "{shard} is placed on the unknown {node}");
            }
        }

        assert!(!self.layouts.is_empty(), "the map has no layout");
        let ids = self.layouts.iter().map(|layout| layout.router.layout());
        assert!(ids.is_sorted_by(|one, next| one < next), "a layout id is out of order or reused");
        let routers = self.layouts.iter().map(|layout| layout.router);
        for router in routers.chain(self.reshard.as_ref().map(|job| job.change.to)) {
            let shards = usize::from(router.shards());
            assert!(shards <= self.shards.len(), "one of {shards} shards has no Raft group");
        }

        // The switch of the layout is the commit point of a reshard.
        if let Some(job) = &self.reshard {
            let expected = if job.has_switched() { job.change.to } else { job.change.from };
            assert_eq!(self.router(), Some(expected), "{job}, but the layout disagrees");
        }
    }

    /// Asserts that this map is valid, and that changes could have produced it from `earlier`.
    ///
    /// # Panics
    /// If it has lost or rewritten history, which is a bug.
    pub fn assert_follows(&self, earlier: &Placement) {
        self.assert_valid();
        assert!(self.last_node >= earlier.last_node, "node ids would be reused");
        for node in self.nodes.keys() {
            assert!(!earlier.has_removed(*node), "{node} has returned after its removal");
        }
        // Tokens and backups name positions in old layouts, and watches read emptied shards.
        assert!(self.layouts.starts_with(&earlier.layouts), "a layout was changed or dropped");
        assert!(self.shards.len() >= earlier.shards.len(), "a shard has lost its Raft group");
        for shard in earlier.groups() {
            let has_reverted = self.generation(shard) < earlier.generation(shard);
            assert!(!has_reverted, "{shard} has returned to a group that was replaced");
        }
    }
}

/// True if the list is not empty, is sorted, and has no duplicates.
fn is_set(nodes: &[NodeId]) -> bool {
    !nodes.is_empty() && nodes.is_sorted_by(|one, next| one < next)
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;
    use crate::placement::{PlacedNode, PlacementChange, ReshardPhase};

    #[test]
    fn each_kind_of_inconsistent_map_is_detected() {
        let nodes = [1, 3, 4].map(|id| (NodeId::new(id), String::new()));
        let mut valid = Placement::initial(nodes, 2, 3).unwrap();
        let alive = valid.nodes.keys().copied().collect();
        valid.change(&PlacementChange::Reshard { shards: 3 }, &alive).unwrap();
        valid.assert_follows(&Placement::default());
        valid.assert_follows(&valid);

        let corruptions: [fn(&mut Placement); 10] = [
            |map| map.factor = 2,
            |map| map.last_node = NodeId::new(3),
            |map| map.shards[0].now.reverse(),
            |map| map.shards[0].target.clear(),
            |map| drop(map.nodes.pop_last()),
            |map| drop(map.nodes.insert(NodeId::new(2), PlacedNode::default())),
            |map| drop(map.shards.pop()),
            |map| map.layouts.push(map.layouts[0]),
            |map| map.layouts[0].time = map.layouts[0].time.after(1),
            |map| map.reshard.as_mut().unwrap().phase = ReshardPhase::Switched,
        ];
        for (number, corrupt) in corruptions.into_iter().enumerate() {
            let mut map = valid.clone();
            corrupt(&mut map);
            assert!(catch_unwind(|| map.assert_follows(&valid)).is_err(), "corruption {number}");
        }
    }
}
