//! Maintains this node's copy of the placement map and commits updates to the map.
//!
//! The map is stored in the system group ([`crate::system`]). Guarantees that the copy's epoch
//! never decreases and that an acknowledged change is committed. Out of scope: placement rules
//! (`aspen_core::placement::Placement`) and the resulting moves (`reconcile.rs`).

use std::sync::{Arc, Weak};

use aspen_core::placement::{PLACEMENT_KEY, Placement};
use aspen_core::protocol::ErrorReply;

use crate::context::NodeContext;
use crate::peer::PlacementMap;
use crate::system::{self, SystemValue, stored};

/// The system group key that lists the operators. It changes only together with the map.
pub const OPERATORS_KEY: &str = "operators";

/// Keeps the local map and the set of allowed peers in sync with the system group.
pub async fn follow(node: Weak<NodeContext>) {
    system::follow(node, look_at_map).await;
}

/// Adopts the stored map if it is newer than the local copy.
pub fn look_at_map(node: &NodeContext) {
    match stored(node, PLACEMENT_KEY) {
        Ok(Some(SystemValue { epoch, value: placement })) if epoch > node.map().epoch => {
            let map = PlacementMap { epoch, placement };
            match stored(node, OPERATORS_KEY) {
                Ok(found) => {
                    node.access().set_operators(found.map(|it| it.value).unwrap_or_default(), &map)
                }
                Err(fault) => return tracing::error!("the operators cannot be read: {fault}"),
            }
            node.set_map(map);
        }
        Ok(_) => {}
        Err(fault) => tracing::error!("the map cannot be read: {fault}"),
    }
}

/// Retries an update until it commits, or until `change` fails or has nothing to do. Returns the
/// resulting epoch and map. `change` may run more than once, each time on a newer map.
pub async fn update(
    node: &NodeContext,
    change: impl Fn(&mut Placement) -> Result<bool, ErrorReply>,
) -> Result<Arc<PlacementMap>, ErrorReply> {
    let SystemValue { epoch, value: placement } =
        system::update(node, PLACEMENT_KEY, change).await?;
    Ok(Arc::new(PlacementMap { epoch, placement }))
}
