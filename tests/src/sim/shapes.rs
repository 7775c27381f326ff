//! Partitions five voters in every topology that leaves a fully connected quorum.
//!
//! ```text
//! 1 --- 2 --- 3     1 is the old leader and reaches only the bridge, 2; 5 is isolated.
//!        \   /      2, 3 and 4 must elect a leader and make progress.
//!   5      4
//! ```
//!
//! Runs each topology once, with machines assigned at random. Of the 34 topologies of five
//! machines, 20 contain a triangle: three fully connected machines, which form a quorum. Clients
//! can reach all machines. Out of scope: one-way links (`faults.rs`) and topologies without a
//! triangle, where Raft does not guarantee progress.

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_client::Client;
use aspen_core::ids::ShardId;
use madsim::time::{sleep, timeout};

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::trace::Trace;

const MACHINES: usize = 5;

/// Timeout for electing a system group leader: three leader timeouts, each followed by an election.
const ELECTION_WAIT: Duration = Duration::from_secs(20);

/// A topology's working links, as pairs of machine positions with the lower one first.
type Shape = BTreeSet<(usize, usize)>;

/// Applies each topology in turn. Every shard and the system group must remain available.
pub async fn partition_in_every_shape(cluster: &SimCluster, client: &Client, trace: &Trace) {
    let shapes = shapes();
    assert_eq!(shapes.len(), 20, "number of five-node topologies with a triangle");
    for shape in shapes {
        let order = deal();
        let links = pairs().into_iter().filter(|link| !shape.contains(link));
        let cut: Vec<(u8, u8)> = links.map(|(a, b)| (order[a], order[b])).collect();
        trace.event(format_args!("cut {cut:?}"));
        set(cluster, &cut, true);
        liveness::check(client, cluster.shards).await;
        let led = timeout(ELECTION_WAIT, system_leads(cluster)).await;
        assert!(led.is_ok(), "liveness: the system group has no leader with {cut:?} cut");
        // Wait before checking, to verify that the leader is stable.
        sleep(Duration::from_millis(rand::random_range(0..3_000))).await;
        liveness::check(client, cluster.shards).await;
        set(cluster, &cut, false);
        sleep(Duration::from_millis(rand::random_range(0..2_000))).await;
    }
}

fn set(cluster: &SimCluster, links: &[(u8, u8)], is_cut: bool) {
    for (a, b) in links {
        cluster.cut(*a, *b, is_cut);
        cluster.cut(*b, *a, is_cut);
    }
}

/// Waits until the system group has a leader confirmed by a quorum.
async fn system_leads(cluster: &SimCluster) {
    let leads = |node: &std::sync::Arc<aspen_node::ShardedRaftNode>| {
        let status = node.shard_status(ShardId::SYSTEM);
        status.is_some_and(|status| status.leader == Some(node.id()))
    };
    while !cluster.nodes().iter().any(leads) {
        sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the machine numbers in random order.
fn deal() -> Vec<u8> {
    let mut left: Vec<u8> = (1..=MACHINES as u8).collect();
    let mut order = vec![];
    while !left.is_empty() {
        order.push(left.remove(rand::random_range(0..left.len())));
    }
    order
}

fn pairs() -> Vec<(usize, usize)> {
    (0..MACHINES).flat_map(|a| (a + 1..MACHINES).map(move |b| (a, b))).collect()
}

/// Returns all topologies that contain a triangle, up to isomorphism.
fn shapes() -> BTreeSet<Shape> {
    let pairs = pairs();
    let all = (0..1u32 << pairs.len()).map(|bits| {
        let has = |(at, _): &(usize, &(usize, usize))| bits >> at & 1 == 1;
        pairs.iter().enumerate().filter(has).map(|(_, link)| *link).collect::<Shape>()
    });
    let orders = orders();
    let first = |shape: Shape| {
        let placed = |order: &Vec<usize>| {
            let link =
                |(a, b): &(usize, usize)| (order[*a].min(order[*b]), order[*a].max(order[*b]));
            shape.iter().map(link).collect::<Shape>()
        };
        orders.iter().map(placed).min().expect("there is an order")
    };
    all.filter(has_triangle).map(first).collect()
}

fn has_triangle(shape: &Shape) -> bool {
    let closes = |(a, b): &(usize, usize)| {
        (b + 1..MACHINES).any(|c| shape.contains(&(*a, c)) && shape.contains(&(*b, c)))
    };
    shape.iter().any(closes)
}

/// Returns every permutation of the machines.
fn orders() -> Vec<Vec<usize>> {
    let longer = |orders: Vec<Vec<usize>>| {
        let add = |order: Vec<usize>| {
            let new = (0..MACHINES).filter(|place| !order.contains(place)).collect::<Vec<_>>();
            new.into_iter().map(move |place| [&order[..], &[place]].concat())
        };
        orders.into_iter().flat_map(add).collect()
    };
    (0..MACHINES).fold(vec![vec![]], |orders, _| longer(orders))
}
