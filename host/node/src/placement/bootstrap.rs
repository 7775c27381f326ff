//! Bootstraps the cluster and its Raft groups.
//!
//! Guarantees that creating a cluster or group is idempotent, so a crash only causes a delay. Out
//! of scope: choosing the node that creates each group (`target.rs`).

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::{PLACEMENT_KEY, Placement};
use aspen_protocol::PROTOCOL_VERSION;
use snafu::ResultExt;
use tokio::time::{sleep, timeout};

use crate::error::{NodeError, RaftSnafu};
use crate::limits::{LEADER_RETRY, POLL_INTERVAL};
use crate::placement::version_gate::PROTOCOL_KEY;
use crate::replica::Replica;
use crate::replication::LocalNode;
use crate::replication::system::{update_with, write_of};

/// Creates the Raft group of a replica's shard, unless the group exists.
pub async fn create_group(
    replica: &Replica,
    members: Vec<(NodeId, String)>,
) -> Result<(), NodeError> {
    let what = "cannot create the cluster";
    let started = replica.raft.is_initialized().await;
    if started.boxed().context(RaftSnafu { what })? {
        return Ok(());
    }
    let member = |(id, address): (NodeId, String)| (id.get(), openraft::BasicNode::new(address));
    let members: BTreeMap<u64, openraft::BasicNode> = members.into_iter().map(member).collect();
    replica.raft.initialize(members).await.boxed().context(RaftSnafu { what })?;
    Ok(())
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
