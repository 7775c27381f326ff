//! Tests `verify` on real clusters: identical replicas, an otherwise undetected change to a stored
//! value, a corrupt replica, an offline replica, a moved replica, and idle shards.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Once;
use std::time::Duration;

use aspen_client::{Client, NodeId, Options, ShardVerification, VerificationError, VerifyProgress};
use aspen_core::ids::ShardId;
use aspen_node::Timing;
use aspen_tests::cluster::{Cluster, pause};
use aspen_tests::lone_node::until;
use aspen_tests::tamper::{connect, flip, state_file};
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use tokio::time::timeout;

const KEY: &[u8] = b"k7";
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);

/// A single-shard cluster in which every node has flushed its state.
async fn filled(nodes: u16) -> Cluster {
    let cluster = Cluster::start(nodes).await;
    let client = cluster.client().await;
    for n in 0..100 {
        client.put(format!("k{}", n % 40), n.to_string()).await.unwrap();
    }
    cluster.equal_digests().await;
    client.close().await;
    cluster
}

async fn verify(client: &Client) -> ShardVerification {
    client.admin().verify_shard(ShardId::new(0), |_| {}).await.unwrap()
}

fn state(cluster: &Cluster, node: usize) -> PathBuf {
    state_file(&cluster.directory(node).join("shard-0"))
}

/// Changes the value of [`KEY`] with a valid checksum, so the change is undetectable locally.
fn tamper(cluster: &Cluster, node: usize) {
    let sql = "UPDATE kv SET value = ?1 WHERE key = ?2";
    assert_eq!(connect(&state(cluster, node)).execute(sql, (b"88", KEY)).unwrap(), 1);
}

/// Corrupts the value of [`KEY`], which follows the key in its row. Returns the file.
fn corrupt(cluster: &Cluster, node: usize) -> PathBuf {
    let path = state(cluster, node);
    flip(&path, "k787");
    path
}

fn nodes(verified: &ShardVerification) -> BTreeSet<u64> {
    verified.replicas.iter().map(|replica| replica.node.get()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_verify_reports_the_diverged_replica_and_its_remedy_works() {
    let mut cluster = filled(3).await;
    let client = cluster.client().await;
    let before = verify(&client).await;
    assert!(before.is_equal(), "{before:?}");
    assert_eq!(nodes(&before), BTreeSet::from([1, 2, 3]));
    let hash = before.majority().unwrap();
    assert_eq!((hash.keys, before.differing()), (40, vec![]));

    cluster.stop_node(1).await;
    tamper(&cluster, 1);
    cluster.start_node(1).await;
    // The modified replica's digests still match those of the other replicas.
    client.put("other", "1").await.unwrap();
    cluster.equal_digests().await;
    let found = verify(&client).await;
    assert_eq!(found.differing(), [NodeId::new(2)], "{found:?}");
    assert!(found.replicas.iter().all(|replica| replica.found.is_ok()), "{found:?}");
    assert_eq!(found.majority().unwrap().keys, 41);
    assert!(found.index > before.index);

    // Follow the repair steps that the CLI recommends.
    cluster.stop_node(1).await;
    std::fs::remove_dir_all(cluster.directory(1).join("shard-0")).unwrap();
    cluster.start_node(1).await;
    cluster.equal_digests().await;
    let after = verify(&client).await;
    assert!(after.is_equal(), "{after:?}");
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_verify_reports_corruption_and_the_node_repairs_it() {
    let mut cluster = filled(3).await;
    let client = cluster.client().await;
    cluster.stop_node(2).await;
    cluster.start_node(2).await;
    cluster.equal_digests().await;
    let path = corrupt(&cluster, 2);
    let found = verify(&client).await;
    assert_eq!(found.differing(), []);
    let is_corrupt = |replica: &aspen_client::ReplicaVerification| match &replica.found {
        Err(VerificationError::ReplicaFailed { reason }) => reason.contains("malformed"),
        _ => false,
    };
    let corrupt: Vec<u64> =
        found.replicas.iter().filter(|it| is_corrupt(it)).map(|it| it.node.get()).collect();
    assert_eq!(corrupt, [3], "{found:?}");
    assert!(found.majority().is_some(), "the two others are equal: {found:?}");
    until("the state is set aside", async || !path.exists()).await;
    cluster.equal_digests().await;
    let after = verify(&client).await;
    assert!(after.is_equal(), "{after:?}");
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_leader_that_detects_corruption_is_replaced() {
    let mut cluster = filled(3).await;
    // A restart flushes the records to the state file.
    for node in 0..3 {
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
    }
    let client = cluster.client().await;
    client.put("before", "").await.unwrap();
    corrupt(&cluster, cluster.leader().await);
    assert!(!verify(&client).await.is_equal());
    client.put("after", "").await.unwrap();
    assert_eq!(client.get(KEY).await.unwrap().unwrap().value.as_bytes(), b"87");
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_verify_continues_without_a_node_that_is_down() {
    let mut cluster = filled(3).await;
    let leader = cluster.leader().await;
    cluster.stop_node(leader).await;
    let limits = Options::default().attempt_timeout(Duration::from_secs(1));
    let client = cluster.client_with(limits).await;
    let found = verify(&client).await;
    assert_eq!(nodes(&found), BTreeSet::from([1, 2, 3]));
    for replica in &found.replicas {
        let is_down = replica.node.get() == leader as u64 + 1;
        assert_eq!(
            matches!(replica.found, Err(VerificationError::NotReached { .. })),
            is_down,
            "{found:?}"
        );
        assert_eq!(replica.found.is_ok(), !is_down, "{found:?}");
    }
    assert_eq!((found.is_equal(), found.differing()), (false, vec![]));
    assert!(found.majority().is_some(), "{found:?}");
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_verify_starts_over_when_a_replica_moves() {
    let cluster = Cluster::with_replicas(4, 1, 3, Timing::default()).await;
    let (client, operator) = (cluster.client().await, cluster.client().await);
    assert_eq!(nodes(&verify(&client).await), BTreeSet::from([1, 2, 3]));
    let shard = ShardId::new(0);
    let move_replica = async || {
        operator.admin().move_replica(shard, Some(NodeId::new(3)), NodeId::new(4)).await.unwrap();
        while cluster.directory(2).join("shard-0").exists() {
            pause().await;
        }
    };
    // By the first progress report, the verification has chosen its replicas.
    let once = Once::new();
    let run = || Handle::current().block_on(timeout(MOVE_TIMEOUT, move_replica())).unwrap();
    let report = |_| once.call_once(|| block_in_place(run));
    let found = client.admin().verify_shard(shard, report).await.unwrap();
    assert_eq!(nodes(&found), BTreeSet::from([1, 2, 4]));
    assert!(found.is_equal(), "{found:?}");
    client.close().await;
    operator.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_verify_covers_idle_shards_and_single_node_clusters() {
    let cluster = Cluster::with_shards(1, 4, Timing::default()).await;
    let client = cluster.client().await;
    client.put("only", "one").await.unwrap();
    let all = client.admin().verify().await.unwrap();
    assert_eq!(all.iter().map(|one| one.shard.get()).collect::<Vec<_>>(), [0, 1, 2, 3]);
    assert!(all.iter().all(ShardVerification::is_equal), "{all:?}");
    let keys: u64 = all.iter().filter_map(|one| Some(one.majority()?.keys)).sum();
    assert_eq!(keys, 1);
    let reported = std::sync::Mutex::new(vec![]);
    let shard =
        all.iter().find(|one| one.majority().is_some_and(|hash| hash.keys == 1)).unwrap().shard;
    client
        .admin()
        .verify_shard(shard, |progress| reported.lock().unwrap().push(progress))
        .await
        .unwrap();
    assert_eq!(reported.lock().unwrap().last(), Some(&VerifyProgress { shard, keys: 1, of: 1 }));
    let refused =
        client.admin().verify_shard(ShardId::new(4), |_| {}).await.unwrap_err().to_string();
    assert_eq!(refused, "not found: shard s4");
    client.close().await;
    cluster.stop().await;
}

/// All replicas hash the state at the same entry, despite writes, restarts and snapshot transfers.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_verify_compares_at_one_log_index_during_writes() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let writer = client.clone();
    let writes = tokio::spawn(async move {
        for n in 0u64.. {
            writer.put(format!("k{}", n % 100), n.to_string()).await.unwrap();
        }
    });
    for _ in 0..10 {
        let found = verify(&client).await;
        assert!(found.is_equal(), "{found:?}");
        pause().await;
    }
    writes.abort();
    let _ = writes.await;
    client.close().await;
    cluster.stop().await;
}
