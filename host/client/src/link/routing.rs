//! The client's routing table: the last known nodes, replicas and leaders, and the node to try
//! next.
//!
//! Nodes are identified by key, and the latest map gives their addresses. A response may refer to a
//! leader by the address that the leader had when it joined.
//!
//! Guarantees that an older placement map never replaces a newer one, and that redirects to an
//! unresponsive node are ignored for [`REDIRECT_COOLDOWN`]. A node without a replica returns
//! `NotHere` with its epoch and the replicas; this is ignored if the client's map is newer. Out of
//! scope: sending requests (`link.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_net::PeerAddr;
use aspen_protocol::ClusterInfo;
use tokio::time::Instant;

use super::nearest::{Distances, is_loopback};

/// How long redirects to an unresponsive node are ignored. Followers point to a dead leader until
/// the next election, and dialing it takes seconds.
const REDIRECT_COOLDOWN: Duration = Duration::from_secs(1);

/// How long an unresponsive node is tried last when there are alternatives.
const SUSPECT_PERIOD: Duration = Duration::from_secs(30);

/// The nodes that can answer a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Target {
    AnyNode,
    /// Any replica of the shard, preferably the nearest.
    Replica(ShardId),
    /// Like `Replica`, but among the nearest prefers the leader, which applies a commit first.
    Freshest(ShardId),
    /// The leader of the shard.
    Leader(ShardId),
}

impl Target {
    /// Returns the target shard, if any.
    pub fn shard(self) -> Option<ShardId> {
        match self {
            Target::AnyNode => None,
            Target::Replica(shard) | Target::Freshest(shard) | Target::Leader(shard) => Some(shard),
        }
    }
}

/// The routing table. Invariant: `nodes` is never empty.
pub struct RoutingTable {
    /// The epoch of the map that `nodes` and `replicas` came from, or 0 if no map has been fetched
    /// yet.
    epoch: u64,
    /// The epoch of a map that is known to exist but has not been fetched yet.
    announced: u64,
    nodes: Vec<PeerAddr>,
    /// Each shard's replicas as of `epoch`. Empty until the first placement map is fetched.
    replicas: BTreeMap<ShardId, Vec<PeerAddr>>,
    leaders: BTreeMap<ShardId, PeerAddr>,
    /// The last time each node failed to respond.
    failed: BTreeMap<PeerAddr, Instant>,
    /// The node used for requests that any node can serve.
    current: PeerAddr,
    /// The index, modulo the node count, of the node to try if `current` fails.
    rotation: usize,
    distances: Distances,
}

impl RoutingTable {
    /// Creates a table whose current node is chosen at random from `nodes`.
    pub fn new(nodes: Vec<PeerAddr>) -> Self {
        assert!(!nodes.is_empty(), "a client requires at least one node");
        let rotation = rand::random_range(0..nodes.len());
        let current = nodes[rotation % nodes.len()];
        Self {
            epoch: 0,
            announced: 0,
            nodes,
            replicas: BTreeMap::new(),
            leaders: BTreeMap::new(),
            failed: BTreeMap::new(),
            current,
            rotation,
            distances: Distances::default(),
        }
    }

    /// Returns the last known nodes.
    pub fn nodes(&self) -> &[PeerAddr] {
        &self.nodes
    }

    /// Returns a leader or replica of the shard that a redirect named, but the cached map lacks.
    pub fn unlisted(&self, shard: ShardId) -> Option<PeerAddr> {
        let replicas = self.replicas.get(&shard).into_iter().flatten();
        let mut named = self.leaders.get(&shard).into_iter().chain(replicas);
        named.find(|node| self.nodes.iter().all(|listed| listed.id != node.id)).copied()
    }

    /// Returns true if a request that has failed at the nodes in `tried` needs a new map.
    pub fn needs_map(&self, target: Target, tried: &[PeerAddr]) -> bool {
        let Some(shard) = target.shard() else { return false };
        let leader = self.leaders.get(&shard);
        let replicas = self.candidates(target);
        // The shard may have moved, and the nodes that it has left may be gone.
        let may_have_moved = replicas.iter().all(|node| tried.contains(node))
            || leader.is_some_and(|leader| !replicas.contains(leader));
        match target {
            // A stale read needs no leader, so it tries the other replicas first.
            Target::Replica(_) => may_have_moved,
            Target::Freshest(_) => may_have_moved || leader.is_none(),
            Target::AnyNode | Target::Leader(_) => leader.is_none(),
        }
    }

    /// Returns true if the shard's last known leader is a node other than `node`.
    pub fn has_other_leader(&self, shard: ShardId, node: &PeerAddr) -> bool {
        self.leaders.get(&shard).is_some_and(|leader| leader != node)
    }

    /// Returns the shard's replicas other than `node`. Until the first placement map is fetched,
    /// every node is treated as a replica.
    pub fn other_replicas(&self, shard: ShardId, node: &PeerAddr) -> Vec<PeerAddr> {
        let replicas = self.replicas.get(&shard).unwrap_or(&self.nodes);
        replicas.iter().filter(|replica| *replica != node).copied().collect()
    }

    /// Records that a node reports itself as the leader of these shards.
    pub fn record_leadership(&mut self, node: &PeerAddr, shards: &[ShardId]) {
        self.leaders.extend(shards.iter().map(|shard| (*shard, *node)));
    }

    /// Records that the placement map has reached `epoch`, so that older maps are treated as stale.
    pub fn announce(&mut self, epoch: u64) {
        self.announced = self.announced.max(epoch);
    }

    /// Returns the newest known epoch of the placement map.
    pub fn known_epoch(&self) -> u64 {
        self.epoch.max(self.announced)
    }

    /// Returns the node to try: the shard's leader if known, otherwise the current or next replica.
    pub fn node_for(&self, target: Target) -> PeerAddr {
        if let Target::Leader(shard) | Target::Freshest(shard) = target
            && let Some(leader) = self.leaders.get(&shard)
        {
            return *leader;
        }
        // The client stays with one node as long as that node answers.
        let nodes = self.candidates(target);
        let current = nodes.iter().position(|node| *node == self.current);
        nodes[current.unwrap_or(self.rotation) % nodes.len()]
    }

    /// Returns the replicas of the target's shard if they are known, and otherwise all nodes.
    fn candidates(&self, target: Target) -> &[PeerAddr] {
        match target.shard().and_then(|shard| self.replicas.get(&shard)) {
            Some(replicas) if !replicas.is_empty() => replicas,
            _ => &self.nodes,
        }
    }

    /// Updates the distances to a shard's replicas. Returns the replicas that need a connection
    /// before they can be measured.
    pub fn measure(
        &mut self,
        shard: ShardId,
        round_trip: impl Fn(&PeerAddr) -> Duration,
    ) -> Vec<PeerAddr> {
        let replicas = self.replicas.get(&shard).unwrap_or(&self.nodes);
        if replicas.len() == 1 || replicas.iter().all(is_loopback) {
            return vec![];
        }
        let replicas = replicas.iter().copied();
        replicas.filter(|node| self.distances.sample(node, || round_trip(node))).collect()
    }

    /// Returns the next node for a request that any replica can serve, and adds it to `tried`.
    /// Every node is tried before any is retried, with recently failed nodes last. Each request
    /// needs its own `tried` list, because concurrent requests also advance the table's round-robin
    /// position.
    pub fn next_untried(&self, target: Target, tried: &mut Vec<PeerAddr>) -> PeerAddr {
        let nodes = self.candidates(target);
        if nodes.iter().all(|node| tried.contains(node)) {
            tried.clear();
        }
        let untried = nodes.iter().filter(|node| !tried.contains(node));

        let leader = match target {
            Target::Freshest(shard) => self.leaders.get(&shard),
            _ => None,
        };
        let healthy = untried.clone().filter(|node| self.recent_failure(node).is_none());
        let nearest = self.distances.nearest(healthy, leader);
        let preferred = nearest.unwrap_or_else(|| self.node_for(target));

        // Healthy nodes come first, the preferred one ahead of them. Then the oldest failure.
        let node = untried.min_by_key(|node| (self.recent_failure(node), **node != preferred));
        let node = node.copied().unwrap_or(preferred);
        tried.push(node);
        node
    }

    /// Returns the time at which a node failed to respond, unless that was long ago.
    fn recent_failure(&self, node: &PeerAddr) -> Option<Instant> {
        self.failed.get(node).copied().filter(|failed| failed.elapsed() < SUSPECT_PERIOD)
    }

    /// Returns all nodes, beginning with the current one.
    pub fn nodes_from_current(&self) -> Vec<PeerAddr> {
        let mut nodes = self.nodes.clone();
        let current = nodes.iter().position(|node| *node == self.current);
        nodes.rotate_left(current.unwrap_or(0));
        nodes
    }

    /// Makes a node that responded the current node, so that later requests are sent to it.
    pub fn prefer(&mut self, node: &PeerAddr) {
        self.current = self.present(*node);
    }

    /// Returns a node with its address from the latest map.
    fn present(&self, node: PeerAddr) -> PeerAddr {
        self.nodes.iter().find(|known| known.id == node.id).copied().unwrap_or(node)
    }

    /// Records that `node` responded but cannot serve the request.
    pub fn evict(&mut self, target: Target, node: &PeerAddr) {
        match target {
            // Leave the current node too. If it is partitioned, it would name this leader again.
            Target::Leader(shard) if self.leaders.get(&shard) == Some(node) => {
                self.leaders.remove(&shard);
                self.rotate();
            }
            _ => self.skip(target, node),
        }
    }

    /// Stops treating `node` as the shard's leader and as the current node.
    fn skip(&mut self, target: Target, node: &PeerAddr) {
        if let Some(shard) = target.shard()
            && self.leaders.get(&shard) == Some(node)
        {
            self.leaders.remove(&shard);
        }
        if matches!(target, Target::Replica(_) | Target::Freshest(_)) {
            self.distances.avoid(node);
        }
        self.rotation = self.rotation.wrapping_add(1);
        if self.current == *node {
            self.current = self.nodes[self.rotation % self.nodes.len()];
        }
    }

    /// Records that `node` did not respond.
    pub fn record_failure(&mut self, target: Target, node: &PeerAddr) {
        self.skip(target, node);
        self.failed.insert(*node, Instant::now());
    }

    /// Records that `node` shut down gracefully, so its shards already have new leaders.
    pub fn record_shutdown(&mut self, node: &PeerAddr) {
        self.leaders.retain(|_, leader| leader != node);
        self.distances.avoid(node);
        if self.current == *node {
            self.rotate();
        }
    }

    /// Records a redirect from `node` to `leader`. Returns true if the leader is new and can be
    /// tried immediately.
    pub fn record_redirect(
        &mut self,
        target: Target,
        node: &PeerAddr,
        leader: Option<PeerAddr>,
    ) -> bool {
        let leader = leader.map(|leader| self.present(leader));
        let leader = leader.filter(|leader| leader != node && !self.is_cooling_down(leader));
        match (target.shard(), leader) {
            // The redirect may point to the node that just failed.
            (Some(shard), Some(leader)) => self.leaders.insert(shard, leader) != Some(leader),
            _ => {
                self.evict(target, node);
                false
            }
        }
    }

    /// Records the `replicas` at `epoch` reported by a node that does not host the shard. Returns
    /// true if that map is newer than the cached one.
    ///
    /// If two nodes redirect to each other, the newer map wins. Equal epochs mean that a move is in
    /// progress.
    pub fn record_replicas(&mut self, shard: ShardId, epoch: u64, replicas: Vec<PeerAddr>) -> bool {
        let is_new = epoch > self.epoch && !replicas.is_empty();
        if epoch >= self.epoch && !replicas.is_empty() {
            self.replicas.insert(shard, replicas);
        }
        is_new
    }

    /// Like [`Self::learn`], but keeps the known leaders if the map has not changed.
    pub fn learn_if_newer(&mut self, info: &ClusterInfo) {
        if info.epoch > self.epoch {
            self.learn(info);
        }
    }

    /// Adopts a node's view of the cluster, unless its map is older than the cached one.
    pub fn learn(&mut self, info: &ClusterInfo) {
        let mut members: BTreeMap<NodeId, PeerAddr> = BTreeMap::new();
        for (id, node) in &info.placement.nodes {
            if let Ok(address) = node.address.parse() {
                members.insert(*id, address);
            }
        }
        if members.is_empty() || info.epoch < self.epoch {
            return;
        }

        self.epoch = info.epoch;
        self.nodes = members.values().copied().collect();
        self.replicas.clear();
        for (shard, replicas) in info.placement.groups().zip(&info.placement.shards) {
            let addresses = replicas.now.iter().filter_map(|id| members.get(id).copied());
            self.replicas.insert(shard, addresses.collect());
        }
        self.distances.retain(&self.nodes);
        self.failed.retain(|_, failed| failed.elapsed() < SUSPECT_PERIOD);

        // A node keeps its key, but its address may have changed.
        self.current = self.present(self.current);
        let leaders = std::mem::take(&mut self.leaders).into_iter();
        self.leaders = leaders.map(|(shard, leader)| (shard, self.present(leader))).collect();

        for (shard, leader) in info.leaders.iter().enumerate() {
            let leader = leader.and_then(|leader| members.get(&leader));
            if let Some(leader) = leader.filter(|leader| !self.is_cooling_down(leader)) {
                self.leaders.insert(ShardId::new(shard as u16), *leader);
            }
        }
    }

    /// Switches to the next node, preferring one that has not failed.
    pub fn rotate(&mut self) {
        let all = self.nodes.len();
        let mut next = (1..=all).map(|ahead| self.rotation.wrapping_add(ahead));
        let responsive = next.find(|rotation| !self.is_cooling_down(&self.nodes[rotation % all]));
        self.rotation = responsive.unwrap_or(self.rotation.wrapping_add(1));
        self.current = self.nodes[self.rotation % all];
    }

    fn is_cooling_down(&self, node: &PeerAddr) -> bool {
        self.failed.get(node).is_some_and(|failed| failed.elapsed() < REDIRECT_COOLDOWN)
    }
}
