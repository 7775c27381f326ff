//! Nodes that stop in good order under load, and reads when too many have stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use aspen_client::{Client, Options, stale};
use aspen_core::placement::ShardRouter;
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;
use tokio::task::JoinSet;

const SHARDS: u16 = 8;

/// The shortest time until nodes elect a leader by themselves: in the test much longer than a hand-over takes on a
/// machine with much other work.
const ELECTION: Duration = Duration::from_secs(10);

/// The longest time that a write may take while a node stops: less than an election, and than the 3 s after which
/// a client gives up to dial a node that has stopped. A hand-over takes some milliseconds.
const STALL_MAX: Duration = Duration::from_millis(2_500);

/// Returns a key of each shard.
fn keys() -> Vec<String> {
    let router = ShardRouter::new(SHARDS).unwrap();
    let of = |shard| {
        let mut keys = (0..).map(|number| format!("k{number}"));
        keys.find(|key| router.shard(key.as_bytes()) == shard).unwrap()
    };
    router.all().map(of).collect()
}

/// Writes a key again and again; returns the longest time that a write took.
async fn write(client: Client, key: String, is_over: Arc<AtomicBool>) -> Duration {
    let mut longest = Duration::ZERO;
    while !is_over.load(Ordering::Relaxed) {
        let begun = Instant::now();
        client.put(&key, "v").await.unwrap();
        longest = longest.max(begun.elapsed());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    longest
}

/// Before, clients stood still for 3 to 4 s: a stopping node refused its clients before it gave its leads
/// away, took leads back from nodes that spread them evenly, and clients that had not asked meanwhile dialled
/// the stopped node.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_clean_stop_of_a_node_stalls_no_client() {
    let timing = Timing { election: ELECTION, ..Timing::default() };
    let mut cluster = Cluster::with_shards(3, SHARDS, timing).await;
    let (busy, idle) = (cluster.client().await, cluster.client().await);
    for node in 0..3 {
        // The idle client knows every leader, and asks nothing while the node stops.
        for key in keys() {
            idle.put(&key, "v").await.unwrap();
        }
        let is_over = Arc::new(AtomicBool::new(false));
        let mut writers = JoinSet::new();
        for key in keys() {
            writers.spawn(write(busy.clone(), key, is_over.clone()));
        }
        cluster.stop_node(node).await;
        let mut idle_longest = Duration::ZERO;
        for key in keys() {
            let begun = Instant::now();
            idle.put(&key, "v").await.unwrap();
            idle_longest = idle_longest.max(begun.elapsed());
        }
        is_over.store(true, Ordering::Relaxed);
        let busy_longest = writers.join_all().await.into_iter().max().unwrap();
        println!("node {node} stops: {busy_longest:?} under load, {idle_longest:?} after a rest");
        assert!(busy_longest.max(idle_longest) < STALL_MAX, "{busy_longest:?} {idle_longest:?}");
        cluster.start_node(node).await;
    }
    busy.close().await;
    idle.close().await;
    cluster.stop().await;
}

/// Before, the lead of an idle shard went to a node that had just started, which cannot take a lead until it has written an
/// entry: the shard stood still until the next election.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_restart_of_all_nodes_in_turn_leaves_idle_shards_a_leader() {
    let timing = Timing { election: ELECTION, ..Timing::default() };
    let mut cluster = Cluster::with_shards(3, SHARDS, timing).await;
    let client = cluster.client().await;
    for key in keys() {
        client.put(&key, "v").await.unwrap();
    }
    for node in 0..3 {
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
    }
    for key in keys() {
        let begun = Instant::now();
        client.put(&key, "v").await.unwrap();
        assert!(begun.elapsed() < STALL_MAX, "{key}: {:?}", begun.elapsed());
    }
    client.close().await;
    cluster.stop().await;
}

/// Before, a replica that had not answered a read shortly before answered no stale read either.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_stale_reads_go_on_without_a_majority() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    cluster.equal_digests().await;
    // The replicas learn in this time that they are fresh, though nobody reads.
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.stop_node(0).await;
    cluster.stop_node(1).await;
    let limit = Duration::from_secs(15);
    let hurried = cluster.client_with(Options { limit, ..Options::default() }).await;
    let read = hurried.read(["k"], stale(Duration::from_secs(60))).await.unwrap();
    assert_eq!(read.records[0].as_ref().unwrap().value.as_bytes(), b"v");
    let (old, unserved) =
        tokio::join!(hurried.read(["k"], stale(Duration::ZERO)), hurried.put("k", "w"));
    let (old, unserved) = (old.unwrap_err().to_string(), unserved.unwrap_err().to_string());
    assert!(old.contains("this replica is older than 0 ms"), "{old}");
    assert!(unserved.contains("a majority of the shard's replicas must answer"), "{unserved}");
    hurried.close().await;
    client.close().await;
    cluster.start_node(0).await;
    cluster.start_node(1).await;
    cluster.equal_digests().await;
    cluster.stop().await;
}

/// Of three nodes the last one takes the lead over, and a leader knows its age by itself. Of five the last one stays a follower.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_follower_knows_its_age_though_nobody_has_read() {
    let mut cluster = Cluster::with_replicas(5, 1, 5, Timing::default()).await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    cluster.equal_digests().await;
    // The replicas learn in this time that they are fresh, and compare their clocks.
    tokio::time::sleep(Duration::from_secs(3)).await;
    for (_, metrics) in client.metrics().await {
        assert_eq!(metrics.unwrap().clock_ahead_ms, 0, "all nodes have this machine's clock");
    }
    let leader = cluster.leader().await;
    for node in [1, 2, 3, 0].map(|after| (leader + after) % 5) {
        cluster.stop_node(node).await;
    }
    let read = client.read(["k"], stale(Duration::from_secs(60))).await.unwrap();
    assert_eq!(read.records[0].as_ref().unwrap().value.as_bytes(), b"v");
    client.close().await;
    cluster.stop().await;
}

/// The kernel once gave the ephemeral port of a stopped node to a client, and the restart failed.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_nodes_do_not_listen_on_ephemeral_ports() {
    let cluster = Cluster::start(3).await;
    for server in cluster.servers.iter().flatten() {
        assert!(server.address().addr.port() < 32_768, "{}", server.address());
    }
    cluster.stop().await;
}
