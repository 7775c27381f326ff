//! Network faults between real nodes, and leaders partitioned from peers but not from clients.
//!
//! `relay` injects the faults, and `namespaces` ensures that no traffic bypasses it.

use std::net::SocketAddr;
use std::time::Duration;

use aspen_client::Client;
use aspen_tests::load::{Load, must_be_good};
use tokio_real as tokio;

use crate::namespaces::Namespaces;
use crate::nodes::{NODES, Nodes};
use crate::relay::{Relay, Weather};

const CLIENTS: u64 = 6;
/// Number of increments that must be acknowledged between changes to the network.
const ACKNOWLEDGED: usize = 40;
/// How long a deposed leader stays isolated. It must not serve reads during that time.
const ALONE: Duration = Duration::from_secs(3);

const STORM: Weather = Weather { lost: 5, doubled: 5, delayed: 10, delay_ms: 40 };

/// The direction in which a leader is partitioned.
#[derive(Clone, Copy, Debug)]
enum Direction {
    Both,
    Sending,
    Receiving,
}

#[tokio::test(flavor = "multi_thread")]
async fn process_cluster_survives_packet_loss_and_isolated_leaders() {
    let namespaces = match Namespaces::make(NODES) {
        Ok(namespaces) => namespaces,
        Err(reason) => {
            println!("NOT RUN: the test of loss and partitions: {reason}");
            return;
        }
    };
    let (mut nodes, relay) = start(&namespaces, NODES).await;
    let load = Load::start(nodes.ticket(), CLIENTS, Duration::from_millis(5)).await;
    let client = nodes.client().await;
    load.acknowledged(ACKNOWLEDGED).await;
    assert_eq!(relay.stopped(), 0, "nothing is lost in good weather");
    relay.set_weather(STORM);
    load.acknowledged(4 * ACKNOWLEDGED).await;
    assert!(relay.stopped() > 0, "the nodes do not talk through the relay");
    for direction in [Direction::Both, Direction::Sending, Direction::Receiving] {
        cut_leader_off(&nodes, &relay, &load, &client, direction).await;
    }
    relay.set_weather(Weather::default());
    cut_leader_off(&nodes, &relay, &load, &client, Direction::Both).await;
    // Two followers can reach the leader but not each other.
    let leader = nodes.leader_among(&client, &[0, 1, 2]).await;
    let (one, other) = ((leader + 1) % NODES, (leader + 2) % NODES);
    relay.cut(one, other);
    relay.cut(other, one);
    load.acknowledged(4 * ACKNOWLEDGED).await;
    relay.heal();
    nodes.kill(&[one]);
    load.acknowledged(ACKNOWLEDGED).await;
    nodes.restart(one);
    nodes.ready(one);

    load.acknowledged(ACKNOWLEDGED).await;
    client.close().await;
    let history = load.finish().await;
    nodes.must_be_equal().await;
    println!("{} datagrams were lost or met a cut", relay.stopped());
    must_be_good(env!("CARGO_TARGET_TMPDIR"), "network", &history);
    // Stop the processes before removing their network.
    drop(nodes);
    drop(namespaces);
}

/// The leader can reach only one voter, the bridge. The leader's heartbeats must not stop the
/// bridge from electing a new leader.
#[tokio::test(flavor = "multi_thread")]
async fn process_cluster_of_five_elects_a_leader_in_a_bridge_partition() {
    let namespaces = match Namespaces::make(5) {
        Ok(namespaces) => namespaces,
        Err(reason) => return println!("NOT RUN: the test of a bridge: {reason}"),
    };
    let (nodes, relay) = start(&namespaces, 5).await;
    let client = nodes.client().await;
    client.put("k", "before").await.unwrap();
    let leader = nodes.leader_among(&client, &[0, 1, 2, 3, 4]).await;
    let [bridge, a, b, alone] = [1, 2, 3, 4].map(|step| (leader + step) % 5);
    let of_alone = [leader, bridge, a, b].map(|other| (alone, other));
    for (one, other) in of_alone.into_iter().chain([(leader, a), (leader, b)]) {
        relay.cut(one, other);
        relay.cut(other, one);
    }
    nodes.leader_among(&client, &[bridge, a, b]).await;
    client.put("k", "during").await.unwrap();
    relay.heal();
    client.close().await;
    nodes.must_be_equal().await;
}

/// Starts nodes that talk through a relay.
async fn start(namespaces: &Namespaces, count: usize) -> (Nodes, Relay) {
    let mut nodes = Nodes::start_voters(count, namespaces.relay(), |_| ()).await;
    let all: Vec<usize> = (0..count).collect();
    nodes.kill(&all);
    let fronts: Vec<SocketAddr> =
        nodes.ticket().nodes().iter().map(|node| node.addr.socket().unwrap()).collect();
    let relay = Relay::start(&fronts, 5).await;
    for node in all {
        let name = namespaces.name(node);
        // The node has the namespace to itself, so the port is free.
        let socket = SocketAddr::from((namespaces.socket(node), 4001));
        nodes.move_to(node, name, socket);
        nodes.restart(node);
        nodes.ready(node);
        relay.set_node(node, socket);
    }
    (nodes, relay)
}

/// Isolates the leader until a new one has been acknowledging writes for a while.
async fn cut_leader_off(
    nodes: &Nodes,
    relay: &Relay,
    load: &Load,
    client: &Client,
    direction: Direction,
) {
    let leader = nodes.leader_among(client, &[0, 1, 2]).await;
    let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    for other in &others {
        if !matches!(direction, Direction::Receiving) {
            relay.cut(leader, *other);
        }
        if !matches!(direction, Direction::Sending) {
            relay.cut(*other, leader);
        }
    }
    println!("node {leader} is cut off: {direction:?}");
    nodes.leader_among(client, &others).await;
    tokio::time::sleep(ALONE).await;
    load.acknowledged(ACKNOWLEDGED).await;
    relay.heal();
    load.acknowledged(ACKNOWLEDGED).await;
}
