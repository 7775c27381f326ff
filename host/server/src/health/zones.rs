//! The effect of losing each zone, and the health check for zones.
//!
//! Guarantees that a cluster passes the check only if its groups tolerate the loss of a zone
//! wherever the nodes allow it. Having too few zones is not a failure.

use std::collections::BTreeMap;

use aspen_core::ids::{Name, NodeId, ShardId};

use super::diagnosis::{Diagnosis, names};

impl<'a> Diagnosis<'a> {
    /// Returns, for each zone, the groups that would have no quorum without it. Voters that are
    /// already down count as lost.
    pub fn stopped_by_zone(&self) -> BTreeMap<&'a Name, Vec<ShardId>> {
        let placement = &self.info.placement;
        let stopped = |lost: &[NodeId]| {
            let is_stopped = |group: &ShardId| {
                let voters = self.voters(*group);
                let missing = self.missing(*group);
                let left = voters.iter().filter(|id| !lost.contains(id) && !missing.contains(id));
                2 * left.count() <= voters.len()
            };
            let shards = (0..).map(ShardId::new).take(placement.shards.len());
            shards.chain([ShardId::SYSTEM]).filter(is_stopped).collect()
        };
        placement.zones().into_iter().map(|(zone, nodes)| (zone, stopped(&nodes))).collect()
    }
}

/// Reports nodes that lack a zone, and groups that are not yet spread across the zones.
pub(super) fn zones(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let placement = &diagnosis.info.placement;
    let (zoned, others): (Vec<NodeId>, Vec<NodeId>) =
        placement.staying().partition(|node| placement.zone(*node).is_some());
    if zoned.is_empty() {
        return vec![];
    }
    let line = |node| format!("{node} has no zone, but other nodes do: restart it with --zone");
    let mut problems: Vec<String> = others.into_iter().map(line).collect();
    let mut crowded = placement.crowded();
    let could_survive = placement.voters_across_zones(&zoned, 3).is_some();
    if could_survive && !placement.survives_zone_loss(&diagnosis.voters(ShardId::SYSTEM)) {
        crowded.push(ShardId::SYSTEM);
    }
    if !crowded.is_empty() {
        problems.push(format!(
            "{}: too many voters in one zone: keep all nodes running until replicas have moved",
            names(&crowded)
        ));
    }
    problems
}

/// Returns advice if the zones or the replication factor cannot tolerate the loss of a zone.
pub(super) fn advice(diagnosis: &Diagnosis<'_>) -> Option<String> {
    let placement = &diagnosis.info.placement;
    let zones = placement.zones();
    let pairs: usize = zones.values().map(|nodes| nodes.len().min(2)).sum();
    let remedy = match (zones.len(), placement.factor) {
        (0, _) => return None,
        (1 | 2, _) => "run nodes in at least three zones",
        (_, 1) => "run `aspen cluster replicas 3`",
        (_, 5) if pairs < 5 && placement.nodes.len() > zones.len() => {
            "add nodes to the smaller zones, or run `aspen cluster replicas 3`"
        }
        _ => return None,
    };
    Some(format!("to tolerate the loss of any zone, {remedy}"))
}
