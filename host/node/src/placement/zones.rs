//! Records this node's zone in the placement map, and keeps replicas spread across zones.
//!
//! The system group's leader spreads replicas whenever the map and the live nodes allow it, so one
//! mechanism covers joins, zone changes and recovered nodes. Out of scope: the placement rules
//! (`aspen_core::placement::Placement`) and the system group's own voters (`target.rs`).

use std::collections::BTreeSet;

use aspen_core::ids::{Name, NodeId};
use aspen_core::placement::Placement;
use tokio::time::sleep;

use crate::limits::RECONCILE_INTERVAL;
use crate::placement::map::{reload_map, update};
use crate::replication::LocalNode;
use crate::replication::system::caught_up;

/// Writes this node's zone to the map. Retries until the system group has committed it.
pub async fn announce_zone(node: &LocalNode, zone: &Name) {
    let change = |placement: &mut Placement| {
        let placed = placement.nodes.get_mut(&node.id());
        Ok(placed.is_some_and(|placed| placed.zone.replace(zone.clone()).as_ref() != Some(zone)))
    };
    // An outdated local map could show the zone although it has since changed.
    while caught_up(node).await.is_err()
        || !update(node, change).await.is_ok_and(|map| map.placement.zone(node.id()) == Some(zone))
    {
        sleep(RECONCILE_INTERVAL).await;
    }
    reload_map(node).await;
}

/// Plans moves to `alive` nodes for the shards that have too many replicas in one zone.
pub async fn spread(node: &LocalNode, alive: &BTreeSet<NodeId>) {
    if let Err(error) = update(node, |placement| Ok(placement.spread(alive))).await {
        tracing::debug!("spreading replicas across zones deferred: {error}");
    }
}
