//! Failures during maintenance: a replacement node dies, or a data directory is restored from an
//! older copy.
//!
//! Each scenario ends by checking the guarantee of `aspen status`: the cluster becomes healthy, and
//! a healthy cluster survives the loss of one more node. Out of scope: quorum loss
//! (`lifecycle/restore.rs`).

use std::time::Duration;

use aspen_client::{Client, Error};
use aspen_server::health::Observation;
use madsim::time::{Instant, sleep};

use super::addresses::node_address;
use super::cluster::SimCluster;
use super::invariants::liveness;
use super::join::{join, remove, until_done, until_settled};
use super::site::retry_until_ok;
use super::trace::Trace;

/// Timeout for the health checks to pass once all nodes are running.
const HEALTHY_WAIT: Duration = Duration::from_secs(60);

/// Sleeps for a random time.
pub async fn pause(ms_max: u64) {
    sleep(Duration::from_millis(rand::random_range(0..ms_max))).await;
}

/// A node fails permanently, and then its replacement also fails at an arbitrary step of the
/// membership change.
pub async fn lose_the_replacement(cluster: &SimCluster, client: &Client, trace: &Trace) {
    let (lost, spare) =
        (rand::random_range(1..=cluster.initial_members), cluster.initial_members + 1);
    let old = cluster.node_id(lost).expect("the node is an initial member");
    trace.event(format_args!("n{lost} is lost"));
    cluster.crash(lost).await;
    sleep(Duration::from_secs(2)).await;
    assert!(!problems(client).await.is_empty(), "health: no problem reported after losing n{lost}");

    let (address, never) = (node_address(spare), |_: &Error| false);
    let new = until_done("adding a node", || client.admin().add_node(&address), never).await;
    let new = new.expect("only a removal can already be complete");
    let info =
        until_settled("a new node", client, |it| it.placement.nodes.contains_key(&new)).await;
    let peers = info.placement.nodes.values().filter_map(|node| node.address.parse().ok());
    cluster.seat(spare, new, peers.collect());
    cluster.restart(spare);
    pause(6_000).await;
    if rand::random() {
        until_done("removing a node", || client.admin().remove_node(old), never).await;
        pause(2_000).await;
    }
    trace.event(format_args!("n{spare}, its replacement, is lost"));
    cluster.crash(spare).await;
    liveness::check(client, cluster.shards).await;
    remove(client, new).await;
    cluster.unseat(spare);
    join(cluster, lost, client, trace).await;
    survive_one_more(cluster, lost, client, trace).await;
}

/// A node starts from a copy of its directory that is missing acknowledged entries.
pub async fn roll_back(cluster: &SimCluster, client: &Client, trace: &Trace) {
    let (number, spare) =
        (rand::random_range(1..=cluster.initial_members), cluster.initial_members + 1);
    let node = cluster.node_id(number).expect("the node is an initial member");
    trace.event(format_args!("the directory of n{number} is copied"));
    cluster.crash(number).await;
    cluster.copy_directory(number, spare);
    cluster.restart(number);
    sleep(Duration::from_secs(3)).await;
    pause(5_000).await;

    trace.event(format_args!("n{number} is restored from the copy"));
    cluster.crash(number).await;
    // Only a leader knows what a follower has acknowledged: see docs/design/recovery.md.
    liveness::check(client, cluster.shards).await;
    cluster.seat(number, node, vec![]);
    cluster.copy_directory(spare, number);
    cluster.unseat(spare);
    cluster.restart(number);
    survive_one_more(cluster, number, client, trace).await;
}

async fn problems(client: &Client) -> Vec<String> {
    retry_until_ok(|| Observation::of(client)).await.diagnosis().problems()
}

/// Waits until all health checks pass.
pub async fn until_healthy(client: &Client) {
    let until = Instant::now() + HEALTHY_WAIT;
    loop {
        let mut problems = problems(client).await;
        // The simulator's clocks are wrong on purpose.
        problems.retain(|problem| !problem.contains("clock"));
        if problems.is_empty() {
            break;
        }
        assert!(Instant::now() < until, "health: the cluster does not recover: {problems:?}");
        sleep(Duration::from_millis(200)).await;
    }
}

/// Waits until the cluster is healthy, then stops a node other than `repaired`.
async fn survive_one_more(cluster: &SimCluster, repaired: u8, client: &Client, trace: &Trace) {
    until_healthy(client).await;
    let other = 1
        + (repaired + rand::random_range(0..cluster.initial_members - 1)) % cluster.initial_members;
    trace.event(format_args!("the cluster is healthy, and n{other} is lost"));
    cluster.crash(other).await;
    liveness::check(client, cluster.shards).await;
    cluster.restart(other);
}
