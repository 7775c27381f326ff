//! The lists of the nodes and clients that may talk to this node.
//!
//! A node may connect if it is in the replicated placement map or, until a map exists, if it was
//! listed when the directory was created. A client may connect if its key is in the access list
//! (`grants.rs`). Guarantees that all other peers are explicitly rejected. Out of scope:
//! per-request permissions (`authorization`); nodes have full access.
//!
//! A member is identified by its key. Its address comes from the latest map, unless the member has
//! reported a newer one.
//!
//! A lagging replica does not know about newer members, one of which may be the leader it needs to
//! catch up from. Raft itself accepts entries from unknown leaders (Ongaro 2014, section 4.1).
//! Before permanently rejecting an unknown peer, a node therefore requests the map from known
//! members (`placement/members.rs`) and uses the newest response until its own map catches up.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use aspen_core::ids::{Caller, NodeId};
use aspen_net::{Address, PeerAddr, PeerId, Purpose};
use tokio::sync::Notify;

use super::grants::Grants;
use crate::directory::Identity;
use crate::peer::{PlacementMap, parse_address};

/// The key of the ticket in the directory of each node that ever joined.
pub type Operators = BTreeMap<NodeId, Caller>;

/// Returns the error message for the ticket of a removed node.
pub fn removal_notice(node: NodeId) -> String {
    format!("this is the ticket of node {node}, which was removed from the cluster")
}

/// The current access lists.
pub struct Access {
    /// The address of this node, which may be newer than that of the map.
    own: PeerAddr,
    initial_members: Members,
    grants: Grants,
    /// The key of an operator with disk access, who administers only this node.
    rescuer: Option<PeerId>,
    /// The key of the ticket in this node's own directory.
    own_operator: Option<PeerId>,
    /// The node of each operator's key, and whether that node is a member.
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
    /// The address in the map at the time of the move. A map with a different one is newer.
    from: Address,
    to: Address,
}

impl Members {
    /// Creates the initial membership from `addresses`, before a map exists.
    pub fn at(addresses: impl IntoIterator<Item = PeerAddr>) -> Self {
        Self { epoch: 0, addresses: addresses.into_iter().collect() }
    }

    fn find(&self, key: PeerId) -> Option<&PeerAddr> {
        self.addresses.iter().find(|address| address.id == key)
    }
}

impl From<&PlacementMap> for Members {
    fn from(map: &PlacementMap) -> Self {
        let nodes = map.placement.nodes.values();
        let addresses = nodes.filter_map(|node| parse_address(&node.address)).collect();
        Self { epoch: map.epoch, addresses }
    }
}

impl Access {
    /// Creates the lists from the node's stored identity.
    pub fn new(identity: &Identity) -> Self {
        let initial_members = Members::at(identity.peers.iter().cloned());
        let (grants, rescuer) = (Grants::new(identity.clients.iter().copied()), identity.rescuer);
        let (own, members, outsider) = (identity.address, RwLock::default(), Default::default());
        let (own_operator, (operators, members_changed)) = (identity.operator, Default::default());
        Self {
            own,
            initial_members,
            grants,
            rescuer,
            own_operator,
            operators,
            members,
            members_changed,
            outsider,
        }
    }

    /// Replaces the operators. [`Self::set_members`] must follow.
    pub fn set_operators(&self, operators: Operators, map: &PlacementMap) {
        let entry = |(node, key): (NodeId, Caller)| {
            (PeerId::from_bytes(*key.as_bytes()), (node, !map.placement.has_removed(node)))
        };
        *self.operators.write().unwrap_or_else(PoisonError::into_inner) =
            operators.into_iter().map(entry).collect();
    }

    /// Returns the node whose ticket has this key, and whether that node is a member.
    pub fn operated_by(&self, key: PeerId) -> Option<(NodeId, bool)> {
        self.operators.read().unwrap_or_else(PoisonError::into_inner).get(&key).copied()
    }

    /// Returns true for the key of a member.
    pub fn is_member(&self, key: PeerId) -> bool {
        self.current(|members| members.find(key).is_some())
    }

    /// Replaces the membership derived from the local map.
    pub fn set_members(&self, members: Members) {
        let mut lists = self.members.write().expect("no panic while the lock is held");
        lists.own = members;
        self.forget_moves(&mut lists);
        self.members_changed.notify_waiters();
    }

    /// Adopts the membership reported by another member, if it is the latest.
    pub fn reported(&self, members: Members) {
        let mut lists = self.members.write().expect("no panic while the lock is held");
        if members.epoch > lists.reported.epoch {
            lists.reported = members;
            self.forget_moves(&mut lists);
            self.members_changed.notify_waiters();
        }
    }

    /// Forgets moves that are in the map: a member may move back to where it was.
    fn forget_moves(&self, lists: &mut MemberLists) {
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
        read(self.latest(&self.members.read().expect("no panic while the lock is held")))
    }

    fn latest<'a>(&'a self, lists: &'a MemberLists) -> &'a Members {
        let latest =
            if lists.reported.epoch > lists.own.epoch { &lists.reported } else { &lists.own };
        // Once a map defines the membership, removed bootstrap nodes lose access.
        if latest.addresses.is_empty() { &self.initial_members } else { latest }
    }

    /// Records `at` as a member's self-reported address.
    pub fn note_address(&self, at: PeerAddr) {
        let mut lists = self.members.write().expect("no panic while the lock is held");
        let Some(from) = self.latest(&lists).find(at.id).map(|known| known.addr) else { return };
        match from == at.addr {
            true => lists.moved.remove(&at.id),
            false => lists.moved.insert(at.id, Move { from, to: at.addr }),
        };
    }

    /// Returns a peer with its current address. Addresses in a Raft membership or a response may be
    /// stale.
    pub fn present(&self, peer: &PeerAddr) -> PeerAddr {
        if peer.id == self.own.id {
            return self.own;
        }
        let lists = self.members.read().expect("no panic while the lock is held");
        let Some(known) = self.latest(&lists).find(peer.id) else { return *peer };
        let moved = lists.moved.get(&peer.id).filter(|moved| moved.from == known.addr);
        moved.map_or(*known, |moved| PeerAddr { addr: moved.to, ..*known })
    }

    /// Returns a signal that fires whenever a node is rejected.
    pub fn refused(&self) -> Arc<Notify> {
        self.outsider.clone()
    }

    /// Returns this node's copy of the clients' permissions.
    pub fn grants(&self) -> &Grants {
        &self.grants
    }

    /// Returns true if the key has full access regardless of the access list: it belongs to a node
    /// or to an operator with access to a member's disk.
    pub fn is_trusted(&self, from: PeerId) -> bool {
        let is_local =
            from == self.own.id || [self.rescuer, self.own_operator].contains(&Some(from));
        is_local || self.is_member(from) || self.operated_by(from).is_some_and(|(_, is_in)| is_in)
    }

    /// Waits until a peer must disconnect because its permissions changed or it is no longer a
    /// member. It may reconnect.
    pub async fn dismissed(&self, from: PeerId, purpose: Purpose) {
        let lasts = || match purpose {
            Purpose::Client => self.is_trusted(from),
            Purpose::Raft | Purpose::Snapshot => self.is_member(from),
        };
        if purpose == Purpose::Client && !lasts() {
            return self.grants.changed(from).await;
        }
        loop {
            // From here on no change is missed.
            let changed = self.members_changed.notified();
            if !lasts() {
                return;
            }
            changed.await;
        }
    }

    /// Returns an error for the other side unless `from` may open a stream.
    pub fn admit(&self, from: PeerId, purpose: Purpose) -> Result<(), String> {
        let is_client = || self.grants.find(from).is_some() || self.is_trusted(from);
        match purpose {
            Purpose::Client if is_client() => Ok(()),
            Purpose::Client => Err(match self.operated_by(from) {
                Some((node, _)) => removal_notice(node),
                None => format!("key {from} is not a client of this cluster; ask for a ticket"),
            }),
            Purpose::Raft | Purpose::Snapshot if self.is_member(from) => Ok(()),
            Purpose::Raft | Purpose::Snapshot => {
                self.outsider.notify_one();
                Err(format!("key {from} is not a node of this cluster"))
            }
        }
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
        let placement = Placement::initial([(NodeId::new(1), at(port).to_string())], 1, 1);
        Members::from(&PlacementMap { epoch, placement: placement.unwrap() })
    }

    #[test]
    fn member_is_at_the_address_that_it_reported_last_until_the_map_has_another() {
        let own = PeerAddr { id: PeerId::from_bytes([8; 32]), ..at(1) };
        let access = Access::new(&Identity::new(1, NodeId::new(2), 1, own));
        assert_eq!(access.present(&PeerAddr { addr: at(9).addr, ..own }), own);
        assert_eq!(access.present(&at(9)), at(9), "no member");
        access.set_members(map(1, 2));
        assert_eq!(access.present(&at(9)), at(2));
        access.note_address(at(3));
        assert_eq!(access.present(&at(9)), at(3));
        // A newer map with an unrelated change.
        access.set_members(map(2, 2));
        assert_eq!(access.present(&at(2)), at(3));
        access.set_members(map(3, 4));
        assert_eq!(access.present(&at(2)), at(4));
        // The newer of the local map and the reported map wins.
        access.reported(map(5, 6));
        assert_eq!(access.present(&at(2)), at(6));
        access.set_members(map(6, 7));
        assert_eq!(access.present(&at(2)), at(7));
    }
}
