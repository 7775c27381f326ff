//! Checks that concurrent clients of a real cluster observe a strictly serializable history.
//!
//! Nodes stop gracefully here, in this process; `tests/system/tests/attacks` kills real ones.

use std::time::Duration;

use aspen_tests::cluster::Cluster;
use aspen_tests::load::{Load, must_be_good};

const CLIENTS: u64 = 6;
/// Total number of client steps between node stops and restarts.
const STEPS: usize = 180;
/// Number of steps to wait for while there is no quorum. Only clients with short timeouts complete
/// steps during that time.
const STEPS_WITHOUT_MAJORITY: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn cluster_history_is_strictly_serializable_while_nodes_restart() {
    let mut cluster = Cluster::start(3).await;
    let ticket = cluster.ticket().parse().unwrap();
    let load = Load::start(ticket, CLIENTS, Duration::ZERO).await;
    load.steps(STEPS).await;
    let leader = cluster.leader().await;
    cluster.stop_node(leader).await;
    load.steps(STEPS).await;
    cluster.start_node(leader).await;
    load.steps(STEPS).await;
    // Stop the leader and one more node, so that in-flight requests get no response.
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    cluster.stop_node(other).await;
    cluster.stop_node(leader).await;
    load.steps(STEPS_WITHOUT_MAJORITY).await;
    cluster.start_node(other).await;
    cluster.start_node(leader).await;
    load.steps(STEPS).await;
    let history = load.finish().await;
    cluster.equal_digests().await;
    cluster.stop().await;
    let report = must_be_good(env!("CARGO_TARGET_TMPDIR"), "nodes_restart", &history);
    assert!(report.committed > STEPS, "clients with patience got something done: {report}");
}
