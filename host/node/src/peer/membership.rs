//! The cluster's members, their operators and their current addresses.
//!
//! A node is a member if it is in the replicated placement map or, until that map has caught up
//! with this node's own join, if it was listed when the directory was created. Out of scope:
//! admitting connections (`access`).
//!
//! A member is identified by its key. Its address comes from the latest map, unless the member has
//! reported a newer one.
//!
//! A lagging replica does not know about newer members, one of which may be the leader it needs to
//! catch up from. Raft itself accepts entries from unknown leaders (Ongaro 2014, section 4.1).
//! Before permanently rejecting an unknown peer, a node therefore requests the map from known
//! members (`placement/map.rs`) and uses the newest response until its own map catches up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::{Caller, NodeId};
use aspen_core::sync::RwLock;
use aspen_net::{Address, BoxFuture, NetError, PeerAddr, PeerId, Purpose, Transport};
use bytes::Bytes;
use tokio::sync::Notify;

use crate::config::directory::Identity;
use crate::peer::client::parse_address;
use crate::peer::message::PlacementMap;

/// Maps every node that has ever joined to its operator key, which is the key of the ticket in its
/// data directory.
pub type Operators = BTreeMap<NodeId, Caller>;

/// Returns the error message for a client that uses a removed node's ticket.
pub fn removal_notice(node: NodeId) -> String {
    format!("this ticket belongs to node {node}, which was removed from the cluster")
}

/// This node's view of the cluster membership.
pub struct Membership {
    node: NodeId,
    /// This node's address, which may be newer than the one in the map.
    own: PeerAddr,
    initial_members: Members,

    /// The key of an operator with disk access, who administers only this node.
    rescuer: Option<PeerId>,
    /// The key of the ticket in this node's own directory.
    own_operator: Option<PeerId>,
    /// See [`crate::NodeOptions::admin_key`].
    admin_key: Option<PeerId>,
    /// Maps each operator key to its node and to whether that node is still a member.
    operators: RwLock<BTreeMap<PeerId, (NodeId, bool)>>,
    members: RwLock<MemberLists>,
    members_changed: Notify,
    /// Signaled when an unknown node tries to connect.
    outsider: Arc<Notify>,
}

/// The membership at a given map epoch.
#[derive(Clone, Default)]
pub struct Members {
    epoch: u64,
    /// The last node that had joined, if the membership comes from a map.
    last_node: Option<NodeId>,
    addresses: Vec<PeerAddr>,
}

#[derive(Default)]
struct MemberLists {
    /// The members according to the local map.
    own: Members,
    /// The membership reported by another member.
    reported: Members,
    /// Members whose address differs from the one in the map.
    moved: BTreeMap<PeerId, Move>,
}

/// A member that has moved.
struct Move {
    /// The member's address in the map at the time of the move. A map with a different address
    /// supersedes this record.
    from: Address,
    to: Address,
}

impl Members {
    /// Creates the initial membership from `addresses`, before a map exists.
    pub fn at(addresses: impl IntoIterator<Item = PeerAddr>) -> Self {
        Self { epoch: 0, last_node: None, addresses: addresses.into_iter().collect() }
    }

    fn find(&self, key: PeerId) -> Option<&PeerAddr> {
        self.addresses.iter().find(|address| address.id == key)
    }
}

impl From<&PlacementMap> for Members {
    fn from(map: &PlacementMap) -> Self {
        let nodes = map.placement.nodes.values();
        let addresses = nodes.filter_map(|node| parse_address(&node.address)).collect();
        Self { epoch: map.epoch, last_node: Some(map.placement.last_node), addresses }
    }
}

impl Membership {
    /// Creates the initial membership from the node's stored identity.
    pub fn new(identity: &Identity) -> Self {
        let initial_members = Members::at(identity.peers.iter().cloned());
        let rescuer = identity.rescuer;
        let own = identity.address;
        let members = RwLock::default();
        let outsider = Default::default();
        let (own_operator, (operators, members_changed)) = (identity.operator, Default::default());
        Self {
            node: identity.node,
            own,
            initial_members,
            rescuer,
            own_operator,
            admin_key: None,
            operators,
            members,
            members_changed,
            outsider,
        }
    }

    /// Gives a client key full access to this node.
    pub fn with_admin_key(self, admin_key: Option<PeerId>) -> Self {
        Self { admin_key, ..self }
    }

    /// Replaces the operators. The caller must then call [`Self::set_members`].
    pub fn set_operators(&self, operators: Operators, map: &PlacementMap) {
        let entry = |(node, key): (NodeId, Caller)| {
            (PeerId::from_bytes(*key.as_bytes()), (node, !map.placement.has_removed(node)))
        };
        *self.operators.write() = operators.into_iter().map(entry).collect();
    }

    /// Returns the node whose ticket has this key, and whether that node is a member.
    pub fn operated_by(&self, key: PeerId) -> Option<(NodeId, bool)> {
        self.operators.read().get(&key).copied()
    }

    /// Returns true if `key` belongs to a member.
    pub fn is_member(&self, key: PeerId) -> bool {
        self.current(|members| members.find(key).is_some())
    }

    /// Replaces the membership derived from the local map.
    pub fn set_members(&self, members: Members) {
        let mut lists = self.members.write();
        lists.own = members;
        self.expire_moves(&mut lists);
        self.members_changed.notify_waiters();
    }

    /// Adopts the membership reported by another member, if it is the latest.
    pub fn reported(&self, members: Members) {
        let mut lists = self.members.write();
        if members.epoch > lists.reported.epoch {
            lists.reported = members;
            self.expire_moves(&mut lists);
            self.members_changed.notify_waiters();
        }
    }

    /// Discards address changes that the map already reflects, because a member may later return to
    /// its old address.
    fn expire_moves(&self, lists: &mut MemberLists) {
        let known = self.latest(lists).addresses.clone();
        let is_new = |key: &PeerId, to: &Move| {
            known.iter().any(|known| known.id == *key && known.addr == to.from)
        };
        lists.moved.retain(|key, to| is_new(key, to));
    }

    /// Returns the addresses of the latest known members.
    pub fn addresses(&self) -> Vec<PeerAddr> {
        self.current(|members| members.addresses.clone())
    }

    /// Reads the latest known members.
    fn current<T>(&self, read: impl FnOnce(&Members) -> T) -> T {
        read(self.latest(&self.members.read()))
    }

    fn latest<'a>(&'a self, lists: &'a MemberLists) -> &'a Members {
        let latest =
            if lists.reported.epoch > lists.own.epoch { &lists.reported } else { &lists.own };
        // A new node replays old maps. All of their members may be gone, in which case it would
        // reject the leader and have no one to ask for a newer map.
        let predates_join = latest.last_node.is_some_and(|last| last < self.node);
        // Once a map defines the membership, removed bootstrap nodes lose access.
        if latest.addresses.is_empty() || predates_join { &self.initial_members } else { latest }
    }

    /// Records `at` as a member's self-reported address.
    pub fn record_address(&self, at: PeerAddr) {
        let mut lists = self.members.write();
        let Some(from) = self.latest(&lists).find(at.id).map(|known| known.addr) else { return };
        if from == at.addr {
            lists.moved.remove(&at.id)
        } else {
            lists.moved.insert(at.id, Move { from, to: at.addr })
        };
    }

    /// Returns a peer with its current address. Addresses in a Raft membership or a response may be
    /// stale.
    pub fn current_address(&self, peer: &PeerAddr) -> PeerAddr {
        if peer.id == self.own.id {
            return self.own;
        }
        let lists = self.members.read();
        let Some(known) = self.latest(&lists).find(peer.id) else { return *peer };
        let moved = lists.moved.get(&peer.id).filter(|moved| moved.from == known.addr);
        moved.map_or(*known, |moved| PeerAddr { addr: moved.to, ..*known })
    }

    /// Waits until a membership change makes `holds` false.
    pub async fn wait_while(&self, holds: impl Fn() -> bool) {
        loop {
            // Subscribe first, so that no change is missed.
            let changed = self.members_changed.notified();
            if !holds() {
                return;
            }
            changed.await;
        }
    }

    /// Returns a signal that fires whenever a node is rejected.
    pub fn refused(&self) -> Arc<Notify> {
        self.outsider.clone()
    }

    /// Returns true if the key has full access regardless of the access list: it belongs to a node
    /// or to an operator with access to a member's disk.
    pub fn is_trusted(&self, from: PeerId) -> bool {
        let operators = [self.rescuer, self.own_operator, self.admin_key];
        let is_local = from == self.own.id || operators.contains(&Some(from));
        is_local || self.is_member(from) || self.operated_by(from).is_some_and(|(_, is_in)| is_in)
    }
}

/// A transport that looks up each member's current address.
///
/// Guarantees that requests use a member's current address regardless of the one the caller
/// supplies, since Raft memberships keep the address a node joined with.
pub struct MemberTransport {
    pub wire: Arc<dyn Transport>,
    pub membership: Arc<Membership>,
}

impl Transport for MemberTransport {
    fn local(&self) -> PeerAddr {
        self.wire.local()
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        self.wire.request(&self.membership.current_address(to), purpose, body, deadline)
    }

    fn connect(&self, to: &PeerAddr, purpose: Purpose) -> BoxFuture<Result<(), NetError>> {
        self.wire.connect(&self.membership.current_address(to), purpose)
    }

    fn left(&self) -> Vec<PeerAddr> {
        self.wire.left()
    }

    fn packets_from(&self, peer: &PeerAddr, purpose: Purpose) -> u64 {
        self.wire.packets_from(&self.membership.current_address(peer), purpose)
    }

    fn round_trip(&self, peer: &PeerAddr, purpose: Purpose) -> Duration {
        self.wire.round_trip(&self.membership.current_address(peer), purpose)
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::placement::Placement;

    use super::*;

    fn at(port: u16) -> PeerAddr {
        format!("{}@127.0.0.1:{port}", "07".repeat(32)).parse().unwrap()
    }

    fn map(epoch: u64, port: u16) -> Members {
        let placement = Placement::initial([(NodeId::new(2), at(port).to_string())], 1, 1);
        Members::from(&PlacementMap { epoch, placement: placement.unwrap() })
    }

    #[test]
    fn map_from_before_the_join_does_not_replace_the_initial_members() {
        let [own, leader] = [8, 9].map(|it| PeerAddr { id: PeerId::from_bytes([it; 32]), ..at(1) });
        let mut identity = Identity::new(1, NodeId::new(4), 1, own);
        identity.peers = vec![leader, own];
        let membership = Membership::new(&identity);
        membership.set_members(map(1, 2));
        assert_eq!(membership.addresses(), [leader, own]);
        membership.set_members(Members { last_node: Some(identity.node), ..map(9, 2) });
        assert_eq!(membership.addresses(), [at(2)]);
    }

    #[test]
    fn last_reported_address_is_used_until_the_map_has_a_new_one() {
        let own = PeerAddr { id: PeerId::from_bytes([8; 32]), ..at(1) };
        let membership = Membership::new(&Identity::new(1, NodeId::new(2), 1, own));
        assert_eq!(membership.current_address(&PeerAddr { addr: at(9).addr, ..own }), own);
        assert_eq!(membership.current_address(&at(9)), at(9), "no member");
        membership.set_members(map(1, 2));
        assert_eq!(membership.current_address(&at(9)), at(2));
        membership.record_address(at(3));
        assert_eq!(membership.current_address(&at(9)), at(3));
        // Install a newer map that contains an unrelated change.
        membership.set_members(map(2, 2));
        assert_eq!(membership.current_address(&at(2)), at(3));
        membership.set_members(map(3, 4));
        assert_eq!(membership.current_address(&at(2)), at(4));
        // The newer of the local map and the reported map wins.
        membership.reported(map(5, 6));
        assert_eq!(membership.current_address(&at(2)), at(6));
        membership.set_members(map(6, 7));
        assert_eq!(membership.current_address(&at(2)), at(7));
    }
}
