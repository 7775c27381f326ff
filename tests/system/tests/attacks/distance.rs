//! Real nodes on links with a lasting delay, loss and the minimum MTU.
//!
//! Out of scope: latencies and election counts, which depend on the machine's load. The simulator
//! checks them, and `aspen-load wan` measures them.

use std::time::Duration;

use aspen_testbed::{Cluster, Uplink, output};

use crate::attacks::nodes::{ASPEN, NODES};

#[test]
fn process_cluster_forms_and_fails_over_at_300_ms() {
    let mut cluster = Cluster::on_network(ASPEN, &[Uplink::Public; NODES]).unwrap();
    cluster.set_round_trip(Duration::from_millis(300));
    cluster.bootstrap(1).unwrap();
    output(&mut cluster.command_on(cluster.client_host(), &["put", "key", "value"])).unwrap();
    cluster.kill(&[cluster.leader().unwrap()]).unwrap();
    assert_eq!(
        output(&mut cluster.command_on(cluster.client_host(), &["get", "key"])).unwrap().trim(),
        "value"
    );
}

#[test]
fn process_cluster_catches_up_over_a_slow_lossy_link_with_the_minimum_mtu() {
    let mut cluster = Cluster::on_network(ASPEN, &[Uplink::Public; NODES]).unwrap();
    cluster.network().set_mtu(1228);
    cluster.bootstrap(1).unwrap();
    let follower = (cluster.leader().unwrap() + 1) % NODES;
    cluster.kill(&[follower]).unwrap();
    cluster.import(3, 1_000_000).unwrap();
    cluster.set_round_trip(Duration::from_millis(80));
    cluster.network().set_loss(1);
    // Each value takes two seconds, which is longer than any fixed timeout of an append.
    cluster.network().set_bandwidth(4_000_000);
    cluster.restart(follower).unwrap();
    cluster.wait_for_equal_replicas().unwrap();
}
