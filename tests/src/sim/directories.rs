//! An operator starts nodes from invalid or modified data directories while clients are running.
//!
//! ```text
//! a copy starts alongside its original   it halts
//! the node is removed; the copy starts   it keeps running, but must not rejoin or cause harm
//! a directory has a log but no states    its replicas recover, or it halts and a new node joins
//! all nodes but one get new addresses    they find each other through that one
//! ```
//!
//! Out of scope: checks that depend on real files and tickets. The binary stops a removed node and
//! rejects a directory with no log (`tests/system/tests/process/directory.rs`).

use std::time::Duration;

use aspen_client::Client;
use aspen_protocol::ClusterInfo;
use aspen_store::sim_files;
use madsim::time::sleep;

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::join::{join, remove, until_settled};
use super::trace::Trace;

/// How long a node runs from an invalid directory. This is long enough for several elections.
const RUN_FOR: Duration = Duration::from_secs(5);

/// Runs the scenario once.
pub async fn mishandle_directories(cluster: &SimCluster, client: &Client, trace: &Trace) {
    let any = || rand::random_range(1..=cluster.initial_members);
    start_copy(cluster, any(), client, trace).await;
    lose_states(cluster, any(), client, trace).await;
    move_others(cluster, any(), client, trace).await;
}

async fn start_copy(cluster: &SimCluster, number: u8, client: &Client, trace: &Trace) {
    let (spare, node) = (
        cluster.initial_members + 1,
        cluster.node_id(number).expect("the node is an initial member"),
    );
    trace.event(format_args!("the directory of n{number} is copied, and both start"));
    cluster.crash(number).await;
    cluster.copy_directory(number, spare);
    cluster.restart(number);
    sleep(Duration::from_millis(rand::random_range(500..2_000))).await;
    cluster.restart(spare);
    sleep(RUN_FOR).await;
    let halted = cluster.halted();
    assert!(
        halted.get(&spare).is_some_and(|reason| reason.contains("copy")),
        "directories: {halted:?}"
    );

    trace.event(format_args!("n{number} is removed, and its copy starts"));
    remove(client, node).await;
    cluster.crash(number).await;
    cluster.crash(spare).await;
    cluster.restart(spare);
    sleep(RUN_FOR).await;
    liveness::check(client, cluster.shards).await;
    assert!(cluster.map().placement.has_removed(node), "directories: {node} is back");
    cluster.crash(spare).await;
    cluster.unseat(spare);
    join(cluster, number, client, trace).await;
}

async fn lose_states(cluster: &SimCluster, number: u8, client: &Client, trace: &Trace) {
    trace.event(format_args!("n{number} loses all states and snapshots"));
    cluster.crash(number).await;
    std::fs::remove_dir_all(cluster.states(number)).expect("the directory can be deleted");
    sim_files::lose_all(cluster.states(number)).expect("the copies can be deleted");
    cluster.restart(number);
    sleep(RUN_FOR).await;
    if cluster.halted().contains_key(&number) {
        cluster.crash(number).await;
        join(cluster, number, client, trace).await;
    }
    liveness::check(client, cluster.shards).await;
}

async fn move_others(cluster: &SimCluster, stays: u8, client: &Client, trace: &Trace) {
    trace.event(format_args!("all but n{stays} get new addresses"));
    let mut moved = vec![];
    for number in (1..=cluster.initial_members).filter(|number| *number != stays) {
        cluster.crash(number).await;
        moved.push(cluster.set_port(number, 5_000).to_string());
        cluster.restart(number);
        sleep(Duration::from_millis(rand::random_range(0..500))).await;
    }
    let has_all = |info: &ClusterInfo| {
        let is_placed =
            |address: &String| info.placement.nodes.values().any(|node| node.address == *address);
        moved.iter().all(is_placed)
    };
    until_settled("an old address in the map", client, has_all).await;
}
