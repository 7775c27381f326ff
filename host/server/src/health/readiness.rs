//! Readiness: whether a rolling restart may continue after restarting a node.
//!
//! Guarantees that a node is ready only if its own replicas have caught up, and every group keeps
//! a quorum of caught-up voters if any one node stops. A group that is configured with fewer than
//! three replicas cannot do so, and needs all of its voters instead.
//!
//! Under load, a follower always trails its leader. It counts as caught up if it has applied what
//! the leader had applied in an earlier sample. Out of scope: the problems that a restart does not
//! make worse (`checks.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_client::{Client, Error, PeerAddr};
use aspen_core::ids::{LogIndex, NodeId, ShardId};
use aspen_protocol::{ClusterInfo, NodeStatus};
use tokio::time::sleep;

use super::diagnosis::{Diagnosis, names};

/// The time between the two samples, which is the most that a caught-up replica may lag.
const LAG_MAX: Duration = Duration::from_millis(500);

/// The fewest voters that tolerate the loss of one.
const TOLERANT_VOTERS: usize = 3;

/// Returns the reason why the node `own` is not ready, or `None` if it is.
///
/// # Errors
/// Fails if no node returns the placement map.
pub async fn unreadiness(client: &Client, own: PeerAddr) -> Result<Option<String>, Error> {
    let info = client.admin().cluster().await?;
    let earlier = sample(client).await;
    if judge(&info, own, &earlier, &earlier).is_none() {
        return Ok(None);
    }
    sleep(LAG_MAX).await;
    Ok(judge(&info, own, &earlier, &sample(client).await))
}

async fn sample(client: &Client) -> Vec<NodeStatus> {
    client.admin().status().await.into_iter().filter_map(|(_, status)| status.ok()).collect()
}

fn judge(
    info: &ClusterInfo,
    own: PeerAddr,
    earlier: &[NodeStatus],
    later: &[NodeStatus],
) -> Option<String> {
    let placement = &info.placement;
    let address = own.to_string();
    let Some((id, _)) = placement.nodes.iter().find(|(_, node)| node.address == address) else {
        return Some(format!("the placement map does not list this node at {}", own.addr));
    };
    if !placement.has_arrived(*id) {
        return Some(format!("{id} is receiving its replicas"));
    }

    let earlier = Diagnosis::new(info, earlier.iter().collect());
    let later = Diagnosis::new(info, later.iter().collect());
    let leaderless = later.without_leader();
    if !leaderless.is_empty() {
        return Some(format!("no leader for {}", names(&leaderless)));
    }

    for shard in (0..info.shards).map(ShardId::new).chain([ShardId::SYSTEM]) {
        let group = names(&[shard]);
        let applied = earlier.best(shard).map(|(_, leader)| leader.applied).unwrap_or_default();
        let current = caught_up(&later, shard, applied);
        let is_hosted = shard == ShardId::SYSTEM || placement.hosts(*id, shard);
        if is_hosted && !current.contains(id) {
            return Some(format!("{id} has not caught up with {group}"));
        }

        // During a membership change, the leader and the map list different voters.
        let members = later.best(shard).into_iter().flat_map(|(_, leader)| &leader.replicas);
        let voting = members.filter(|(_, votes)| *votes).map(|(node, _)| *node).collect();
        for voters in [later.voters(shard), voting] {
            if let Some(reason) = fragility(info, &voters, &current) {
                return Some(format!("stopping a node could stop {group}: {reason}"));
            }
        }
    }
    None
}

/// Returns the nodes whose replicas follow the current leader, and have applied `applied`.
fn caught_up(diagnosis: &Diagnosis<'_>, shard: ShardId, applied: LogIndex) -> Vec<NodeId> {
    let replicas: BTreeMap<_, _> =
        diagnosis.replicas().filter(|(_, replica)| replica.shard == shard).collect();
    let Some((leader, status)) = diagnosis.best(shard) else { return vec![] };

    let mut nodes = vec![];
    for (node, replica) in replicas {
        let is_working = replica.failed.is_none() && replica.lost_up_to.is_none();
        let follows = replica.leader == Some(leader) && replica.term == status.term;
        if is_working && follows && replica.applied >= applied {
            nodes.push(node);
        }
    }
    nodes
}

/// Returns the reason why `voters` cannot spare a node, if the cluster is configured so that they
/// could. Only the `current` nodes count.
fn fragility(info: &ClusterInfo, voters: &[NodeId], current: &[NodeId]) -> Option<String> {
    let wanted = usize::from(info.placement.factor).min(info.placement.nodes.len());
    if voters.len() < wanted.min(TOLERANT_VOTERS) {
        return Some(format!("it has {} of {wanted} voters", voters.len()));
    }

    let missing = voters.iter().filter(|voter| !current.contains(voter));
    let missing: Vec<String> = missing.map(NodeId::to_string).collect();
    if missing.is_empty() || 2 * (missing.len() + 1) < voters.len() {
        return None;
    }
    Some(format!("waiting for {}", missing.join(" and ")))
}

#[cfg(test)]
mod tests {
    use aspen_client::PeerId;
    use aspen_core::placement::Placement;
    use aspen_protocol::ReplicaStatus;

    use super::*;

    fn address(node: u8) -> PeerAddr {
        PeerAddr { id: PeerId::from_bytes([node; 32]), addr: "a:1".parse().unwrap() }
    }

    /// Judges node 2 in a cluster with a replica on each node. Node 1 leads, and had applied entry
    /// 10 in the earlier sample. `applied` has each node's later position, or 0 if it is down.
    fn reason(applied: &[u64]) -> Option<String> {
        let count = applied.len() as u8;
        let ids = || (1..=u64::from(count)).map(NodeId::new);
        let nodes = ids().zip((1..=count).map(|node| address(node).to_string()));
        let placement = Placement::initial(nodes, 1, count).unwrap();
        let node = NodeId::new(1);
        let info =
            ClusterInfo { cluster: 1, shards: 1, node, epoch: 1, placement, leaders: vec![] };
        let status = |(id, applied): (NodeId, &u64)| {
            let replica = |shard| ReplicaStatus {
                shard,
                leader: Some(node),
                applied: LogIndex::new(*applied),
                replicas: ids().map(|id| (id, true)).collect(),
                ..ReplicaStatus::default()
            };
            let system = Some(Box::new(replica(ShardId::SYSTEM)));
            NodeStatus {
                node: id,
                shards: vec![replica(ShardId::new(0))],
                system,
                ..Default::default()
            }
        };
        let running = ids().zip(applied).filter(|(_, applied)| **applied > 0);
        judge(&info, address(2), &[status((node, &10))], &running.map(status).collect::<Vec<_>>())
    }

    #[test]
    fn node_is_ready_once_it_has_what_the_leader_had_earlier() {
        assert_eq!(reason(&[20, 10, 10]), None);
        assert_eq!(reason(&[20, 9, 10]).unwrap(), "n2 has not caught up with s0");
    }

    #[test]
    fn node_is_not_ready_unless_another_can_stop() {
        let fragile = "stopping a node could stop s0: waiting for n3";
        assert_eq!(reason(&[10, 10, 0]).unwrap(), fragile);
        assert_eq!(reason(&[10, 10, 9]).unwrap(), fragile);
        assert_eq!(reason(&[10, 10, 0, 10, 10]), None);
        assert_eq!(reason(&[10, 10, 0, 0, 10]).unwrap(), format!("{fragile} and n4"));
        assert!(reason(&[0, 10, 10]).unwrap().starts_with("no leader"));
    }
}
