//! Tests that nodes agree on their Raft timeouts.

use std::time::{Duration, Instant};

use aspen_client::{Client, TimingStatus};
use aspen_tests::cluster::{Cluster, pause};

/// Waits until `count` nodes report a timing that is wanted.
async fn wait_for(client: &Client, count: usize, is_wanted: impl Fn(&TimingStatus) -> bool) {
    let until = Instant::now() + Duration::from_secs(60);
    loop {
        let all = client.admin().status().await.into_iter();
        let all: Vec<_> = all.filter_map(|(_, status)| Some(*status.ok()?.timing)).collect();
        if all.iter().filter(|timing| is_wanted(timing)).count() == count {
            return;
        }
        assert!(Instant::now() < until, "{all:?}");
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_allows_for_the_round_trip_of_one_node_until_it_is_not_needed() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let node = cluster.servers[2].as_ref().unwrap().node();
    node.set_round_trip(Some(Duration::from_millis(400)));
    wait_for(&client, 1, |it| it.is_fixed && it.heartbeat_ms >= 800).await;
    wait_for(&client, 2, |it| !it.is_fixed && it.heartbeat_ms >= 800).await;
    client.put("k", "v").await.unwrap();
    node.set_round_trip(None);
    wait_for(&client, 3, |it| it.election_ms == 1000 && it.peers.len() == 2).await;
    client.close().await;
    cluster.stop().await;
}
