//! Adds a machine to the cluster, as an additional node or as a replacement.
//!
//! Each step is retried until it succeeds, as an operator would do; a timeout fails the run. Out of
//! scope: replica moves without a membership change (`faults.rs`).

use std::time::Duration;

use aspen_client::{Client, Error};
use aspen_core::ids::NodeId;
use aspen_protocol::ClusterInfo;
use madsim::time::{sleep, timeout};

use super::addresses::node_address;
use super::cluster::{CONVERGE_WAIT, SimCluster};
use super::trace::Trace;

/// Joins machine `number`, which must be down or unused, as a new node with empty disks. Returns
/// once it has all of its assigned replicas.
pub async fn join(cluster: &SimCluster, number: u8, client: &Client, trace: &Trace) {
    if let Some(old) = cluster.node_id(number) {
        remove(client, old).await;
    }
    let (address, none) = (node_address(number), |_: &Error| false);
    let node = until_done("adding a node", || client.admin().add_node(&address), none).await;
    let node = node.expect("only a removal can already be complete");
    let is_in = move |info: &ClusterInfo| info.placement.nodes.contains_key(&node);
    let info = until_settled("an added node that is missing", client, is_in).await;
    let nodes = info.placement.nodes.values();
    cluster.seat(number, node, nodes.filter_map(|node| node.address.parse().ok()).collect());
    trace.event(format_args!("  n{number} joins as {node}"));
    cluster.restart(number);
    let has_all = move |info: &ClusterInfo| info.placement.has_arrived(node);
    until_settled("a node without its replicas", client, has_all).await;
    trace.event(format_args!("  n{number} has its replicas"));
}

/// Removes a node from the cluster if it is still a member.
pub async fn remove(client: &Client, node: NodeId) {
    until_done("removing a node", || client.admin().force_remove_node(node), is_gone).await;
    let is_out = move |info: &ClusterInfo| !info.placement.nodes.contains_key(&node);
    until_settled("a removed node", client, is_out).await;
}

fn is_gone(error: &Error) -> bool {
    error.to_string().contains("not found")
}

/// Retries a placement change until it succeeds or the error shows that it was already applied.
pub async fn until_done<T, F>(
    what: &str,
    change: impl Fn() -> F,
    is_done: impl Fn(&Error) -> bool,
) -> Option<T>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut last = None;
    let attempts = async {
        loop {
            match change().await {
                Ok(done) => return Some(done),
                Err(error) if is_done(&error) => return None,
                Err(error) => last = Some(error.to_string()),
            }
            sleep(Duration::from_millis(200)).await;
        }
    };
    let done = timeout(CONVERGE_WAIT, attempts).await;
    done.unwrap_or_else(|_| {
        panic!("liveness: {what} did not finish within {CONVERGE_WAIT:?}: {last:?}")
    })
}

/// Waits until the placement map reaches the desired state.
pub async fn until_settled(
    what: &str,
    client: &Client,
    is_there: impl Fn(&ClusterInfo) -> bool + Copy,
) -> ClusterInfo {
    let waits = async {
        loop {
            match client.admin().wait_for_placement(is_there).await {
                Ok(info) => return info,
                Err(_) => sleep(Duration::from_millis(200)).await,
            }
        }
    };
    let settled = timeout(CONVERGE_WAIT, waits).await;
    settled.unwrap_or_else(|_| panic!("liveness: there is {what} after {CONVERGE_WAIT:?}"))
}
