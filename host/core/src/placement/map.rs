//! The placement map: which nodes are in the cluster, and which of them host each shard.
//!
//! ```text
//! shard   replicas now   target                         the leader of the shard changes the
//! s0      n1 n2 n3       n1 n2 n3    at rest            replicas to the target, by learners
//! s1      n1 n2 n3       n2 n3 n4    n1 moves to n4     and joint membership changes
//! ```
//!
//! The map is stored under one key in the system group, which has a replica on every node. That
//! key's version is the map's epoch. Raft membership is authoritative; the map gives each shard's
//! desired members and directs clients to them.
//!
//! Out of scope: changing the map (`change.rs`).
//!
//! Node addresses in the placement map have the format `hex@host:port`.
//!
//! The host is an IP address, or a name that is resolved on each connection attempt. A node is
//! identified by its public key alone. Out of scope: the address type (`aspen-net`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::bug::{Bug, is_injected};
use crate::ids::{LayoutId, Name, NodeId, ShardId};
use crate::placement::reshard::{Reshard, ReshardPhase, ShardLayout};
use crate::placement::router::ShardRouter;

/// The key of the placement map in the system group.
pub const PLACEMENT_KEY: &str = "placement";

/// The nodes and the replicas of each shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The target number of replicas per shard, if there are enough nodes.
    pub factor: u8,
    /// The highest node id ever assigned.
    pub last_node: NodeId,
    pub nodes: BTreeMap<NodeId, PlacedNode>,
    /// The replicas of each shard, in shard order. A shard that the current layout no longer has
    /// keeps a Raft group, because watches and retried requests still need it.
    pub shards: Vec<Replicas>,
    /// The zones that should lead the shards, most preferred first. Empty for no preference.
    pub leader_zones: Vec<Name>,
    /// Every shard layout that the cluster has had, oldest first.
    pub layouts: Vec<ShardLayout>,
    /// The latest change of the shard count, which may have ended.
    pub reshard: Option<Reshard>,
}

/// A node in the placement map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedNode {
    /// The key and address of the node, `hex@host:port`.
    pub address: String,
    /// True while the node is draining. A draining node receives no new replicas and is removed
    /// once all its replicas have moved.
    pub leaves: bool,
    /// The node's failure domain, once the node has announced one.
    pub zone: Option<Name>,
}

/// The nodes that host a shard, sorted by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicas {
    /// The current replicas, as last reported by the shard's leader.
    pub now: Vec<NodeId>,
    /// The nodes that should have a replica.
    pub target: Vec<NodeId>,
    /// The number of times that the `now` field has changed since the group was created.
    pub changes: u64,
    /// Identifies the shard's Raft group. The first is generation 0. A group that replaces a lost
    /// one takes the next layout number, and has no state from the layouts and reshards before it.
    pub generation: LayoutId,
}

impl PlacedNode {
    /// Creates the entry of a node that has just joined.
    pub fn new(address: String) -> PlacedNode {
        PlacedNode { address, ..PlacedNode::default() }
    }
}

impl Replicas {
    /// Returns the replicas of a shard's first group, which is yet to be created on `nodes`.
    pub(super) fn new(nodes: Vec<NodeId>) -> Replicas {
        Replicas { now: nodes.clone(), target: nodes, changes: 0, generation: LayoutId::FIRST }
    }

    /// True if the replicas are on their target nodes.
    pub fn is_settled(&self) -> bool {
        self.now == self.target
    }

    /// Returns all current and target nodes.
    pub fn all(&self) -> BTreeSet<NodeId> {
        self.now.iter().chain(&self.target).copied().collect()
    }
}

impl Placement {
    /// Returns the router of the current layout, or `None` if the map has not been written yet.
    pub fn router(&self) -> Option<ShardRouter> {
        self.layouts.last().map(|layout| layout.router)
    }

    /// Returns the shards that have a Raft group.
    pub fn groups(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.shards.len() as u16).map(ShardId::new)
    }

    /// True if the current layout has this shard. Any other shard owns no key.
    pub fn is_in_layout(&self, shard: ShardId) -> bool {
        self.router().is_some_and(|router| router.has(shard))
    }

    /// True if the shard is outside the layout, and too few of its nodes are `alive` for a quorum.
    /// No operation on the cluster waits for such a shard.
    pub fn is_stranded(&self, shard: ShardId, alive: &BTreeSet<NodeId>) -> bool {
        let lacks_quorum = |replicas: &Replicas| !has_majority(&replicas.now, alive);
        !self.is_in_layout(shard) && self.replicas(shard).is_some_and(lacks_quorum)
    }

    /// Returns the generation of a shard's Raft group; see [`Replicas::generation`].
    pub fn generation(&self, shard: ShardId) -> LayoutId {
        self.replicas(shard).map_or(LayoutId::FIRST, |replicas| replicas.generation)
    }

    /// Returns a number that no layout, reshard or generation has used.
    pub(super) fn next_layout_id(&self) -> LayoutId {
        let routers = self.reshard.iter().map(|job| job.change.to).chain(self.router());
        let layouts = routers.map(|router| router.layout());
        let generations = self.shards.iter().map(|replicas| replicas.generation);
        let last = layouts.chain(generations).max().unwrap_or(LayoutId::FIRST);
        LayoutId::new(last.get() + 1)
    }

    /// Returns the number of shards that have keys or are receiving them.
    pub fn active_shards(&self) -> usize {
        let copying = self.reshard.iter().filter(|job| job.phase == ReshardPhase::Copying);
        let counts = copying.map(|job| job.change.to).chain(self.router()).map(|it| it.shards());
        counts.max().map_or(0, usize::from)
    }

    pub fn replicas(&self, shard: ShardId) -> Option<&Replicas> {
        self.shards.get(usize::from(shard.get()))
    }

    /// True if `node` is a current or target replica of `shard`.
    pub fn hosts(&self, node: NodeId, shard: ShardId) -> bool {
        if is_injected(Bug::DeleteReplicaEarly) {
            return self.replicas(shard).is_some_and(|replicas| replicas.target.contains(&node));
        }
        let has = |it: &Replicas| it.now.contains(&node) || it.target.contains(&node);
        self.replicas(shard).is_some_and(has)
    }

    /// True if all replicas are on their target nodes and no node is being removed.
    pub fn is_settled(&self) -> bool {
        self.shards.iter().all(Replicas::is_settled) && !self.nodes.values().any(|it| it.leaves)
    }

    pub fn address(&self, node: NodeId) -> Option<&str> {
        Some(&self.nodes.get(&node)?.address)
    }

    /// True if `node` is being removed.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|placed| placed.leaves)
    }

    /// True if `node` has been removed; ids are never reused. False if the map predates the node.
    pub fn has_removed(&self, node: NodeId) -> bool {
        self.last_node >= node && !self.nodes.contains_key(&node)
    }

    /// True if `node` is in the map and has all its target replicas.
    pub fn has_arrived(&self, node: NodeId) -> bool {
        let waits = |shard: &Replicas| shard.target.contains(&node) && !shard.now.contains(&node);
        self.nodes.contains_key(&node) && !self.shards.iter().any(waits)
    }

    /// Returns each node's target replica count, without the shards that have been emptied.
    pub fn counts(&self) -> BTreeMap<NodeId, usize> {
        let mut counts: BTreeMap<NodeId, usize> = self.nodes.keys().map(|id| (*id, 0)).collect();
        for node in self.shards.iter().take(self.active_shards()).flat_map(|shard| &shard.target) {
            *counts.entry(*node).or_default() += 1;
        }
        counts
    }

    /// Records which nodes currently host the shard. Returns true if the set changed.
    pub fn arrived(&mut self, shard: ShardId, members: &BTreeSet<NodeId>) -> bool {
        let Some(replicas) = self.shards.get_mut(usize::from(shard.get())) else { return false };
        let members: Vec<NodeId> = members.iter().copied().collect();
        if replicas.now == members {
            return false;
        }
        replicas.now = members;
        replicas.changes += 1;
        true
    }

    /// Removes draining nodes that have no replicas left. Returns true if any were removed.
    pub fn remove_drained(&mut self) -> bool {
        let busy: BTreeSet<NodeId> = self.shards.iter().flat_map(Replicas::all).collect();
        let before = self.nodes.len();
        self.nodes.retain(|id, node| !node.leaves || busy.contains(id));
        self.nodes.len() < before
    }
}

/// True if more than half of `replicas` are on nodes that are `alive`.
pub(super) fn has_majority(replicas: &[NodeId], alive: &BTreeSet<NodeId>) -> bool {
    2 * replicas.iter().filter(|node| alive.contains(node)).count() > replicas.len()
}

/// Maximum length of a DNS host name.
const NAME_CHARS_MAX: usize = 253;

/// Returns the key in a node address, or `None` if the address is invalid.
pub fn key_of(address: &str) -> Option<&str> {
    let (key, at) = address.split_once('@')?;
    let is_key = key.len() == 64 && key.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_named = || {
        let named = at.rsplit_once(':');
        named.is_some_and(|(name, port)| is_host_name(name) && port.parse::<u16>().is_ok())
    };
    (is_key && (at.parse::<SocketAddr>().is_ok() || is_named())).then_some(key)
}

/// Returns true for a valid host name: letters, digits, `-`, `_` and `.`. The last label must not
/// be numeric, which rules out mistyped IP addresses.
pub fn is_host_name(text: &str) -> bool {
    let is_part = |part: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        !part.is_empty() && part.len() <= 63 && part.bytes().all(is_allowed)
    };
    let text = text.strip_suffix('.').unwrap_or(text);
    let last = text.rsplit('.').next().unwrap_or_default();
    text.len() <= NAME_CHARS_MAX
        && text.split('.').all(is_part)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}
