//! The address of this node, when it is another one than the placement map has.
//!
//! ```text
//! n1 starts at a new address   tells each member that it can reach: n1 is here now
//!                              each answers where it reaches the others: n1 tells these too
//!                              changes the map, as soon as the system group has a majority
//! ```
//!
//! The first two steps give the third its majority if most nodes have moved: members that know each other's
//! old addresses alone would never meet. One member that all of them reach is enough. What a member says of
//! another one is only a place to ask. Promises that only the holder of a node's key can move the node.
//! Leaves out how members are reached (`context/access.rs`).

use std::collections::BTreeSet;

use aspen_core::codec::{decode, encode};
use aspen_core::ids::ShardId;
use aspen_core::placement::Placement;
use aspen_net::{NetError, PeerAddr, Purpose, Transport};
use bytes::Bytes;
use futures::future::join;
use futures::stream::{FuturesUnordered, StreamExt};

use crate::context::NodeContext;
use crate::limits::{ADDRESSES_TOLD_MAX, MAP_ASK_WAIT, PROBE_WAIT};
use crate::peer::{Envelope, PeerError, PeerMessage, parse_address};
use crate::placement::map::update;

/// Returns true if a process with the key of `node` answers at its address. A folder that starts at another address is
/// then a copy. `stranger` is a transport with another key than the node's.
pub async fn is_running(node: &PeerAddr, stranger: &dyn Transport) -> bool {
    let asked = stranger.request(node, Purpose::Client, Bytes::new(), PROBE_WAIT).await;
    // Only the holder of the node's key can refuse in the name of the node.
    matches!(asked, Ok(_) | Err(NetError::Refused { .. }))
}

/// Tells the members, those at `hints` too, and the map where this node is. Returns true once the map has
/// the address.
pub async fn tell_address(node: &NodeContext, hints: &[PeerAddr]) -> bool {
    let address = node.address();
    let change = |placement: &mut Placement| {
        let placed = placement.nodes.get_mut(&node.id());
        let Some(placed) = placed.filter(|placed| placed.address != address) else {
            return Ok(false);
        };
        placed.address.clone_from(&address);
        Ok(true)
    };
    // Members that are dead must not delay the change.
    let ((), map) = join(tell_all(node, hints), update(node, change)).await;
    map.is_ok_and(|map| map.placement.address(node.id()) == Some(&address))
}

/// Tells the members at all addresses that this node knows, and at those that they name.
async fn tell_all(node: &NodeContext, hints: &[PeerAddr]) {
    let known = node.access().addresses().into_iter();
    let known = known.flat_map(|member| [node.access().present(&member), member]);
    let mut named: Vec<PeerAddr> = known.chain(hints.iter().copied()).collect();
    let (mut told, mut asked) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        for member in named {
            let is_other = member.id != node.opener().identity.address.id;
            if is_other && told.len() < ADDRESSES_TOLD_MAX && told.insert(member) {
                asked.push(tell(node, member));
            }
        }
        let Some(answer) = asked.next().await else { return };
        named = answer;
    }
}

/// Tells one member, and notes where that member says it is: an answer alone proves no address, for the
/// transport may know a better way to the same key. Returns the addresses that the member names.
async fn tell(node: &NodeContext, member: PeerAddr) -> Vec<PeerAddr> {
    let (cluster, shard) = (node.cluster(), ShardId::SYSTEM);
    let message = PeerMessage::Moved { address: node.address() };
    let body = encode(&Envelope { cluster, shard, message });
    let wire = &node.opener().transport.wire;
    let reply = wire.request(&member, Purpose::Raft, body, MAP_ASK_WAIT).await;
    let answer = reply.ok().and_then(|reply| decode::<Result<Vec<String>, PeerError>>(&reply).ok());
    let Some(Ok(named)) = answer else { return vec![] };
    let named: Vec<PeerAddr> = named.iter().filter_map(|address| parse_address(address)).collect();
    if let Some(present) = named.iter().find(|address| address.id == member.id) {
        node.access().note_address(*present);
    }
    named
}
