//! Leases and TTLs under clock skew and downtime, on a node with a test-controlled clock.
//!
//! Out of scope: clock skew between nodes (see the simulation and `node/replica/clock`).

use std::time::Duration;

use aspen_backup::{Files, Keys, Restorable, Totals};
use aspen_client::{KeyRange, Lease, Timestamp, ttl};
use aspen_core::ids::LeaseId;
use aspen_tests::lone_node::{NO_SNAPSHOTS, Store, until};
use tokio::sync::Notify;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR_MS: u64 = 3_600_000;

/// Returns a new data directory and a timestamp later than any stored in it.
async fn directory() -> (tempfile::TempDir, u64) {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open(dir.path()).await.unwrap();
    store.client().put("made", "").await.unwrap();
    store.close().await;
    let since = std::time::UNIX_EPOCH.elapsed().unwrap();
    (dir, since.as_millis() as u64)
}

async fn is_there(store: &Store, key: &str) -> bool {
    store.client.get(key).await.unwrap().is_some()
}

/// Grants a one-minute lease and attaches the key `lock` to it.
async fn lock(store: &Store) -> Lease {
    let lease = store.client.leases().grant("lock", MINUTE).await.unwrap();
    store.client.put_expiring("lock", "me", lease.into()).await.unwrap();
    lease
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_lease_can_be_kept_alive_after_an_outage() {
    let (dir, now) = directory().await;
    let store = Store::open(dir.path(), now, NO_SNAPSHOTS).await;
    let lease = lock(&store).await;
    store.close().await;

    // No keep-alive was possible for an hour. The first entry afterward must not expire the lease.
    let store = Store::open(dir.path(), now + HOUR_MS, NO_SNAPSHOTS).await;
    store.client.put("other", "").await.unwrap();
    let info = store.client.leases().get(lease).await.unwrap().expect("the lease is there");
    assert!((1..=10_000).contains(&info.left_ms), "{info:?}");
    let due = store.client.leases().keep_alive(lease).await.unwrap();
    assert!(due >= Timestamp::new(now + HOUR_MS + 60_000), "{due}");

    // While the shard is available, even a clock jump counts toward the TTL.
    store.set_clock(now + 2 * HOUR_MS);
    until("the lease ends", async || !is_there(&store, "lock").await).await;
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_time_advances_after_the_clock_was_ahead() {
    let (dir, now) = directory().await;
    let store = Store::open(dir.path(), now + HOUR_MS, NO_SNAPSHOTS).await;
    store.client.put("early", "").await.unwrap();
    store.close().await;

    let store = Store::open(dir.path(), now, NO_SNAPSHOTS).await;
    store.clock.set_frozen(false);
    store.client.put_expiring("short", "", ttl(Duration::from_millis(100))).await.unwrap();
    until("the key ends", async || !is_there(&store, "short").await).await;
    let lease = lock(&store).await;
    let left = async || store.client.leases().get(lease).await.unwrap().unwrap().left_ms;
    let first = left().await;
    until("the lease has less time left", async || left().await < first).await;
    assert!(is_there(&store, "lock").await);
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_backup_restarts_after_an_interrupted_snapshot_read() {
    let dir = tempfile::tempdir().unwrap();
    let [data, backup] = ["data", "backup"].map(|name| dir.path().join(name));
    aspen_node::open_sharded(&data, 2).await.unwrap().close().await;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let store = Store::open(&data, now + HOUR_MS, NO_SNAPSHOTS).await;
    store.client.put("ahead", "").await.unwrap();
    store.client.delete("ahead").await.unwrap();
    store.close().await;

    let store = Store::open(&data, now, NO_SNAPSHOTS).await;
    store.clock.set_frozen(false);
    let shard = |key: &str| store.client.router().shard(key.as_bytes());
    let other = ('a'..='z').map(String::from).find(|key| shard(key) != shard("ahead")).unwrap();
    store.client.put(&other, vec![0; 10_000]).await.unwrap();
    // Only the snapshot read can copy that key. At one byte per second, it then stalls.
    let (files, copied) = (Files::new(&backup, Keys::default()), Notify::new());
    let progress = |size: Totals| {
        if size.keys > 0 {
            copied.notify_one();
        }
    };
    tokio::select! {
        ended = aspen_backup::create(&store.client, &files, Some(1), progress) => {
            panic!("the backup ended before it was interrupted: {ended:?}");
        }
        () = copied.notified() => {}
    }
    let later = now + HOUR_MS + 300_000;
    store.set_clock(later);
    let manifest = aspen_backup::create(&store.client, &files, None, drop).await.unwrap();
    assert!(manifest.time >= later, "the backup kept leases from before its timestamp");
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_backup_and_restore_reset_a_shard_whose_time_is_ahead() {
    let dir = tempfile::tempdir().unwrap();
    let [old, backup, new] = ["old", "backup", "new"].map(|name| dir.path().join(name));
    aspen_node::open_sharded(&old, 2).await.unwrap().close().await;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let store = Store::open(&old, now + 24 * HOUR_MS, NO_SNAPSHOTS).await;
    store.client.put("ahead", "").await.unwrap();
    store.close().await;

    let store = Store::open(&old, now, NO_SNAPSHOTS).await;
    store.clock.set_frozen(false);
    let shard = |key: &str| store.client.router().shard(key.as_bytes());
    let other = ('a'..='z').map(String::from).find(|key| shard(key) != shard("ahead")).unwrap();
    store.client.put_expiring(&other, "", ttl(60 * MINUTE)).await.unwrap();
    let (other_shard, files) = (shard(&other), Files::new(&backup, Keys::default()));
    assert!(store.client.watermark(KeyRange::all()).await.is_err(), "the shards' times differ");
    aspen_backup::create(&store.client, &files, None, drop).await.unwrap();
    store.close().await;

    let store = aspen_node::open_sharded(&new, 2).await.unwrap();
    Restorable::find(&files, None).unwrap().restore(store.node(), false, drop).await.unwrap();
    let client = store.client();
    assert!(client.get("ahead").await.unwrap().is_some());
    assert!(client.watermark(KeyRange::all()).await.unwrap().time.get() < now + HOUR_MS);
    let (time, leases) = client.leases().list(other_shard, LeaseId::NONE).await.unwrap();
    assert!(leases.iter().any(|lease| lease.due.since(time) > HOUR_MS / 2), "{leases:?}");
    store.close().await;
}
