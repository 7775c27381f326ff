//! The registry of running nodes in a simulated cluster, shared by the machines and the monitors.
//!
//! Out of scope: starting (`boot.rs`) and stopping (`cluster.rs`) nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aspen_core::ids::{LayoutId, NodeId, ShardId};
use aspen_node::ShardedRaftNode;
use aspen_protocol::ReplicaStatus;

/// The running nodes, and the reasons why others halted. Clones share the same state.
#[derive(Clone, Default)]
pub struct RunningNodes(Arc<Mutex<Nodes>>);

/// See [`RunningNodes`].
#[derive(Default)]
pub struct Nodes {
    /// Running nodes by machine number.
    pub nodes: BTreeMap<u8, Arc<ShardedRaftNode>>,
    pub logs: BTreeMap<u8, aspen_store::Log>,
    /// The reason why each halted node refused to start.
    pub halted: BTreeMap<u8, String>,
    /// The node, if any, that is made to diverge by leaking its clock into function results.
    pub diverging: Option<NodeId>,
}

impl RunningNodes {
    /// Locks the nodes. Do not await while holding the lock.
    pub fn lock(&self) -> MutexGuard<'_, Nodes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a node is running on machine `number`.
    pub fn started(&self, number: u8, node: Arc<ShardedRaftNode>, log: aspen_store::Log) {
        let mut running = self.lock();
        running.nodes.insert(number, node);
        running.logs.insert(number, log);
    }

    /// Records that the node on machine `number` refused to start.
    pub fn halted(&self, number: u8, reason: String) {
        self.lock().halted.insert(number, reason);
    }

    /// Returns the generation of the group to which a running node's replica belongs.
    pub fn generation(&self, id: NodeId, shard: ShardId) -> LayoutId {
        let running = self.lock();
        let found = running.nodes.iter().find(|(_, node)| node.id() == id);
        let (number, _) = found.expect("the node is running");
        running.logs[number].shard(shard).generation()
    }

    /// Returns the status of every replica.
    pub fn status(&self) -> Vec<(NodeId, ReplicaStatus)> {
        let running = self.lock();
        let of_node = |node: &Arc<ShardedRaftNode>| {
            let shards = groups(node);
            let status = shards.filter_map(|shard| Some((node.id(), node.shard_status(shard)?)));
            status.collect::<Vec<_>>()
        };
        running.nodes.values().flat_map(of_node).collect()
    }
}

/// Returns the shards that a node knows, including those that a reshard is filling or has emptied.
pub fn groups(node: &ShardedRaftNode) -> impl Iterator<Item = ShardId> + use<> {
    (0..node.router().shards().max(node.map().placement.shards.len() as u16)).map(ShardId::new)
}
