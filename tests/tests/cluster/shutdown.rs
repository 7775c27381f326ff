//! Tests graceful shutdown under load, and reads without a quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use aspen_client::{Client, Options, ReadAt};
use aspen_core::placement::ShardRouter;
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;
use tokio::task::JoinSet;

const SHARDS: u16 = 8;

/// The minimum election timeout, much longer than a leadership transfer on a busy machine.
const ELECTION: Duration = Duration::from_secs(10);

/// Maximum write latency while a node shuts down. It is less than the election timeout and less
/// than the client's 3 s dial timeout. A leadership transfer takes a few milliseconds.
const STALL_MAX: Duration = Duration::from_millis(2_500);

/// Returns one key per shard.
fn keys() -> Vec<String> {
    let router = ShardRouter::new(SHARDS).unwrap();
    let of = |shard| {
        let mut keys = (0..).map(|number| format!("k{number}"));
        keys.find(|key| router.shard(key.as_bytes()) == shard).unwrap()
    };
    router.all().map(of).collect()
}

/// Writes a key repeatedly and returns the maximum latency.
async fn write(client: Client, key: String, is_over: Arc<AtomicBool>) -> Duration {
    let mut longest = Duration::ZERO;
    while !is_over.load(Ordering::Relaxed) {
        let started = Instant::now();
        client.put(&key, "v").await.unwrap();
        longest = longest.max(started.elapsed());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    longest
}

/// Regression test: clients stalled for 3 to 4 s. A stopping node rejected clients before
/// transferring leadership and regained it through balancing, and idle clients dialed the stopped
/// node.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_graceful_shutdown_stalls_no_client() {
    let timing = Timing { election: ELECTION, ..Timing::default() };
    let mut cluster = Cluster::with_shards(3, SHARDS, timing).await;
    let (busy, idle) = (cluster.client().await, cluster.client().await);
    for node in 0..3 {
        // The idle client knows every leader and sends no requests while the node stops.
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
            let started = Instant::now();
            idle.put(&key, "v").await.unwrap();
            idle_longest = idle_longest.max(started.elapsed());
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

/// Regression test: an idle shard's leadership was transferred to a newly started node, which
/// cannot lead until it has written an entry. The shard stalled until the next election.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_idle_shards_have_a_leader_after_a_rolling_restart() {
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
        let started = Instant::now();
        client.put(&key, "v").await.unwrap();
        assert!(started.elapsed() < STALL_MAX, "{key}: {:?}", started.elapsed());
    }
    client.close().await;
    cluster.stop().await;
}

/// Regression test: a replica served stale reads only if it had recently served another read.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_stale_reads_continue_without_a_majority() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    cluster.equal_digests().await;
    // Give the replicas time to confirm their freshness without any reads.
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.stop_node(0).await;
    cluster.stop_node(1).await;
    let limit = Duration::from_secs(15);
    let boosted = cluster.client_with(Options::default().timeout(limit)).await;
    let read = boosted.get_many(["k"], ReadAt::Stale(Duration::from_secs(60))).await.unwrap();
    assert_eq!(read.records[0].as_ref().unwrap().value.as_bytes(), b"v");
    let (old, unserved) =
        tokio::join!(boosted.get_many(["k"], ReadAt::Stale(Duration::ZERO)), boosted.put("k", "w"));
    let (old, unserved) = (old.unwrap_err().to_string(), unserved.unwrap_err().to_string());
    assert!(old.contains("this replica is stale by more than 0 ms"), "{old}");
    assert!(
        unserved.contains("a majority of the shard's replicas must be reachable"),
        "{unserved}"
    );
    boosted.close().await;
    client.close().await;
    cluster.start_node(0).await;
    cluster.start_node(1).await;
    cluster.equal_digests().await;
    cluster.stop().await;
}

/// With three nodes, the last running node becomes leader and knows its own staleness. With five,
/// it remains a follower.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_follower_tracks_its_staleness_without_reads() {
    let mut cluster = Cluster::with_replicas(5, 1, 5, Timing::default()).await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    cluster.equal_digests().await;
    // Give the replicas time to confirm their freshness and compare clocks.
    tokio::time::sleep(Duration::from_secs(3)).await;
    for (_, metrics) in client.admin().metrics().await {
        assert_eq!(metrics.unwrap().clock_ahead_ms, 0, "all nodes have this machine's clock");
    }
    let leader = cluster.leader().await;
    for node in [1, 2, 3, 0].map(|after| (leader + after) % 5) {
        cluster.stop_node(node).await;
    }
    let read = client.get_many(["k"], ReadAt::Stale(Duration::from_secs(60))).await.unwrap();
    assert_eq!(read.records[0].as_ref().unwrap().value.as_bytes(), b"v");
    client.close().await;
    cluster.stop().await;
}

/// Regression test: the kernel assigned a stopped node's ephemeral port to a client, so the node
/// failed to restart.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_nodes_do_not_listen_on_ephemeral_ports() {
    let cluster = Cluster::start(3).await;
    for server in cluster.servers.iter().flatten() {
        assert!(server.address().addr.port() < 32_768, "{}", server.address());
    }
    cluster.stop().await;
}
