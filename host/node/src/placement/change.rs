//! Operator-requested changes to the placement map.
//!
//! Guarantees that an acknowledged change is committed, and that an invitation admits only one
//! node, because the commit that adds the node also marks it as used. Out of scope: placement rules
//! (`aspen_core::placement::Placement`) and the resulting moves (`reconcile.rs`).

use std::collections::BTreeSet;
use std::sync::Mutex;

use aspen_core::ids::{Caller, NodeId, ShardId};
use aspen_core::placement::{PLACEMENT_KEY, Placement, PlacementChange, PlacementError};
use aspen_core::protocol::{ErrorReply, JoinProof};
use aspen_core::transaction::{Read, WriteOp};
use aspen_net::PeerAddr;
use futures::future::join_all;

use crate::context::{NodeContext, Operators, led_and_ready};
use crate::peer::parse_address;
use crate::placement::map::{OPERATORS_KEY, look_at_map};
use crate::protocol::{PROTOCOL_KEY, may_join};
use crate::replica::failed;
use crate::system::{latest, read, stored, update_reading, write_of};

/// Details of a request to add a node.
#[derive(Clone, Copy, Default)]
pub struct Joining {
    /// A client that may add one node.
    pub invited: Option<Caller>,
    /// The protocol version of the node.
    pub knows: Option<u32>,
    /// The key of the ticket in the node's directory.
    pub operator: Option<Caller>,
}

/// Fails unless the holder of the key in `address` has signed the proof.
pub fn check_proof(node: &NodeContext, address: &str, proof: &JoinProof) -> Result<(), ErrorReply> {
    let message = JoinProof::message(node.cluster(), address, proof.operator);
    let has_signed = |it: PeerAddr| it.id.has_signed(message.as_bytes(), &proof.signature);
    let reason = "the request to join is not signed by the key of the node".into();
    if parse_address(address).is_some_and(has_signed) {
        Ok(())
    } else {
        Err(ErrorReply::Invalid { reason })
    }
}

/// Changes the map on the system group's leader. Returns the epoch and any added node.
pub async fn change(
    node: &NodeContext,
    change: PlacementChange,
    Joining { invited, knows, operator }: Joining,
) -> Result<(u64, Option<NodeId>), ErrorReply> {
    led_and_ready(node, ShardId::SYSTEM).await?;
    look_at_map(node);
    if node.map().epoch == 0 {
        let reason = "the cluster is being founded".into();
        return Err(ErrorReply::Unavailable { reason });
    }
    let alive = match change {
        PlacementChange::AddNode { .. } => BTreeSet::new(),
        _ => alive(node).await,
    };
    let given = Mutex::new(None);
    let make = |placement: &mut Placement, also: &mut Vec<WriteOp>, reads: &mut Vec<Read>| {
        if let Some(knows) = knows {
            may_join(read::<u32>(node, PROTOCOL_KEY, reads)?, knows)?;
        }
        let before = placement.clone();
        let added = placement.change(&change, &alive).map_err(refusal)?;
        if let Some(by) = invited {
            also.push(use_invitation(node, by, added)?);
        }
        *given.lock().expect("no panic under the lock") = added;
        let mut is_changed = *placement != before;
        if let Some((added, operator)) = added.zip(operator) {
            let mut operators: Operators = read(node, OPERATORS_KEY, reads)?;
            is_changed |= operators.insert(added, operator) != Some(operator);
            also.push(write_of(OPERATORS_KEY, &operators)?);
        }
        Ok(is_changed)
    };
    let map = update_reading(node, PLACEMENT_KEY, make).await?;
    let node = given.into_inner().expect("no panic under the lock");
    Ok((map.epoch, node))
}

/// Fails if [`change`] would refuse an invited client now.
pub async fn check_invitation(
    node: &NodeContext,
    change: &PlacementChange,
    by: Caller,
) -> Result<(), ErrorReply> {
    let mut placement = latest::<Placement>(node, PLACEMENT_KEY).await?.value;
    use_invitation(node, by, placement.change(change, &BTreeSet::new()).map_err(refusal)?).map(drop)
}

/// Returns the write that records which node used an invitation. A retry finds the same id, whereas
/// a removed node that rejoins would get a new one.
fn use_invitation(
    node: &NodeContext,
    by: Caller,
    added: Option<NodeId>,
) -> Result<WriteOp, ErrorReply> {
    let name = format!("invited/{by}");
    let used: Option<NodeId> = stored(node, &name).map_err(failed)?.and_then(|used| used.value);
    if used.is_none() || used == added {
        write_of(&name, &added)
    } else {
        Err(ErrorReply::JoinUsed)
    }
}

/// Returns the nodes that are currently responding.
async fn alive(node: &NodeContext) -> BTreeSet<NodeId> {
    let map = node.map();
    let net = node.opener().net(ShardId::SYSTEM);
    let ask = |(id, address): (NodeId, String)| {
        let net = net.clone();
        async move {
            let is_alive = id == node.id() || net.peer(&address).map().await.is_some();
            is_alive.then_some(id)
        }
    };
    let asked = join_all(map.replicas(ShardId::SYSTEM).into_iter().map(ask)).await;
    asked.into_iter().flatten().collect()
}

fn refusal(error: PlacementError) -> ErrorReply {
    match error {
        PlacementError::NoNode { .. } | PlacementError::NoShard { .. } => {
            ErrorReply::NotFound { what: error.to_string() }
        }
        error => ErrorReply::Invalid { reason: error.to_string() },
    }
}
