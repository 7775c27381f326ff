//! Network faults between real nodes, and leaders partitioned from peers but not from clients.

use std::time::Duration;

use aspen_client::Client;
use aspen_testbed::{Cluster, Network, PacketFaults, Uplink};
use aspen_tests::load::{Load, must_be_good};
use tokio_real as tokio;

use crate::attacks::nodes::{ASPEN, NODES, connect, leader_among};

const CLIENTS: u64 = 6;
/// Number of increments that must be acknowledged between changes to the network.
const ACKNOWLEDGED: usize = 40;
/// How long a deposed leader stays isolated. It must not serve reads during that time.
const ALONE: Duration = Duration::from_secs(3);

const FAULTS: PacketFaults = PacketFaults { lost: 5, duplicated: 5, reordered: 10 };

/// The direction in which a leader is partitioned.
#[derive(Clone, Copy, Debug)]
enum Direction {
    Both,
    Sending,
    Receiving,
}

#[test]
fn process_cluster_survives_packet_loss_and_isolated_leaders() {
    on_client_host(NODES, async |nodes, network| {
        let load = Load::start(nodes.ticket().unwrap(), CLIENTS, Duration::from_millis(5)).await;
        let client = connect(nodes).await;
        load.acknowledged(ACKNOWLEDGED).await;
        assert_eq!(network.packets_dropped(), 0, "nothing is lost without faults");
        network.set_faults(FAULTS);
        load.acknowledged(4 * ACKNOWLEDGED).await;
        assert!(network.packets_dropped() > 0, "the nodes do not talk through the router");
        for direction in [Direction::Both, Direction::Sending, Direction::Receiving] {
            cut_leader_off(network, &load, &client, direction).await;
        }
        network.set_faults(PacketFaults::default());
        cut_leader_off(network, &load, &client, Direction::Both).await;
        // Two followers can reach the leader but not each other.
        let leader = leader_among(&client, &[0, 1, 2]).await;
        let (one, other) = ((leader + 1) % NODES, (leader + 2) % NODES);
        network.partition(|from, to| [(one, other), (other, one)].contains(&(from, to)));
        load.acknowledged(4 * ACKNOWLEDGED).await;
        network.partition(|_, _| false);
        nodes.kill(&[one]).unwrap();
        load.acknowledged(ACKNOWLEDGED).await;
        nodes.restart(one).unwrap();
        nodes.node(one).unwrap().wait_until_ready().unwrap();

        load.acknowledged(ACKNOWLEDGED).await;
        client.close().await;
        let history = load.finish().await;
        nodes.wait_for_equal_replicas().unwrap();
        println!("{} datagrams were lost or met a cut", network.packets_dropped());
        must_be_good(env!("CARGO_TARGET_TMPDIR"), "network", &history);
    });
}

/// The leader can reach only one voter, the bridge. The leader's heartbeats must not stop the
/// bridge from electing a new leader.
#[test]
fn process_cluster_of_five_elects_a_leader_in_a_bridge_partition() {
    on_client_host(5, async |nodes, network| {
        let client = connect(nodes).await;
        client.put("k", "before").await.unwrap();
        let leader = leader_among(&client, &[0, 1, 2, 3, 4]).await;
        let [bridge, a, b, alone] = [1, 2, 3, 4].map(|step| (leader + step) % 5);
        let of_alone = [leader, bridge, a, b].map(|other| (alone, other));
        let cuts = [&of_alone[..], &[(leader, a), (leader, b)]].concat();
        network.partition(|from, to| cuts.contains(&(from, to)) || cuts.contains(&(to, from)));
        leader_among(&client, &[bridge, a, b]).await;
        client.put("k", "during").await.unwrap();
        network.partition(|_, _| false);
        client.close().await;
        nodes.wait_for_equal_replicas().unwrap();
    });
}

/// Starts `count` nodes on an emulated network, and runs `test` on a client's host.
fn on_client_host(count: usize, test: impl AsyncFnOnce(&mut Cluster, &Network) + Send) {
    let mut nodes = Cluster::on_network(ASPEN, &vec![Uplink::Public; count]).unwrap();
    nodes.bootstrap(1).unwrap();
    let network = nodes.network();
    let host = nodes.client_host();
    let run = || tokio::runtime::Runtime::new().unwrap().block_on(test(&mut nodes, &network));
    network.run(host, run).unwrap();
}

/// Isolates the leader until a new one has been acknowledging writes for a while.
async fn cut_leader_off(network: &Network, load: &Load, client: &Client, direction: Direction) {
    let leader = leader_among(client, &[0, 1, 2]).await;
    let others: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
    let leaves = |from, to| from == leader && others.contains(&to);
    network.partition(|from, to| match direction {
        Direction::Both => leaves(from, to) || leaves(to, from),
        Direction::Sending => leaves(from, to),
        Direction::Receiving => leaves(to, from),
    });
    println!("node {leader} is cut off: {direction:?}");
    leader_among(client, &others).await;
    tokio::time::sleep(ALONE).await;
    load.acknowledged(ACKNOWLEDGED).await;
    network.partition(|_, _| false);
    load.acknowledged(ACKNOWLEDGED).await;
}
