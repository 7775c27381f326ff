//! Reads from a leader that another leader has replaced.
//!
//! ```text
//! reader   get -> n1                                  get -> n1: must return 2
//! n1       leads   | isolated                             | reconnected
//! writer                  put 2 -> n2, the new leader
//! ```
//!
//! Random faults rarely produce this order, because a client that also writes soon leaves an
//! isolated leader. Out of scope: paused leaders and leadership transfers (the system tests).

use std::time::Duration;

use aspen_client::{Client, Options};
use aspen_core::ids::ShardId;
use madsim::time::sleep;
use tokio::sync::oneshot;

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::trace::Trace;

const ROUNDS: u8 = 6;

const KEY: &str = "deposed";

/// The readers' machines are numbered from here, above those of the other clients.
const FIRST_READER: u8 = 200;

/// Checks that a client that still trusts an old leader sees the new leader's write.
pub async fn read_from_deposed_leaders(cluster: &SimCluster, client: &Client, trace: &Trace) {
    for round in 0..ROUNDS {
        liveness::check(client, cluster.shards).await;
        let (connected, is_connected) = oneshot::channel();
        let (written, is_written) = oneshot::channel();
        let read = async move |reader: Client| {
            reader.get(KEY).await.expect("deposed: a healthy shard serves a read");
            connected.send(()).expect("the scenario waits");
            is_written.await.expect("the scenario writes");
            reader.get(KEY).await.expect("deposed: a read finds the new leader")
        };
        let reader = cluster.run_client(FIRST_READER + round, Options::default(), read);
        is_connected.await.expect("the reader connects");

        let leader = cluster.leader(ShardId::new(0)).expect("a leader has just served a read");
        trace.event(format_args!("n{leader} is isolated"));
        isolate(cluster, leader, true);
        // The first attempts go to the old leader.
        while client.put(KEY, vec![round]).await.is_err() {}
        written.send(()).expect("the reader waits");

        // The old leader gets the read before it learns of its successor, or at the same time.
        sleep(Duration::from_millis(rand::random_range(0..50))).await;
        isolate(cluster, leader, false);
        let record = reader.await.expect("the reader ends");
        let value = record.map(|record| record.value.as_bytes().to_vec());
        assert_eq!(value, Some(vec![round]), "deposed: n{leader} serves a stale read");
        sleep(Duration::from_secs(3)).await;
    }
}

fn isolate(cluster: &SimCluster, node: u8, is_isolated: bool) {
    for other in cluster.up() {
        if other != node {
            cluster.cut(node, other, is_isolated);
            cluster.cut(other, node, is_isolated);
        }
    }
}
