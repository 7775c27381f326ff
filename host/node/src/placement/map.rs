//! Maintains this node's copy of the placement map and commits updates to the map.
//!
//! The map is stored in the system group ([`system`]). Guarantees that the copy's epoch
//! never decreases and that an acknowledged change is committed. Out of scope: placement rules
//! (`aspen_core::placement::Placement`) and the resulting moves (`reconcile.rs`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::ids::ShardId;
use aspen_core::placement::{PLACEMENT_KEY, Placement};
use aspen_core::view::HostError;
use aspen_protocol::ErrorReply;
use tokio::sync::Notify;

use crate::peer::{Members, PlacementMap};
use crate::replication::system::{SystemValue, SystemValues};
use crate::replication::{LocalNode, system};

/// Minimum interval between membership refreshes triggered by rejecting an unknown peer.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// The system group key that lists the operators. It changes only together with the map.
pub const OPERATORS_KEY: &str = "operators";

/// Keeps the local map and the set of allowed peers in sync with the system group.
pub async fn follow(node: Weak<LocalNode>) {
    system::follow(node, |node| async move { reload_map(&node).await }).await;
}

/// Adopts the stored map if it is newer than the local copy.
pub async fn reload_map(node: &LocalNode) {
    if let Err(fault) = adopt_stored(node).await {
        tracing::error!("cannot read the placement map: {fault}");
    }
}

async fn adopt_stored(node: &LocalNode) -> Result<(), HostError> {
    let values = SystemValues::fetch(node, &[PLACEMENT_KEY, OPERATORS_KEY]).await?;
    let Some(values) = values else { return Ok(()) };
    let SystemValue { epoch, value: placement } = values.get(PLACEMENT_KEY)?;
    let _reloading = node.reloading_map.lock();
    if epoch > node.map().epoch {
        let map = PlacementMap { epoch, placement };
        node.membership().set_operators(values.get(OPERATORS_KEY)?.value, &map);
        node.set_map(map);
    }
    Ok(())
}

/// Retries an update until it commits, or until `change` fails or has nothing to do. Returns the
/// resulting epoch and map. `change` may run more than once, each time on a newer map.
pub async fn update(
    node: &LocalNode,
    change: impl Fn(&mut Placement) -> Result<bool, ErrorReply>,
) -> Result<Arc<PlacementMap>, ErrorReply> {
    let updated = system::update(node, PLACEMENT_KEY, |placement: &mut Placement| {
        let before = placement.clone();
        let is_changed = change(placement)?;
        if is_changed {
            placement.assert_follows(&before);
        }
        Ok(is_changed)
    });
    let SystemValue { epoch, value: placement } = updated.await?;
    Ok(Arc::new(PlacementMap { epoch, placement }))
}

/// Requests the map from known members whenever an unknown peer is rejected.
///
/// Guarantees at most one round of requests per [`DISCOVERY_INTERVAL`], however many unknown peers
/// connect. See `peer/membership.rs` for the rationale.
pub async fn discover_members(node: Weak<LocalNode>, refused: Arc<Notify>) {
    loop {
        refused.notified().await;
        let Some(now) = node.upgrade() else { return };
        let own = now.opener().identity.address.id;
        let net = now.opener().net(ShardId::SYSTEM);
        for address in now.membership().addresses() {
            let peer = net.peer(&address.to_string());
            if address.id != own
                && let Some(map) = peer.map().await
            {
                now.membership().reported(Members::from(&map));
            }
        }
        drop(now);
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
    }
}
