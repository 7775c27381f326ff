//! Handlers for node and cluster status.
//!
//! Guarantees an immediate response based on local state, which may be stale. Out of scope: replica
//! status (`replica/status.rs`).

use aspen_core::ids::ShardId;
use aspen_net::NetworkPath;
use aspen_protocol::{ClusterInfo, DiskUse, ErrorReply, NodePaths, NodeStatus};

use crate::peer::parse_address;
use crate::replica::LogBytes;
use crate::replication::LocalNode;

/// Returns this node's view of the cluster. A newly joined node whose placement map is missing or
/// predates its join returns `Unavailable`, so that the client tries another node.
pub fn cluster(node: &LocalNode) -> Result<ClusterInfo, ErrorReply> {
    let map = node.map();
    if map.placement.last_node < node.id() {
        let reason = "the node has not received the current placement map yet".into();
        return Err(ErrorReply::Unavailable { reason });
    }
    let leader = |shard| node.replica(shard).and_then(|replica| replica.live_leader());
    Ok(ClusterInfo {
        cluster: node.cluster(),
        shards: node.router().shards(),
        node: node.id(),
        epoch: map.epoch,
        placement: map.placement.clone(),
        leaders: node.router().all().map(leader).collect(),
    })
}

/// Returns the status of this node and its replicas.
pub fn status(node: &LocalNode) -> NodeStatus {
    let shards = node.groups().filter_map(|shard| node.shard_status(shard)).collect();
    let disk = disk_use(node);
    NodeStatus {
        node: node.id(),
        shards,
        profiles: node.functions().profiles(),
        system: node.shard_status(ShardId::SYSTEM).map(Box::new),
        clock_ahead_ms: node.clock().off_ms().unwrap_or(0),
        is_log_full: disk.log > disk.log_max,
        paths: paths(node),
        space: Box::new(disk.space),
        timing: Box::new(node.timing().status()),
    }
}

/// Returns how this node reaches the other members.
fn paths(node: &LocalNode) -> NodePaths {
    let wire = &node.opener().transport.wire;
    let mut paths = NodePaths { relay_error: wire.relay_error(), ..NodePaths::default() };
    for (id, member) in &node.map().placement.nodes {
        match parse_address(&member.address).and_then(|address| wire.path(address.id)) {
            Some(NetworkPath::Direct) => paths.direct.push(*id),
            Some(NetworkPath::Relayed) => paths.relayed.push(*id),
            None => {}
        }
    }
    paths
}

/// Returns this node's disk usage, including the system group's replica.
pub fn disk_use(node: &LocalNode) -> DiskUse {
    let logs: Vec<LogBytes> = node.replicas().map(|replica| replica.log_bytes()).collect();
    DiskUse {
        log: logs.iter().map(|log| log.all).sum(),
        log_max: LogBytes::all_max(&logs, node.opener().log_bytes_max),
        log_file: node.opener().log.disk_bytes(),
        states: node
            .replicas()
            .map(|replica| replica.reader.used_bytes() + replica.reader.unflushed_bytes())
            .sum(),
        state_files: node.replicas().map(|replica| replica.reader.bytes()).sum(),
        snapshots: node.replicas().map(|replica| replica.reader.snapshot_bytes()).sum(),
        space: node.space.status(),
    }
}
