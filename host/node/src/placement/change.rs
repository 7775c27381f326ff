//! Operator-requested changes to the placement map.
//!
//! Guarantees that an acknowledged change is committed, and that an invitation admits only one
//! node, because the commit that adds the node also marks the invitation as used. Out of scope:
//! placement rules (`aspen_core::placement::Placement`) and the resulting moves (`reconcile.rs`).

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_core::ids::{Caller, NodeId, ShardId};
use aspen_core::placement::{PLACEMENT_KEY, Placement, PlacementChange, PlacementError};
use aspen_core::sync::Mutex;
use aspen_core::transaction::{Read, WriteOp};
use aspen_net::{NetError, PeerAddr, Purpose};
use aspen_protocol::request::Join;
use aspen_protocol::{ErrorReply, JoinProof};
use futures::future::join_all;
use tokio::time::timeout;

use crate::peer::{LeaderRequest, Operators, PeerReplica, parse_address};
use crate::placement::map::{OPERATORS_KEY, reload_map};
use crate::placement::version_gate::{PROTOCOL_KEY, may_join};
use crate::replication::system::{SystemValues, latest, update_reading, write_of};
use crate::replication::{LocalNode, send_to_leader, synced_leader};

/// How long a group has to confirm its quorum before a node is removed. This covers an election,
/// and attempts at two nodes that are down.
const PROBE_WAIT: Duration = Duration::from_secs(6);

/// How long a node has to respond once it has missed a request. Both requests must end before the
/// client repeats its own.
const SECOND_REQUEST_WAIT: Duration = Duration::from_secs(1);

/// Details of a request to add a node.
#[derive(Clone, Copy, Default)]
pub struct Joining {
    /// The invited client, whose invitation allows it to add one node.
    pub invited: Option<Caller>,
    /// The protocol version of the node.
    pub supported: Option<u32>,
    /// The key of the ticket in the node's directory.
    pub operator: Option<Caller>,
}

/// Applies an operator's change to the map. `invited` identifies the requesting client, and is
/// `None` for an administrator.
pub async fn place(
    node: &LocalNode,
    invited: Option<Caller>,
    request: PlacementChange,
) -> Result<(u64, Option<NodeId>), ErrorReply> {
    // This request carries no protocol version, so the version gate rejects it if it adds a node.
    let supported = matches!(request, PlacementChange::AddNode { .. }).then_some(0);
    change(node, request, Joining { invited, supported, operator: None }).await
}

/// Adds a node. Returns the map's epoch, the node's id and the cluster's initial administrators.
pub async fn join(
    node: &LocalNode,
    invited: Option<Caller>,
    Join { address, version, proof, unreached }: Join,
) -> Result<(u64, NodeId, Vec<Caller>), ErrorReply> {
    check_connectivity(node, &address, &unreached).await?;
    let joining =
        Joining { invited, supported: Some(version), operator: proof.map(|it| it.operator) };
    let (epoch, added) = change(node, PlacementChange::AddNode { address }, joining).await?;
    let added = added.ok_or_else(|| ErrorReply::Invalid { reason: "no node was added".into() })?;
    let clients = node.opener().identity.clients.iter();
    Ok((epoch, added, clients.map(|key| Caller::new(*key.as_bytes())).collect()))
}

/// Fails if a running member in `unreached` cannot dial the joining node either. One direction is
/// enough, because a node behind NAT is reachable by the peers that it has dialed.
async fn check_connectivity(
    node: &LocalNode,
    address: &str,
    unreached: &[NodeId],
) -> Result<(), ErrorReply> {
    synced_leader(node, ShardId::SYSTEM).await?;
    reload_map(node).await;
    let members = node.map().replicas(ShardId::SYSTEM);
    // The retry of a join that has committed must succeed.
    if members.iter().any(|(_, member)| member == address) {
        return Ok(());
    }
    let net = &node.opener().net(ShardId::SYSTEM);
    let asked = members.into_iter().filter(|(id, _)| unreached.contains(id));
    let dials = asked.map(|(id, member)| async move {
        let is_connected = if id == node.id() {
            can_dial(node, address).await
        } else {
            net.peer(&member).can_dial(address.into()).await?
        };
        let at = parse_address(&member)?.addr;
        (!is_connected).then(|| format!("{id} ({at})"))
    });
    let isolated: Vec<String> = join_all(dials).await.into_iter().flatten().collect();
    let Some(joining) = parse_address(address).filter(|_| !isolated.is_empty()) else {
        return Ok(());
    };
    let reason = format!(
        "this node ({}) and {} cannot reach each other: check --listen, --advertise and \
         firewalls; nodes behind different NATs need a forwarded port or --relay, and a mix of \
         IPv4 and IPv6 needs wildcard --listen addresses",
        joining.addr,
        isolated.join(", ")
    );
    Err(ErrorReply::Invalid { reason })
}

/// Returns true if a joining node answers at `address`. It does not accept connections yet.
pub async fn can_dial(node: &LocalNode, address: &str) -> bool {
    let Some(joining) = parse_address(address) else { return false };
    match node.opener().transport.wire.connect(&joining, Purpose::Client).await {
        Ok(()) | Err(NetError::Refused { .. }) => true,
        Err(error) => error.is_declined(),
    }
}

/// Verifies that the joining node's proof was signed by the holder of the key in `address`.
pub fn check_proof(node: &LocalNode, address: &str, proof: &JoinProof) -> Result<(), ErrorReply> {
    let message = JoinProof::message(node.cluster(), address, proof.operator);
    let has_signed = |it: PeerAddr| it.id.has_signed(message.as_bytes(), &proof.signature);
    let reason = "the join request is not signed with the node's key".into();
    if parse_address(address).is_some_and(has_signed) {
        Ok(())
    } else {
        Err(ErrorReply::Invalid { reason })
    }
}

/// Changes the map on the system group's leader. Returns the epoch and any added node.
pub async fn change(
    node: &LocalNode,
    change: PlacementChange,
    Joining { invited, supported, operator }: Joining,
) -> Result<(u64, Option<NodeId>), ErrorReply> {
    synced_leader(node, ShardId::SYSTEM).await?;
    reload_map(node).await;
    if node.map().epoch == 0 {
        let reason = "the cluster is still bootstrapping".into();
        return Err(ErrorReply::Unavailable { reason });
    }
    let alive = match change {
        PlacementChange::AddNode { .. } | PlacementChange::LeaderZones { .. } => BTreeSet::new(),
        PlacementChange::CancelReshard => BTreeSet::new(),
        _ => alive(node).await,
    };
    let stalled = match change {
        PlacementChange::RemoveNode { node: removed, force } => {
            let groups = node.map().placement.groups_to_probe(removed, force, &alive);
            stalled_groups(node, groups).await
        }
        _ => BTreeSet::new(),
    };
    let earlier = node.map();
    let given = Mutex::new(None);
    let invitation = invited.map(invitation_key);
    let mut others = vec![PROTOCOL_KEY, OPERATORS_KEY];
    others.extend(invitation.as_deref());
    let make = |placement: &mut Placement,
                also: &mut Vec<WriteOp>,
                values: &SystemValues,
                reads: &mut Vec<Read>| {
        if let Some(supported) = supported {
            may_join(values.read::<u32>(PROTOCOL_KEY, reads)?, supported)?;
        }
        let before = placement.clone();
        let added = placement.change_probed(&change, &alive, &stalled).map_err(refusal)?;
        placement.assert_follows(&before);
        if let Some(name) = &invitation {
            also.push(use_invitation(name, values.read(name, reads)?, added)?);
        }
        *given.lock() = added;
        let mut is_changed = *placement != before;
        if let Some((added, operator)) = added.zip(operator) {
            let mut operators: Operators = values.read(OPERATORS_KEY, reads)?;
            is_changed |= operators.insert(added, operator) != Some(operator);
            also.push(write_of(OPERATORS_KEY, &operators)?);
        }
        Ok(is_changed)
    };
    let map = update_reading(node, PLACEMENT_KEY, &others, make).await?;
    for shard in map.value.groups() {
        if map.value.generation(shard) > earlier.placement.generation(shard) {
            tracing::warn!("{shard} held no keys and had no quorum; its change log is discarded");
        }
    }
    let node = given.into_inner();
    Ok((map.epoch, node))
}

/// Checks that [`change`] would currently accept the client's invitation.
pub async fn check_invitation(
    node: &LocalNode,
    change: &PlacementChange,
    by: Caller,
) -> Result<(), ErrorReply> {
    // Read the invitation first, so that the map includes any node that has used it.
    let name = invitation_key(by);
    let used = latest(node, &name).await?.value;
    let mut placement = latest::<Placement>(node, PLACEMENT_KEY).await?.value;
    let added = placement.change(change, &BTreeSet::new()).map_err(refusal)?;
    use_invitation(&name, used, added).map(drop)
}

fn invitation_key(by: Caller) -> String {
    format!("invited/{by}")
}

/// Returns the write that records which node used an invitation. The node id distinguishes a retry,
/// which has the same id, from a removed node trying to rejoin, which would get a new one.
fn use_invitation(
    name: &str,
    used: Option<NodeId>,
    added: Option<NodeId>,
) -> Result<WriteOp, ErrorReply> {
    if used.is_none() || used == added { write_of(name, &added) } else { Err(ErrorReply::JoinUsed) }
}

/// Returns the nodes that are currently responding.
async fn alive(node: &LocalNode) -> BTreeSet<NodeId> {
    let map = node.map();
    let net = node.opener().net(ShardId::SYSTEM);
    let ask = |(id, address): (NodeId, String)| {
        let net = net.clone();
        async move {
            let is_alive = id == node.id() || responds(&net.peer(&address)).await;
            is_alive.then_some(id)
        }
    };
    let asked = join_all(map.replicas(ShardId::SYSTEM).into_iter().map(ask)).await;
    asked.into_iter().flatten().collect()
}

/// Returns true if a node responds to one of two requests. A single one also fails if either node
/// pauses or their connection is replaced, and a healthy node would then be treated as lost.
pub async fn responds(peer: &PeerReplica) -> bool {
    if peer.map().await.is_some() {
        return true;
    }
    matches!(timeout(SECOND_REQUEST_WAIT, peer.map()).await, Ok(Some(_)))
}

/// Returns those of `groups` whose leader does not confirm a quorum in time.
async fn stalled_groups(node: &LocalNode, groups: Vec<ShardId>) -> BTreeSet<ShardId> {
    let probes = groups.into_iter().map(|shard| async move {
        let reply = send_to_leader(node, shard, LeaderRequest::Members, PROBE_WAIT).await;
        reply.is_none().then_some(shard)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

fn refusal(error: PlacementError) -> ErrorReply {
    match error {
        PlacementError::NoNode { .. }
        | PlacementError::NoShard { .. }
        | PlacementError::NoZone { .. } => ErrorReply::NotFound { what: error.to_string() },
        error => ErrorReply::Invalid { reason: error.to_string() },
    }
}
