//! Replaces the members that a node's name belonged to before it lost its disk.
//!
//! The node joins under a new ID, and then has its former selves removed, as `--replace` does.
//! Guarantees that the placement map alone determines what remains to be done, so a restart resumes
//! the replacement. Out of scope: whether a removal is safe, which the cluster checks.

use std::time::Duration;

use aspen_client::{Client, Error, ErrorKind};
use aspen_core::ids::NodeId;
use aspen_core::placement::Placement;
use aspen_net::PeerAddr;
use aspen_node::ShardedRaftNode;
use tokio::time::sleep;

/// How often a new node checks whether the cluster can reach it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pause between two steps of a replacement.
const STEP_PAUSE: Duration = Duration::from_secs(1);

/// Returns the latest member that has the name of the empty node `own`, and another key.
///
/// # Errors
/// Returns the reason if the cluster does not respond, or if such a member is still running.
pub async fn former_node(client: &Client, own: PeerAddr) -> Result<Option<NodeId>, String> {
    let info = client.admin().cluster().await.map_err(|error| error.to_string())?;
    let former = namesakes(&info.placement, own);
    if former.is_empty() {
        return Ok(None);
    }
    for (_, status) in client.admin().status().await {
        if let Ok(status) = status
            && former.contains(&status.node)
        {
            let name = own.addr;
            return Err(format!("{} is running with the name {name}", status.node));
        }
    }
    Ok(former.last().copied())
}

/// Removes the earlier members that have the name of `node`, which runs at `own`. Returns once they
/// have left, and every shard has its replicas again.
pub async fn replace_former_nodes(node: &ShardedRaftNode, own: PeerAddr) {
    let mut reported = String::new();
    loop {
        wait_until_reachable(node).await;
        let map = node.map();
        let mut former = namesakes(&map.placement, own);
        // A disk that was taken for lost must not evict its replacement when it returns.
        former.retain(|other| *other < node.id());
        if former.is_empty() && !lacks_replicas(&map.placement) {
            return;
        }

        // The future is boxed because it is too deeply nested for the compiler.
        if let Err(error) = Box::pin(take_step(node, &map.placement, &former)).await
            && error.to_string() != reported
        {
            reported = error.to_string();
            tracing::warn!("cannot replace the former node at {} yet: {reported}", own.addr);
        }
        sleep(STEP_PAUSE).await;
    }
}

/// Waits until `node` can take over the replicas of `replaced`, whose zone it inherits if it has
/// none. Returns false if `replaced` is not a member.
pub async fn prepare_to_replace(node: &ShardedRaftNode, replaced: NodeId) -> bool {
    wait_until_reachable(node).await;
    let map = node.map();
    if let (None, Some(zone)) = (map.placement.zone(node.id()), map.placement.zone(replaced)) {
        Box::pin(node.announce_zone(zone)).await;
    }
    // Unlike another member's map, this one cannot predate the replaced node.
    map.placement.nodes.contains_key(&replaced)
}

/// Replicas are only placed on nodes that the leader can reach.
async fn wait_until_reachable(node: &ShardedRaftNode) {
    while !node.is_led() || !node.map().placement.nodes.contains_key(&node.id()) {
        sleep(POLL_INTERVAL).await;
    }
}

async fn take_step(
    node: &ShardedRaftNode,
    placement: &Placement,
    former: &[NodeId],
) -> Result<(), Error> {
    let client = node.client().await?;
    if former.is_empty() {
        // This node did not respond during the removal, so the replicas were dropped instead.
        return Box::pin(client.admin().rebalance()).await;
    }

    // The removal of one node may be possible only after that of another.
    let mut result = Ok(());
    for other in former.iter().rev() {
        if placement.is_leaving(*other) || !prepare_to_replace(node, *other).await {
            continue;
        }
        match Box::pin(client.admin().remove_node(*other)).await {
            Ok(()) => tracing::info!("node {} is replacing node {other}", node.id()),
            // The local map is behind.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => result = Err(error),
        }
    }
    result
}

/// Returns the members that have the name of `own` and another key, in the order of their IDs.
fn namesakes(placement: &Placement, own: PeerAddr) -> Vec<NodeId> {
    let mut found = vec![];
    for (id, member) in &placement.nodes {
        if let Ok(address) = member.address.parse::<PeerAddr>()
            && address.addr == own.addr
            && address.id != own.id
        {
            found.push(*id);
        }
    }
    found
}

/// Returns true if a shard is to have fewer replicas than the nodes allow.
fn lacks_replicas(placement: &Placement) -> bool {
    let nodes = placement.nodes.values().filter(|member| !member.leaves).count();
    let wanted = usize::from(placement.factor).min(nodes);
    let mut shards = placement.shards.iter().take(placement.active_shards());
    shards.any(|replicas| replicas.target.len() < wanted)
}
