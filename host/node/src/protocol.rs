//! The version of the protocol that all nodes of the cluster know: a value of the system group.
//!
//! | version | brings |
//! |---|---|
//! | 1 | all that came before versions were counted |
//! | 2 | quotas, `sign` and `join:KEY`, principals in calls, `aspen:function@0.1.1` |
//!
//! Promises that no node is sent an entry or an access list that its program cannot read. A new cluster has the version of
//! its founder. An older cluster keeps its version until a client first asks for something newer, so until then its nodes
//! can go back to the older program. Leaves out profiles of functions, which are each shard's (`functions/profile.rs`).

use std::sync::atomic::Ordering;

use aspen_core::access::{AccessChange, Permission};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::{PLACEMENT_KEY, Placement};
use aspen_core::protocol::{Command, ErrorReply, Request};
use futures::future::try_join_all;

use crate::context::NodeContext;
use crate::system::{self, stored};

/// The newest version that this program knows.
pub const PROTOCOL_VERSION: u32 = 2;

/// The key of the version in the system group; absent for version 1.
pub const PROTOCOL_KEY: &str = "protocol";

/// Returns true if this node knows that the cluster has the newest version.
pub fn is_newest(node: &NodeContext) -> bool {
    let known = node.has_newest_protocol();
    let is_stored = || matches!(stored::<u32>(node, PROTOCOL_KEY), Ok(Some(it)) if it.value >= PROTOCOL_VERSION);
    if !known.load(Ordering::Relaxed) && is_stored() {
        known.store(true, Ordering::Relaxed);
    }
    known.load(Ordering::Relaxed)
}

/// Returns true if a request needs the newest version. Components are looked at when they are compiled.
pub fn needs_newest(request: &Request) -> bool {
    let is_new = |permission: &Permission| match permission {
        Permission::Join(key) => !key.is_all(),
        other => matches!(other, Permission::Sign(_)),
    };
    match request {
        Request::ChangeAccess(AccessChange::SetRole { permissions, .. }) => {
            permissions.iter().any(is_new)
        }
        other => matches!(other, Request::Write { command: Command::SetQuota { .. }, .. }),
    }
}

/// Gives the cluster the newest version, for good. Fails unless the cluster has that version or every node knows it.
pub async fn require_newest(node: &NodeContext) -> Result<(), ErrorReply> {
    if is_newest(node) {
        return Ok(());
    }
    let placement = system::latest::<Placement>(node, PLACEMENT_KEY).await?.value;
    if is_newest(node) {
        return Ok(());
    }
    let others = placement.nodes.iter().filter(|(id, _)| **id != node.id());
    try_join_all(others.map(|(id, placed)| must_know(node, *id, &placed.address))).await?;
    let raise =
        |version: &mut u32| Ok(std::mem::replace(version, PROTOCOL_VERSION) < PROTOCOL_VERSION);
    system::update(node, PROTOCOL_KEY, raise).await?;
    node.has_newest_protocol().store(true, Ordering::Relaxed);
    Ok(())
}

async fn must_know(node: &NodeContext, peer: NodeId, address: &str) -> Result<(), ErrorReply> {
    let needs = "this request needs a newer version of Aspen on all nodes";
    match node.opener().net(ShardId::SYSTEM).peer(address).protocol().await {
        Some(PROTOCOL_VERSION..) => Ok(()),
        Some(_) => Err(ErrorReply::Invalid { reason: format!("{needs}: upgrade {peer}") }),
        None => {
            let reason = format!("{needs}, and {peer} does not answer: start it, or remove it");
            Err(ErrorReply::Unavailable { reason })
        }
    }
}
