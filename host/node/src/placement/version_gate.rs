//! The version gate: the protocol version that all nodes support, stored in the system group.
//!
//! A new cluster starts at its bootstrap node's version. `aspen cluster upgrade` raises the version
//! once every node supports the newer one. Until then, nodes can be downgraded.
//!
//! Guarantees that no node joins a cluster whose version it does not support. A join commits only
//! if the version is unchanged, and a new version commits only if the placement map is unchanged,
//! so the two cannot race. Out of scope: function profiles (`catalog/submit.rs`).

use aspen_core::entry::CatalogChange;
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::{PLACEMENT_KEY, Placement, PlacementChange};
use aspen_core::transaction::{Read, WriteOp};
use aspen_protocol::{ErrorReply, Request};
use futures::future::try_join_all;

use crate::replication::{LocalNode, system};

/// The key of the version in the system group.
pub const PROTOCOL_KEY: &str = "protocol";

/// Checks that the request is supported by every node, including any node that the request adds.
/// `supported` is this node's version.
pub async fn check_version(
    node: &LocalNode,
    supported: u32,
    request: &Request,
) -> Result<(), ErrorReply> {
    if let Some(supported) = of_joining_node(request) {
        return may_join(system::latest::<u32>(node, PROTOCOL_KEY).await?.value, supported);
    }
    match request {
        Request::RaiseProtocol => require(node, supported).await,
        Request::ChangeCatalog { change, .. } if let CatalogChange::SwitchProfile(_) = **change => {
            require(node, supported).await
        }
        _ => Ok(()),
    }
}

/// Returns a joining node's version, or `None` if the request does not add a node.
fn of_joining_node(request: &Request) -> Option<u32> {
    match request {
        Request::Join { version, .. } => Some(*version),
        // This request carries no protocol version, so the version gate rejects it.
        Request::Place(PlacementChange::AddNode { .. }) => Some(0),
        _ => None,
    }
}

/// Checks that a node with protocol version `supported` may join a cluster at `version`.
pub fn may_join(version: u32, supported: u32) -> Result<(), ErrorReply> {
    let reason = format!(
        "the cluster uses protocol version {version}, which this binary does not support; \
         upgrade Aspen on this node"
    );
    if supported >= version { Ok(()) } else { Err(ErrorReply::Invalid { reason }) }
}

/// Permanently raises the cluster to `version`, if needed. Fails unless every node supports that
/// version.
async fn require(node: &LocalNode, version: u32) -> Result<(), ErrorReply> {
    if system::latest::<u32>(node, PROTOCOL_KEY).await?.value >= version {
        return Ok(());
    }
    let placement = system::latest::<Placement>(node, PLACEMENT_KEY).await?.value;
    let others = placement.nodes.iter().filter(|(id, _)| **id != node.id());
    try_join_all(
        others.map(|(id, placed)| check_peer_version(node, *id, &placed.address, version)),
    )
    .await?;
    raise(node, &placement, version).await
}

/// Commits a version that all nodes in `asked` support. Fails if the node set has since changed.
pub async fn raise(node: &LocalNode, asked: &Placement, version: u32) -> Result<(), ErrorReply> {
    let change = |present: &mut u32,
                  _: &mut Vec<WriteOp>,
                  values: &system::SystemValues,
                  reads: &mut Vec<Read>| {
        if *present >= version {
            return Ok(false);
        }
        if values.read::<Placement>(PLACEMENT_KEY, reads)?.nodes != asked.nodes {
            let reason = "cluster membership changed during the version check".into();
            return Err(ErrorReply::Unavailable { reason });
        }
        *present = version;
        Ok(true)
    };
    system::update_reading(node, PROTOCOL_KEY, &[PLACEMENT_KEY], change).await.map(drop)
}

async fn check_peer_version(
    node: &LocalNode,
    peer: NodeId,
    address: &str,
    version: u32,
) -> Result<(), ErrorReply> {
    let needs = "this request requires a newer version of Aspen on all nodes";
    match node.opener().net(ShardId::SYSTEM).peer(address).protocol().await {
        Some(supported) if supported >= version => Ok(()),
        Some(_) => Err(ErrorReply::Invalid { reason: format!("{needs}: upgrade {peer}") }),
        None => {
            let reason = format!("{needs}, but {peer} is not responding; start or remove it");
            Err(ErrorReply::Unavailable { reason })
        }
    }
}
