//! Real nodes on links with a lasting delay, loss and the minimum MTU.
//!
//! Out of scope: latencies and election counts, which depend on the machine's load. The simulator
//! checks them, and `aspen-bench wan` measures them.

use std::io::ErrorKind;
use std::time::Duration;

use aspen_testbed::{Cluster, FAR_CLIENT, NODES, Uplink};

use crate::nodes::ASPEN;

fn cluster() -> Option<Cluster> {
    match Cluster::new(ASPEN, [Uplink::Public; NODES]) {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            println!("NOT RUN: {error}");
            None
        }
        result => Some(result.unwrap()),
    }
}

#[test]
fn process_cluster_forms_and_fails_over_at_300_ms() {
    let Some(mut cluster) = cluster() else { return };
    cluster.set_round_trip(Duration::from_millis(300));
    cluster.bootstrap(1).unwrap();
    cluster.run(FAR_CLIENT, &["put", "key", "value"]).unwrap();
    cluster.kill(cluster.leader().unwrap());
    assert_eq!(cluster.run(FAR_CLIENT, &["get", "key"]).unwrap().trim(), "value");
}

#[test]
fn process_cluster_catches_up_over_a_slow_lossy_link_with_the_minimum_mtu() {
    let Some(mut cluster) = cluster() else { return };
    cluster.network.set_mtu(1228);
    cluster.bootstrap(1).unwrap();
    let follower = (cluster.leader().unwrap() + 1) % NODES;
    cluster.kill(follower);
    cluster.import(3, 1_000_000).unwrap();
    cluster.set_round_trip(Duration::from_millis(80));
    cluster.network.set_loss(1).unwrap();
    // Each value takes two seconds, which is longer than any fixed timeout of an append.
    cluster.network.set_bandwidth(4_000_000);
    cluster.start(follower, &[]).unwrap();
    cluster.wait_for_replicas().unwrap();
}
