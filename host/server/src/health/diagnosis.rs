//! [`Diagnosis`]: the nodes' responses, and the facts that the checks derive from them.

use std::collections::BTreeMap;

use aspen_client::{ConsumerProgress, Timestamp};
use aspen_core::ids::{NodeId, ShardId};
use aspen_protocol::{ClusterInfo, NodeStatus, ReplicaStatus};

/// The input to the health checks.
#[derive(Debug)]
pub struct Diagnosis<'a> {
    pub info: &'a ClusterInfo,
    /// The nodes that responded.
    pub nodes: Vec<&'a NodeStatus>,
    /// Lagging replicas that have made no progress for several seconds.
    pub stalled: &'a [(NodeId, ShardId)],
    pub consumers: &'a [(String, ConsumerProgress)],
    pub now: Timestamp,
}

impl<'a> Diagnosis<'a> {
    /// Creates a diagnosis from a single sample, without information about replica progress or
    /// consumers.
    pub fn new(info: &'a ClusterInfo, nodes: Vec<&'a NodeStatus>) -> Self {
        Diagnosis { info, nodes, stalled: &[], consumers: &[], now: Timestamp::default() }
    }

    /// Returns the summary line for a healthy cluster.
    pub fn healthy_summary(&self) -> String {
        let nodes = self.nodes.len();
        let shards = self.info.shards;
        let is_fragile = nodes > 1 && self.info.placement.shards.iter().any(|it| it.now.len() < 3);
        let caveat = if is_fragile {
            "; shards with fewer than 3 replicas cannot tolerate a node failure"
        } else {
            ""
        };
        format!("cluster is healthy: nodes {nodes}, shards {shards}{caveat}")
    }

    /// Returns every replica with its node, including the system group's.
    pub fn replicas(&self) -> impl Iterator<Item = (NodeId, &'a ReplicaStatus)> {
        let of = |node: &&'a NodeStatus| {
            let id = node.node;
            let node = *node;
            node.shards.iter().chain(node.system.as_deref()).map(move |replica| (id, replica))
        };
        self.nodes.iter().flat_map(of)
    }

    /// Returns a group's most authoritative replica and its node: the self-reported leader, or else
    /// the most up-to-date replica. Returns `None` if no replica responded.
    pub fn best(&self, shard: ShardId) -> Option<(NodeId, &'a ReplicaStatus)> {
        let rank = |(node, status): &(NodeId, &ReplicaStatus)| {
            (status.leader == Some(*node), status.term, status.applied)
        };
        self.replicas().filter(|(_, it)| it.shard == shard).max_by_key(rank)
    }

    /// Returns [`Self::best`] of each shard.
    pub fn shards(&self) -> BTreeMap<ShardId, Option<(NodeId, &'a ReplicaStatus)>> {
        (0..self.info.shards).map(ShardId::new).map(|shard| (shard, self.best(shard))).collect()
    }

    /// Returns the groups that no node claims to lead, with the system group last.
    pub fn without_leader(&self) -> Vec<ShardId> {
        let leads = |(node, status): (NodeId, &ReplicaStatus)| status.leader == Some(node);
        let groups = (0..self.info.shards).map(ShardId::new).chain([ShardId::SYSTEM]);
        groups.filter(|shard| !self.best(*shard).is_some_and(leads)).collect()
    }

    /// Returns true if an election may be in progress: a group has no leader, but a quorum of its
    /// voters is responding.
    pub fn may_elect(&self) -> bool {
        self.without_leader().into_iter().any(|shard| self.has_quorum(shard))
    }

    /// Returns true if all nodes respond and the system group could have three voters but has
    /// fewer.
    pub fn needs_system_voters(&self) -> bool {
        let nodes = self.info.placement.nodes.values().filter(|node| !node.leaves).count();
        nodes >= 3 && self.unresponsive().is_empty() && self.voters(ShardId::SYSTEM).len() < 3
    }

    /// Returns the nodes of the placement map that have not answered.
    pub fn unresponsive(&self) -> Vec<NodeId> {
        let responses = |id: &NodeId| self.nodes.iter().any(|node| node.node == *id);
        self.info.placement.nodes.keys().filter(|id| !responses(id)).copied().collect()
    }

    /// Returns the running members whose applied index trails their leader's, with the lag of each.
    pub fn lagging(&self) -> impl Iterator<Item = (NodeId, &'a ReplicaStatus, u64)> {
        let leaders = self.replicas().filter(|(node, it)| it.leader == Some(*node));
        let leaders: BTreeMap<ShardId, &ReplicaStatus> =
            leaders.map(|(_, it)| (it.shard, it)).collect();
        self.replicas().filter_map(move |(node, replica)| {
            let leader = leaders.get(&replica.shard)?;
            let is_member = leader.replicas.iter().any(|(member, _)| *member == node);
            let lag = leader.applied.get().checked_sub(replica.applied.get())?;
            (lag > 0 && is_member && replica.failed.is_none()).then_some((node, replica, lag))
        })
    }

    /// Returns true if a quorum of a group's voters is running and voting.
    pub fn has_quorum(&self, shard: ShardId) -> bool {
        2 * self.missing(shard).len() < self.voters(shard).len()
    }

    /// Returns a group's voters that are down or not voting.
    pub fn missing(&self, shard: ShardId) -> Vec<NodeId> {
        let replicas = self.replicas().filter(|(_, it)| it.shard == shard);
        let working = replicas.filter(|(_, it)| it.failed.is_none() && it.lost_up_to.is_none());
        let working: Vec<NodeId> = working.map(|(node, _)| node).collect();
        self.voters(shard).into_iter().filter(|id| !working.contains(id)).collect()
    }

    /// Returns a group's voters. The system group's voters are not listed in the placement map.
    pub fn voters(&self, shard: ShardId) -> Vec<NodeId> {
        if let Some(replicas) = self.info.placement.replicas(shard) {
            return replicas.now.clone();
        }
        let members = self.best(shard).into_iter().flat_map(|(_, best)| &best.replicas);
        members.filter(|(_, votes)| *votes).map(|(node, _)| *node).collect()
    }
}

/// Formats group names, collapsing consecutive shards into ranges.
pub fn names(groups: &[ShardId]) -> String {
    let follows = |one: &ShardId, next: &ShardId| one.get().checked_add(1) == Some(next.get());
    let row = |row: &[ShardId]| match row {
        [ShardId::SYSTEM] if groups.len() == 1 => "the system group".into(),
        [ShardId::SYSTEM] => "and the system group".into(),
        [first, .., last] if row.len() > 2 => format!("{first} to {last}"),
        few => few.iter().map(ShardId::to_string).collect::<Vec<_>>().join(" "),
    };
    groups.chunk_by(follows).map(row).collect::<Vec<_>>().join(" ")
}
