//! Tests that a data directory that is corrupt, mismatched or already in use is either repaired or
//! rejected with a clear error, without losing data.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use aspen_client::{Client, KeyRange, ScanOptions};
use aspen_core::ids::ShardId;
use aspen_node::{Timing, WAITS_FOR_SNAPSHOT};
use aspen_server::dev::DevCluster;
use aspen_tests::cluster::Cluster;
use aspen_tests::lone_node::until;

fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

async fn filled(nodes: u16) -> Cluster {
    let cluster = Cluster::start(nodes).await;
    let client = cluster.client().await;
    for n in 0..100 {
        client.put(format!("k{n}"), "v".repeat(500)).await.unwrap();
    }
    client.close().await;
    cluster
}

/// Returns the path of a stopped node's state file.
fn state_file(cluster: &Cluster) -> PathBuf {
    let directory = cluster.directory(0).join("shard-0");
    let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut states = files.filter(|path| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.starts_with("state-") && name.ends_with(".db")
    });
    states.next().unwrap()
}

/// Overwrites the middle of a file.
fn corrupt(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let (start, end) = (bytes.len() / 4, bytes.len() * 3 / 4);
    bytes[start..end].fill(0xa5);
    std::fs::write(path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_embedded_store_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    for round in 1..=3 {
        let store = aspen_node::open(dir.path()).await.unwrap();
        let client = store.client();
        assert_eq!(client.put("k", "v").await.unwrap().version.get(), round);
        let second = aspen_node::open(dir.path()).await.err().unwrap();
        assert!(second.to_string().contains("is in use by"), "{second}");
        store.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_corrupt_state_is_rebuilt_from_the_log() {
    let mut cluster = filled(1).await;
    cluster.stop_node(0).await;
    corrupt(&state_file(&cluster));
    cluster.start_node(0).await;
    let client = cluster.client().await;
    let all = client.scan_all(KeyRange::all(), ScanOptions::default()).await.unwrap();
    assert_eq!(all.len(), 100);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_lost_state_is_rebuilt_from_the_log() {
    let mut cluster = filled(1).await;
    cluster.stop_node(0).await;
    std::fs::remove_dir_all(cluster.directory(0).join("shard-0")).unwrap();
    cluster.start_node(0).await;
    let client = cluster.client().await;
    assert_eq!(client.get("k99").await.unwrap().unwrap().version.get(), 1);
    client.close().await;
    cluster.stop().await;
}

/// Returns three nodes, of which the first has purged its log up to a snapshot.
async fn with_purged_log() -> (Cluster, Client) {
    let timing = Timing { snapshot_interval: 60, log_keep: 5, ..Timing::default() };
    let cluster = Cluster::with_timing(3, timing).await;
    let client = cluster.client().await;
    let first = |cluster: &Cluster| {
        let node = cluster.servers[0].as_ref().unwrap().node();
        node.shard_status(Default::default()).unwrap().first.get()
    };
    let mut n = 0;
    while first(&cluster) < 50 {
        client.put(format!("k{}", n % 40), n.to_string()).await.unwrap();
        n += 1;
    }
    cluster.equal_digests().await;
    (cluster, client)
}

/// Failed reads look like corruption, and no other replica is running.
#[tokio::test(flavor = "multi_thread")]
async fn storage_replica_that_waits_for_a_snapshot_uses_its_files_once_they_are_readable() {
    let (mut cluster, client) = with_purged_log().await;
    client.put("k7", "last").await.unwrap();
    for node in 0..3 {
        cluster.stop_node(node).await;
    }
    let mut originals = vec![];
    for entry in std::fs::read_dir(cluster.directory(0).join("shard-0")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|it| it == "db") {
            let file = File::options().read(true).write(true).open(path).unwrap();
            let mut page = [0; 4096];
            file.read_exact_at(&mut page, 0).unwrap();
            file.write_all_at(&[0xa5; 4096], 0).unwrap();
            originals.push((file, page));
        }
    }

    cluster.start_node(0).await;
    let node = cluster.servers[0].as_ref().unwrap().node().clone();
    let failure = || node.shard_status(ShardId::new(0)).unwrap().failed;
    assert!(failure().is_some_and(|it| it.starts_with(WAITS_FOR_SNAPSHOT)), "{:?}", failure());
    for (file, page) in originals {
        file.write_all_at(&page, 0).unwrap();
    }
    until("the replica opens", async || failure().is_none()).await;
    drop(node);

    for node in 1..3 {
        cluster.start_node(node).await;
    }
    cluster.equal_digests().await;
    assert_eq!(client.get("k7").await.unwrap().unwrap().value.as_bytes(), b"last");
    client.close().await;
    cluster.stop().await;
}

/// Both the snapshot and the state are lost.
#[tokio::test(flavor = "multi_thread")]
async fn storage_lost_state_without_a_complete_log_is_fetched_from_another_replica() {
    let (mut cluster, client) = with_purged_log().await;
    cluster.stop_node(0).await;
    std::fs::remove_dir_all(cluster.directory(0).join("shard-0")).unwrap();
    client.put("k7", "meanwhile").await.unwrap();
    cluster.start_node(0).await;
    cluster.equal_digests().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_corrupt_log_stops_one_node_and_the_others_continue() {
    let mut cluster = filled(3).await;
    let victim = cluster.leader().await;
    cluster.stop_node(victim).await;
    corrupt(&cluster.directory(victim).join("log/00000001.redb"));
    let refused = chain(&cluster.try_start_node(victim).await.err().unwrap());
    assert!(refused.contains("log/00000001.redb"), "{refused}");
    let client = cluster.client().await;
    client.put("k0", "still here").await.unwrap();
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_io_error_in_one_shard_does_not_keep_a_node_from_starting() {
    let mut cluster = filled(3).await;
    cluster.equal_digests().await;
    cluster.stop_node(0).await;
    // Reading a directory fails, even for root.
    let obstacle = cluster.directory(0).join("shard-0/diverged");
    std::fs::create_dir(&obstacle).unwrap();
    cluster.start_node(0).await;
    let node = cluster.servers[0].as_ref().unwrap().node().clone();
    let failure = node.shard_status(ShardId::new(0)).unwrap().failed;
    assert!(failure.is_some_and(|reason| reason.starts_with("unavailable")));

    std::fs::remove_dir(&obstacle).unwrap();
    until("the replica is opened", async || {
        node.shard_status(ShardId::new(0)).is_some_and(|status| status.failed.is_none())
    })
    .await;
    drop(node);
    cluster.equal_digests().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_missing_log_is_not_recreated() {
    let mut cluster = filled(1).await;
    cluster.stop_node(0).await;
    std::fs::remove_file(cluster.directory(0).join("log/00000001.redb")).unwrap();
    let refused = cluster.try_start_node(0).await.err().unwrap().to_string();
    assert!(refused.contains("log is missing; remove the node"), "{refused}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_files_of_another_cluster_are_refused() {
    let (mut one, mut other) = (filled(1).await, filled(1).await);
    one.stop_node(0).await;
    other.stop_node(0).await;
    let (from, to) =
        (other.directory(0).join("log/00000001.redb"), one.directory(0).join("log/00000001.redb"));
    let own = std::fs::read(&to).unwrap();
    std::fs::copy(&from, &to).unwrap();
    let refused = one.try_start_node(0).await.err().unwrap().to_string();
    assert!(refused.contains("belongs to"), "{refused}");
    std::fs::write(&to, own).unwrap();
    std::fs::copy(state_file(&other), state_file(&one)).unwrap();
    let refused = one.try_start_node(0).await.err().unwrap().to_string();
    assert!(refused.contains("belongs to"), "{refused}");
    one.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_development_cluster_keeps_its_topology() {
    let dir = tempfile::tempdir().unwrap();
    let start = async |nodes, shards| {
        DevCluster::start(dir.path(), nodes, shards, None, Timing::default()).await
    };
    start(Some(2), Some(1)).await.unwrap().stop().await;
    let nodes = start(Some(3), None).await.err().unwrap().to_string();
    assert!(nodes.ends_with("has 2 nodes, not 3"), "{nodes}");
    let shards = start(None, Some(8)).await.err().unwrap().to_string();
    assert!(shards.contains("was created with 1 shards, not 8: start it without"), "{shards}");
    start(None, None).await.unwrap().stop().await;
    let dir = tempfile::tempdir().unwrap();
    for shards in [0, 257] {
        let refused =
            DevCluster::start(dir.path(), Some(1), Some(shards), None, Timing::default()).await;
        let refused = refused.err().unwrap().to_string();
        assert_eq!(refused, format!("a cluster must have 1 to 256 shards, not {shards}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_corrupt_identity_is_reported() {
    let mut cluster = filled(1).await;
    cluster.stop_node(0).await;
    std::fs::write(cluster.directory(0).join("node.json"), "{").unwrap();
    let refused = cluster.try_start_node(0).await.err().unwrap().to_string();
    assert!(refused.contains("node.json is corrupt"), "{refused}");
    cluster.stop().await;
}
