//! The version of the protocol that all nodes of the cluster know: a value of the system group.
//!
//! | version | brings |
//! |---|---|
//! | 1 | all that came before versions were counted |
//! | 2 | quotas, `sign` and `join:KEY`, principals in calls, `aspen:function@0.1.1` |
//! | 3 | paused schedules, budgets of prefixes; a joining node tells its version |
//! | 4 | packs: several entries at one index of the log |
//!
//! Promises that no node is sent an entry or an access list that its program cannot read. A new cluster has the version of
//! its founder. An older cluster keeps its version until a client first asks for something newer, so until then its nodes
//! can go back to the older program. The commit of a join expects the version unchanged, and the commit of a new version
//! expects the placement map unchanged: so no old program joins while the version rises. Leaves out profiles of functions, which are each shard's (`functions/profile.rs`).

use std::sync::atomic::Ordering;

use aspen_core::access::{AccessChange, Permission};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::{PLACEMENT_KEY, Placement, PlacementChange};
use aspen_core::protocol::{Command, ErrorReply, Request};
use aspen_core::transaction::{Read, WriteOp};
use futures::future::try_join_all;

use crate::context::NodeContext;
use crate::system::{self, stored};

/// The key of the version in the system group; absent for version 1.
pub const PROTOCOL_KEY: &str = "protocol";

/// The version from which on functions can ask for the principal.
pub const PRINCIPALS: u32 = 2;

/// The version from which on a leader packs entries. `aspen cluster upgrade` asks for it.
pub const PACKS: u32 = 4;

/// Returns true if this node has learnt that the cluster has packs. Reads nothing, so every write can ask;
/// `periodic/rates.rs` reads.
pub fn has_packs(node: &NodeContext) -> bool {
    node.protocol().load(Ordering::Relaxed) >= PACKS
}

/// Returns true if this node knows that the cluster has this version, or a later one.
pub fn has(node: &NodeContext, version: u32) -> bool {
    let known = node.protocol();
    if known.load(Ordering::Relaxed) < version
        && let Ok(Some(stored)) = stored(node, PROTOCOL_KEY)
    {
        known.fetch_max(stored.value, Ordering::Relaxed);
    }
    known.load(Ordering::Relaxed) >= version
}

/// Fails unless all nodes can follow a request, the node that it adds included. Components are looked at when they are
/// compiled.
pub async fn check(node: &NodeContext, request: &Request) -> Result<(), ErrorReply> {
    let is_of_2 = |permission: &Permission| match permission {
        Permission::Join(key) => !key.is_all(),
        other => matches!(other, Permission::Sign(_)),
    };
    if let Some(knows) = of_joining_node(request) {
        return may_join(system::latest::<u32>(node, PROTOCOL_KEY).await?.value, knows);
    }
    let version = match request {
        Request::ChangeAccess(AccessChange::SetRole { permissions, .. })
            if permissions.iter().any(is_of_2) =>
        {
            2
        }
        Request::Write { command: Command::SetQuota { .. }, .. } => 2,
        Request::Write { command: Command::Unpause, .. } | Request::SetBudget { .. } => 3,
        Request::SwitchProfile { .. } => PACKS,
        _ => 1,
    };
    require(node, version).await
}

/// Returns the version that a joining node knows; `None` if the request adds no node.
pub fn of_joining_node(request: &Request) -> Option<u32> {
    match request {
        Request::Join { version, .. } => Some(*version),
        Request::Place(PlacementChange::AddNode { .. }) => Some(2),
        _ => None,
    }
}

/// Fails unless a node that `knows` a version may join a cluster that has `version`.
pub fn may_join(version: u32, knows: u32) -> Result<(), ErrorReply> {
    let reason = format!(
        "the cluster has protocol version {version}, which this program does not know: upgrade Aspen here"
    );
    if knows >= version { Ok(()) } else { Err(ErrorReply::Invalid { reason }) }
}

/// Gives the cluster a version, for good. Fails unless the cluster has that version or every node knows it.
pub async fn require(node: &NodeContext, version: u32) -> Result<(), ErrorReply> {
    if has(node, version) {
        return Ok(());
    }
    let placement = system::latest::<Placement>(node, PLACEMENT_KEY).await?.value;
    if has(node, version) {
        return Ok(());
    }
    let others = placement.nodes.iter().filter(|(id, _)| **id != node.id());
    try_join_all(others.map(|(id, placed)| must_know(node, *id, &placed.address, version))).await?;
    raise(node, &placement, version).await
}

/// Commits a version that all nodes of `asked` know. Fails if the cluster has other nodes by then.
pub async fn raise(node: &NodeContext, asked: &Placement, version: u32) -> Result<(), ErrorReply> {
    let change = |present: &mut u32, _: &mut Vec<WriteOp>, reads: &mut Vec<Read>| {
        if *present >= version {
            return Ok(false);
        }
        if system::read::<Placement>(node, PLACEMENT_KEY, reads)?.nodes != asked.nodes {
            let reason = "the nodes changed while they were asked for their versions".into();
            return Err(ErrorReply::Unavailable { reason });
        }
        *present = version;
        Ok(true)
    };
    system::update_reading(node, PROTOCOL_KEY, change).await?;
    node.protocol().fetch_max(version, Ordering::Relaxed);
    Ok(())
}

async fn must_know(
    node: &NodeContext,
    peer: NodeId,
    address: &str,
    version: u32,
) -> Result<(), ErrorReply> {
    let needs = "this request needs a newer version of Aspen on all nodes";
    match node.opener().net(ShardId::SYSTEM).peer(address).protocol().await {
        Some(knows) if knows >= version => Ok(()),
        Some(_) => Err(ErrorReply::Invalid { reason: format!("{needs}: upgrade {peer}") }),
        None => {
            let reason = format!("{needs}, and {peer} does not answer: start it, or remove it");
            Err(ErrorReply::Unavailable { reason })
        }
    }
}
