//! Announces this node's address when it differs from the one in the placement map.
//!
//! ```text
//! n1 starts at a new address   notifies each member that it can reach
//!                              each returns its addresses for the others; n1 notifies them too
//!                              updates the map once the system group has a quorum
//! ```
//!
//! If most nodes have moved, members that know only each other's old addresses cannot connect. The
//! first two steps restore the quorum that the third step needs, provided that all nodes can reach
//! one common member. Addresses relayed by other members are treated only as hints. Guarantees that
//! only the holder of a node's key can change its address. Out of scope: address lookup
//! (`peer/membership.rs`).

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_core::codec::{decode, encode};
use aspen_core::ids::ShardId;
use aspen_core::placement::Placement;
use aspen_net::{NetError, PeerAddr, PeerId, Purpose, Transport};
use aspen_protocol::{ErrorReply, Response};
use bytes::Bytes;
use futures::future::join;
use futures::stream::{FuturesUnordered, StreamExt};

use crate::limits::PEER_QUERY_WAIT;
use crate::peer::{Envelope, Membership, PeerError, PeerMessage, parse_address};
use crate::placement::map::update;
use crate::replication::LocalNode;

/// Maximum number of addresses contacted per round to announce a new address: four for each of 16
/// members. The next round starts seconds later.
const ANNOUNCE_ADDRESSES_MAX: usize = 64;

/// Timeout when probing for another process running as the same node.
const PROBE_WAIT: Duration = Duration::from_secs(2);

/// Returns true if a process holding `node`'s key responds at the node's address. This detects an
/// attempt to start a copy of a running node's data directory. `outsider` must use a different key
/// from the node.
pub async fn is_running(node: &PeerAddr, outsider: &dyn Transport) -> bool {
    let asked = outsider.request(node, Purpose::Client, Bytes::new(), PROBE_WAIT).await;
    // Even a rejection proves that the responder holds the node's key.
    matches!(asked, Ok(_) | Err(NetError::Refused { .. }))
}

/// Announces this node's address to the members, including those at `hints`, and updates the map.
/// Returns true once the map has the address.
pub async fn announce_address(node: &LocalNode, hints: &[PeerAddr]) -> bool {
    let address = node.address();
    let change = |placement: &mut Placement| {
        let placed = placement.nodes.get_mut(&node.id());
        let Some(placed) = placed.filter(|placed| placed.address != address) else {
            return Ok(false);
        };
        placed.address.clone_from(&address);
        Ok(true)
    };
    // Unreachable members must not delay the map update.
    let ((), map) = join(report_all(node, hints), update(node, change)).await;
    map.is_ok_and(|map| map.placement.address(node.id()) == Some(&address))
}

/// Notifies the members at all known addresses, and at any addresses they return.
async fn report_all(node: &LocalNode, hints: &[PeerAddr]) {
    let known = node.membership().addresses().into_iter();
    let known = known.flat_map(|member| [node.membership().current_address(&member), member]);
    let mut named: Vec<PeerAddr> = known.chain(hints.iter().copied()).collect();
    let mut reported = BTreeSet::new();
    let mut asked = FuturesUnordered::new();
    loop {
        for member in named {
            let is_other = member.id != node.opener().identity.address.id;
            if is_other && reported.len() < ANNOUNCE_ADDRESSES_MAX && reported.insert(member) {
                asked.push(report(node, member));
            }
        }
        let Some(response) = asked.next().await else { return };
        named = response;
    }
}

/// Notifies one member and records the address it reports for itself. A response does not prove
/// that the dialed address is correct, because the transport may have reached the member by another
/// route. Returns the addresses that the member knows.
async fn report(node: &LocalNode, member: PeerAddr) -> Vec<PeerAddr> {
    let cluster = node.cluster();
    let shard = ShardId::SYSTEM;
    let message = PeerMessage::Moved { address: node.address() };
    let generation = node.generation(shard);
    let body = encode(&Envelope { cluster, shard, generation, message });
    let wire = &node.opener().transport.wire;
    let reply = wire.request(&member, Purpose::Raft, body, PEER_QUERY_WAIT).await;
    let response =
        reply.ok().and_then(|reply| decode::<Result<Vec<String>, PeerError>>(&reply).ok());
    let Some(Ok(named)) = response else { return vec![] };
    let named: Vec<PeerAddr> = named.iter().filter_map(|address| parse_address(address)).collect();
    if let Some(present) = named.iter().find(|address| address.id == member.id) {
        node.membership().record_address(*present);
    }
    named
}

/// Replaces each member address with the current one.
///
/// Guarantees that responses use the addresses at which this node reaches the members. The
/// placement map and Raft memberships may still hold a member's old address, which clients could
/// not reach.
pub fn with_current_addresses(membership: &Membership, mut response: Response) -> Response {
    let renew = |address: &mut String| {
        if let Some(known) = parse_address(address) {
            *address = membership.current_address(&known).to_string();
        }
    };
    match &mut response {
        Response::Cluster(info) => {
            info.placement.nodes.values_mut().for_each(|node| renew(&mut node.address));
        }
        Response::View(view) => view.parts.iter_mut().for_each(|(_, address)| renew(address)),
        Response::Error(ErrorReply::NotLeader { leader: Some((_, address)) }) => renew(address),
        Response::Error(ErrorReply::NotHere { replicas, .. }) => {
            replicas.iter_mut().for_each(|(_, address)| renew(address));
        }
        _ => {}
    }
    response
}

/// Records the address announced by a member, which is authenticated by its key. Returns the
/// addresses of this node and the other members, since the sender may not know them.
pub fn handle_address_change(node: &LocalNode, from: PeerId, address: &str) -> Vec<String> {
    if let Some(address) = parse_address(address).filter(|address| address.id == from) {
        tracing::info!("member address changed to {address}");
        node.membership().record_address(address);
    }
    let members = node.membership().addresses().into_iter();
    let members = members.chain([node.opener().identity.address]);
    members.map(|member| node.membership().current_address(&member).to_string()).collect()
}
