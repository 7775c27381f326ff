//! This node's copy of the placement map, and changes of the map.
//!
//! The map is a value of the system group ([`crate::system`]). Promises that the copy's epoch only rises, and that a
//! change that was reported is committed. Leaves out the rules of changes (`aspen_core::placement::Placement`) and the
//! moves that follow (`reconcile.rs`).

use std::sync::{Arc, Weak};

use aspen_core::placement::{PLACEMENT_KEY, Placement};
use aspen_core::protocol::ErrorReply;

use crate::context::NodeContext;
use crate::peer::PlacementMap;
use crate::system::{self, SystemValue, stored};

/// The key of the operators in the system group. They change only in a commit of the map.
pub const OPERATORS_KEY: &str = "operators";

/// Keeps the copy, and the members that may talk to this node, equal to the system group's state.
pub async fn follow(node: Weak<NodeContext>) {
    system::follow(node, look_at_map).await;
}

/// Takes over the map that the state has, if it is newer than the copy.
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

/// Changes the map until the change is committed, or `change` refuses or finds nothing to do;
/// returns the epoch and the map after it. `change` may run more than once, each time on a newer
/// map.
pub async fn update(
    node: &NodeContext,
    change: impl Fn(&mut Placement) -> Result<bool, ErrorReply>,
) -> Result<Arc<PlacementMap>, ErrorReply> {
    let SystemValue { epoch, value: placement } =
        system::update(node, PLACEMENT_KEY, change).await?;
    Ok(Arc::new(PlacementMap { epoch, placement }))
}
