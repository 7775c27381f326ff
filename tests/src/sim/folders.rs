//! An operator starts folders that must not start, and folders that have changed, while clients work.
//!
//! ```text
//! a copy starts beside its original        it halts
//! the node is removed; the copy starts     it runs on here, and must get no place and do no harm
//! a folder has its log and no states       its replicas come back, or it halts and a new node joins
//! all nodes but one get new addresses      they find each other through that one
//! ```
//!
//! Leaves out what the program decides from real files and tickets: it ends a removed node, and refuses a folder
//! without its log (`host/aspen/tests/process/folder.rs`).

use std::time::Duration;

use aspen_client::Client;
use aspen_core::protocol::ClusterInfo;
use aspen_store::sim_files;
use madsim::time::sleep;

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::join::{join, remove, until_settled};
use super::trace::Trace;

/// The time for which a folder may do harm: several elections.
const RUN_FOR: Duration = Duration::from_secs(5);

/// Tells the story once.
pub async fn mishandle_folders(cluster: &SimCluster, client: &Client, trace: &Trace) {
    let any = || rand::random_range(1..=cluster.founders);
    start_copy(cluster, any(), client, trace).await;
    lose_states(cluster, any(), client, trace).await;
    move_others(cluster, any(), client, trace).await;
}

async fn start_copy(cluster: &SimCluster, number: u8, client: &Client, trace: &Trace) {
    let (spare, node) = (cluster.founders + 1, cluster.node_id(number).expect("it is a founder"));
    trace.event(format_args!("the folder of n{number} is copied, and both start"));
    cluster.crash(number).await;
    cluster.copy_folder(number, spare);
    cluster.restart(number);
    sleep(Duration::from_millis(rand::random_range(500..2_000))).await;
    cluster.restart(spare);
    sleep(RUN_FOR).await;
    let halted = cluster.halted();
    assert!(halted.get(&spare).is_some_and(|why| why.contains("copy")), "folders: {halted:?}");

    trace.event(format_args!("n{number} is removed, and its copy starts"));
    remove(client, node).await;
    cluster.crash(number).await;
    cluster.crash(spare).await;
    cluster.restart(spare);
    sleep(RUN_FOR).await;
    liveness::check(client, cluster.shards).await;
    assert!(cluster.map().placement.has_removed(node), "folders: {node} is back");
    cluster.crash(spare).await;
    cluster.unseat(spare);
    join(cluster, number, client, trace).await;
}

async fn lose_states(cluster: &SimCluster, number: u8, client: &Client, trace: &Trace) {
    trace.event(format_args!("n{number} loses all states and snapshots"));
    cluster.crash(number).await;
    std::fs::remove_dir_all(cluster.states(number)).expect("the folder can be deleted");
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
    for number in (1..=cluster.founders).filter(|number| *number != stays) {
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
