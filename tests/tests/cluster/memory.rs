//! Tests that a node measures the state that it keeps in memory.

use std::time::Duration;

use aspen_client::{Client, MemoryUse, ttl};
use aspen_tests::cluster::Cluster;

const KEYS: u64 = 100;
const KEY_BYTES: u64 = 1000;

async fn memory(client: &Client) -> MemoryUse {
    let metrics = client.admin().metrics().await.remove(0).1.unwrap();
    let of_replicas: u64 = metrics.replicas.iter().map(|replica| replica.resident_bytes).sum();
    // Other entries may be applied between the two measurements.
    assert!(metrics.memory.state.abs_diff(of_replicas) < KEYS * KEY_BYTES / 10);
    metrics.memory
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_keys_use_memory_while_they_have_a_ttl_but_not_once_deleted() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let keys: Vec<String> = (0..KEYS).map(|number| format!("{number:01000}")).collect();
    for key in &keys {
        client.put_expiring(key.as_str(), "", ttl(Duration::from_secs(3600))).await.unwrap();
    }
    let used = memory(&client).await;
    assert!((KEYS * KEY_BYTES..2 * KEYS * KEY_BYTES).contains(&used.state), "{used:?}");

    for key in &keys {
        client.delete(key.as_str()).await.unwrap();
    }
    let used = memory(&client).await;
    assert!(used.state < KEYS * KEY_BYTES / 2, "{used:?}");
    client.close().await;
}
