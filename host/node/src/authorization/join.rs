//! The permission to join counts once.
//!
//! A value of the system group says which node each principal has let in. Promises that the value is written before the
//! node is added, that a repeated request passes, and that a removed node does not come back by its old ticket.

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::access::{ACCESS_KEY, AccessList};
use aspen_core::ids::{Caller, NodeId};
use aspen_core::placement::{PLACEMENT_KEY, Placement, PlacementChange, key_of};
use aspen_core::protocol::ErrorReply;

use crate::context::NodeContext;
use crate::system;

const JOINS_KEY: &str = "joins";

/// The uses of the permission, by principal: the key of the node, and the id that the node was about to get.
type Joins = BTreeMap<Caller, (String, NodeId)>;

/// Uses up the permission of `by` for the node at `address`. Fails if `by` has let another node in.
pub async fn use_join(node: &NodeContext, by: Caller, address: &str) -> Result<(), ErrorReply> {
    let mut placement = system::latest::<Placement>(node, PLACEMENT_KEY).await?.value;
    let (last, add) = (placement.last_node, PlacementChange::AddNode { address: address.into() });
    // A node that the map refuses uses nothing up.
    let added = placement.change(&add, &BTreeSet::new());
    let id = added.map_err(|error| ErrorReply::Invalid { reason: error.to_string() })?;
    let (id, key) = (id.unwrap_or_default(), key_of(address).unwrap_or_default());
    let list = system::latest::<AccessList>(node, ACCESS_KEY).await?;
    let note = |joins: &mut Joins| match joins.get(&by) {
        Some((used, then)) if used == key && (id <= last || id == *then) => Ok(false),
        Some(_) => Err(ErrorReply::JoinUsed),
        None => {
            // A use that came after the list was read may be of a principal that the list lacks.
            joins.retain(|key, (_, then)| *then > last || list.value.find(*key).is_some());
            joins.insert(by, (key.into(), id));
            Ok(true)
        }
    };
    system::update(node, JOINS_KEY, note).await.map(drop)
}
