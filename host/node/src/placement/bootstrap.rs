//! Bootstraps the cluster and its Raft groups.
//!
//! Guarantees that creating a cluster or group is idempotent, so a crash only causes a delay. A
//! shard's group needs only a quorum of its first members. Out of scope: choosing the node that
//! campaigns first (`target.rs`).

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::{PLACEMENT_KEY, Placement};
use aspen_protocol::PROTOCOL_VERSION;
use openraft::BasicNode;
use snafu::ResultExt;
use tokio::time::{sleep, timeout};

use crate::error::{NodeError, RaftSnafu};
use crate::limits::{LEADER_RETRY, POLL_INTERVAL};
use crate::placement::version_gate::PROTOCOL_KEY;
use crate::replica::Replica;
use crate::replication::LocalNode;
use crate::replication::system::{update_with, write_of};

/// Creates the system group, unless it exists.
pub async fn create_system_group(
    replica: &Replica,
    members: Vec<(NodeId, String)>,
) -> Result<(), NodeError> {
    let what = "cannot create the cluster";
    let started = replica.raft.is_initialized().await;
    if started.boxed().context(RaftSnafu { what })? {
        return Ok(());
    }
    replica.raft.initialize(raft_nodes(members)).await.boxed().context(RaftSnafu { what })?;
    Ok(())
}

/// Gives this node's replica of `shard` its first membership, if the node is one of the group's
/// first members and has never opened the replica.
///
/// The map may be stale. A first member that starts this late cannot win an election, because every
/// later membership was committed by a quorum that remembers a longer log (see `reconcile.rs`).
pub async fn bootstrap_shard(node: &LocalNode, shard: ShardId) -> Result<(), NodeError> {
    let members = first_members(node, shard);
    let log = node.opener().log.shard(shard);
    let is_first_member = members.iter().any(|(id, _)| *id == node.id());
    let is_new = log.is_unused() && !node.opener().dir(shard).exists();
    if !is_first_member || !is_new {
        return Ok(());
    }
    let written = log.bootstrap(raft_nodes(members)).await;
    written.boxed().context(RaftSnafu { what: "cannot create the shard's Raft group" })
}

/// Returns the first members of a group, or none if this node no longer knows them.
fn first_members(node: &LocalNode, shard: ShardId) -> Vec<(NodeId, String)> {
    if shard == ShardId::SYSTEM {
        return node.opener().identity.bootstrap_members();
    }
    let map = node.map();
    let Some(replicas) = map.placement.replicas(shard) else { return vec![] };
    if replicas.changes > 0 || node.opener().log.shard(shard).generation() != replicas.generation {
        return vec![];
    }
    let mut members = map.replicas(shard);
    members.retain(|(id, _)| replicas.now.contains(id));
    members
}

fn raft_nodes(members: Vec<(NodeId, String)>) -> BTreeMap<u64, BasicNode> {
    members.into_iter().map(|(id, address)| (id.get(), BasicNode::new(address))).collect()
}

/// Writes the map and the protocol version of a new cluster, unless they have already been written.
pub async fn bootstrap_map(node: Weak<LocalNode>, placement: Placement) {
    placement.assert_valid();
    loop {
        let Some(now) = node.upgrade() else { return };
        let write = |stored: &mut Placement, also: &mut Vec<_>| {
            let is_new = *stored == Placement::default();
            if is_new {
                stored.clone_from(&placement);
                also.push(write_of(PROTOCOL_KEY, &PROTOCOL_VERSION)?);
            }
            Ok(is_new)
        };
        if update_with(&now, PLACEMENT_KEY, write).await.is_ok() {
            return;
        }
        drop(now);
        sleep(LEADER_RETRY).await;
    }
}

/// Waits up to `limit` for this node to have the map and all its assigned replicas, each with a
/// leader. Returns true on success.
pub async fn is_served(node: &LocalNode, limit: Duration) -> bool {
    let served = async {
        loop {
            let map = node.map();
            let is_led = |shard: ShardId| {
                let leader = node.replica(shard).and_then(|replica| replica.leader());
                leader.is_some() || !map.placement.hosts(node.id(), shard)
            };
            if map.epoch > 0 && node.router().all().all(is_led) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(limit, served).await.is_ok()
}
