//! Discovers members that are not yet in this node's copy of the placement map.
//!
//! Guarantees at most one round of requests per [`LEARN_AGAIN`], however many unknown peers
//! connect. See `context/access.rs` for the rationale.

use std::sync::{Arc, Weak};

use aspen_core::ids::ShardId;
use tokio::sync::Notify;

use crate::context::{Members, NodeContext};
use crate::limits::LEARN_AGAIN;

/// Requests the map from known members whenever an unknown peer is rejected.
pub async fn learn(node: Weak<NodeContext>, refused: Arc<Notify>) {
    loop {
        refused.notified().await;
        let Some(now) = node.upgrade() else { return };
        let own = now.opener().identity.address.id;
        let net = now.opener().net(ShardId::SYSTEM);
        for address in now.access().addresses() {
            let peer = net.peer(&address.to_string());
            if address.id != own
                && let Some(map) = peer.map().await
            {
                now.access().reported(Members::from(&map));
            }
        }
        drop(now);
        tokio::time::sleep(LEARN_AGAIN).await;
    }
}
