//! Zone outages and changes of the replication factor, while clients are working.
//!
//! ```text
//! zones      label the nodes, change the cluster, then lose each zone in turn
//! replicas   3 -> 5 -> 1 -> 3, or 3 -> 1 -> 5 -> 3, with a fault during each change
//! ```
//!
//! Out of scope: the placement rules for every size of zone (`core/tests/placement.rs`).

use std::time::Duration;

use aspen_client::{Client, Error};
use aspen_core::ids::{Name, ShardId};
use aspen_protocol::ClusterInfo;
use madsim::time::{Instant, sleep, timeout};

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::join::{join, remove, until_done, until_settled};
use super::operator::{pause, until_healthy};
use super::trace::Trace;

/// Timeout for replicas or leaders to reach their zones.
const MOVE_WAIT: Duration = Duration::from_secs(90);

/// The zones of five machines. Both layouts start with a quorum of shard 0 in zone `a`, and the
/// first also with a quorum of the system group.
const LAYOUTS: [[&str; 5]; 2] = [["a", "a", "a", "b", "c"], ["a", "a", "b", "b", "c"]];

/// Checks that a healthy cluster in three zones keeps serving without any one of them.
pub async fn lose_each_zone(cluster: &SimCluster, seed: u64, client: &Client, trace: &Trace) {
    liveness::check(client, cluster.shards).await;
    for (number, zone) in (1..).zip(LAYOUTS[(seed % 2) as usize]) {
        announce(cluster, number, zone).await;
    }
    pause(2_000).await;
    match seed % 3 {
        0 => announce(cluster, 2, "b").await,
        1 => change("a rebalance", || client.admin().rebalance()).await,
        _ => {
            trace.event("the only node of zone c is replaced");
            cluster.crash(5).await;
            join(cluster, 6, client, trace).await;
            announce(cluster, 6, "c").await;
            remove(client, cluster.node_id(5).expect("the node is an initial member")).await;
            cluster.unseat(5);
        }
    }
    let preferred = [name("c"), name("b")];
    let prefer = || client.admin().set_leader_zones(&preferred);
    change("setting the leader zones", prefer).await;
    for zone in ["a", "b", "c"] {
        until_healthy(client).await;
        trace.event(format_args!("zone {zone} is lost"));
        let lost = machines(cluster, zone);
        for number in &lost {
            cluster.crash(*number).await;
        }
        liveness::check(client, cluster.shards).await;
        change("a request to the system group", prefer).await;
        until_led_from(cluster, if zone == "c" { "b" } else { "c" }).await;
        lost.into_iter().for_each(|number| cluster.restart(number));
    }
}

/// Changes the replication factor of five nodes. Lowering it must succeed while a node is down.
pub async fn change_replica_count(cluster: &SimCluster, client: &Client, trace: &Trace) {
    liveness::check(client, cluster.shards).await;
    let any = || rand::random_range(1..=cluster.initial_members);
    let factors: [u8; 3] = if rand::random() { [5, 1, 3] } else { [1, 5, 3] };
    for factor in factors {
        let down = (factor < cluster.map().placement.factor && rand::random_bool(0.7)).then(any);
        if let Some(number) = down {
            cluster.crash(number).await;
        }
        trace.event(format_args!("the replication factor becomes {factor}; down: {down:?}"));
        change("a new replica count", || client.admin().force_set_replicas(factor)).await;
        pause(600).await;
        let leader = cluster.leader(ShardId::new(0)).filter(|_| rand::random());
        let victim = leader.unwrap_or_else(any);
        if Some(victim) != down {
            interrupt(cluster, victim, trace).await;
        }
        let is_done = move |info: &ClusterInfo| {
            info.placement.shards.iter().all(|shard| shard.now.len() == usize::from(factor))
        };
        until_settled("a shard with the old replica count", client, is_done).await;
        liveness::check(client, cluster.shards).await;
        down.into_iter().for_each(|number| cluster.restart(number));
    }
    until_healthy(client).await;
}

/// Cuts a machine's power or its links to the other nodes for a few seconds.
async fn interrupt(cluster: &SimCluster, number: u8, trace: &Trace) {
    if rand::random() {
        cluster.fail_power(number, rand::random_range(1..8)).await;
        pause(3_000).await;
        return cluster.restart(number);
    }
    trace.event(format_args!("n{number} is cut off"));
    for is_cut in [true, false] {
        for other in cluster.seated().into_iter().filter(|other| *other != number) {
            cluster.cut(number, other, is_cut);
            cluster.cut(other, number, is_cut);
        }
        pause(3_000).await;
    }
}

async fn change<F: Future<Output = Result<(), Error>>>(what: &str, request: impl Fn() -> F) {
    until_done(what, request, |_: &Error| false).await;
}

fn name(zone: &str) -> Name {
    Name::new(zone).expect("valid name")
}

/// Does what `aspen node --zone` does, once the machine's node has started.
async fn announce(cluster: &SimCluster, number: u8, zone: &str) {
    let announced = timeout(MOVE_WAIT, async {
        loop {
            let id = cluster.node_id(number);
            let node = cluster.nodes().into_iter().find(|node| Some(node.id()) == id);
            match node {
                Some(node) => return node.announce_zone(&name(zone)).await,
                None => sleep(Duration::from_millis(100)).await,
            }
        }
    });
    assert!(announced.await.is_ok(), "liveness: n{number} cannot announce its zone");
}

fn machines(cluster: &SimCluster, zone: &str) -> Vec<u8> {
    let (map, zone) = (cluster.map(), name(zone));
    let zone_of = |number: u8| map.placement.zone(cluster.node_id(number)?);
    cluster.seated().into_iter().filter(|number| zone_of(*number) == Some(&zone)).collect()
}

async fn until_led_from(cluster: &SimCluster, zone: &str) {
    let (until, machines) = (Instant::now() + MOVE_WAIT, machines(cluster, zone));
    for shard in (0..cluster.shards).map(ShardId::new) {
        while !cluster.leader(shard).is_some_and(|leader| machines.contains(&leader)) {
            assert!(Instant::now() < until, "zones: {shard} is not led from zone {zone}");
            sleep(Duration::from_millis(200)).await;
        }
    }
}
