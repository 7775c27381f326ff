//! The TTLs and leases of keys that are written during a backup.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use aspen_backup::{Files, FollowOptions, Keys, Restorable};
use aspen_client::{Client, KeyRange, LeaseId, Retention, ScanOptions, Timestamp, ttl};
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;
use futures::future::{join, join_all};

use crate::cluster::tenants::until;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

const SHARDS: u16 = 2;

/// The number of keys that are written at once.
const WRITERS: u32 = 8;

#[tokio::test]
async fn full_backup_keeps_the_ttls_and_leases_of_concurrent_writes() {
    let cluster = Cluster::with_shards(1, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    for has_change_log in [true, false] {
        if !has_change_log {
            let off = Retention { ms: 0, ..Retention::default() };
            client.admin().set_retention(off).await.unwrap();
        }
        for round in 0..3 {
            let name = format!("{has_change_log}-{round}");
            let files = Files::new(&cluster.dir.path().join(&name), Keys::default());
            let is_done = Cell::new(false);
            let writers = (0..WRITERS).map(|it| write(&client, format!("{name}/{it}"), &is_done));
            let backup = async {
                client.put_expiring("first", "", ttl(DAY)).await.unwrap();
                aspen_backup::create(&client, &files, Some(u64::MAX), drop).await.unwrap();
                is_done.set(true);
            };
            join(join_all(writers), backup).await;
            for (key, left) in restored_times(&files, None).await {
                assert!(left > DAY / 2 && left <= DAY, "{key} expires in {left:?}");
            }
        }
    }
    cluster.stop().await;
}

#[tokio::test]
async fn continuous_backup_infers_a_ttl_that_it_has_not_listed() {
    let cluster = Cluster::with_shards(1, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    let files = Files::new(&cluster.dir.path().join("backup"), Keys::default());
    client.put_expiring("deleted", "1", ttl(MINUTE)).await.unwrap();
    follow_past(&client, &files, now(&client).await).await;

    // The backup is stopped, so it lists neither of these TTLs.
    client.put_expiring("deleted", "2", ttl(DAY)).await.unwrap();
    client.put_expiring("renewed", "1", ttl(DAY)).await.unwrap();
    let between = now(&client).await;
    client.delete("deleted").await.unwrap();
    client.put_expiring("renewed", "2", ttl(DAY)).await.unwrap();
    follow_past(&client, &files, between).await;

    let left = restored_times(&files, Some(between)).await;
    assert!(left["renewed"] > DAY / 2 && left["renewed"] <= DAY, "{left:?}");
    assert!(left["deleted"] > 5 * MINUTE, "the earlier TTL applies: {left:?}");
    cluster.stop().await;
}

#[tokio::test]
async fn continuous_backup_does_not_extend_a_ttl_while_the_cluster_is_idle() {
    let cluster = Cluster::with_shards(1, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    let files = Files::new(&cluster.dir.path().join("backup"), Keys::default());
    follow_past(&client, &files, now(&client).await).await;
    client.put_expiring("key", "", ttl(DAY)).await.unwrap();
    let idle_until = now(&client).await.after(3_000);
    follow_past(&client, &files, idle_until).await;

    let left = restored_times(&files, Some(idle_until)).await;
    assert!(left["key"] <= DAY - Duration::from_secs(3), "{left:?}");
    cluster.stop().await;
}

async fn now(client: &Client) -> Timestamp {
    client.watermark(KeyRange::all()).await.unwrap().time
}

/// Runs a continuous backup until it can restore a point after `time`.
async fn follow_past(client: &Client, files: &Files, time: Timestamp) {
    let every = Duration::from_millis(50);
    let options = FollowOptions { every, base_interval: DAY, keep: None, rate: None };
    let has_passed = async || Restorable::find(files, None).is_ok_and(|it| it.time() > time);
    let stop = until("the backup catches up", has_passed);
    aspen_backup::follow(client, files, options, stop, |_| {}).await.unwrap();
}

/// Writes new keys with a TTL or a lease, and renews the TTL of one key, until `is_done`.
async fn write(client: &Client, prefix: String, is_done: &Cell<bool>) {
    let mut number = 0;
    while !is_done.get() {
        number += 1;
        let key = format!("{prefix}/{number}");
        let leased = format!("{key}/leased");
        client.put_expiring(&key, "", ttl(DAY)).await.unwrap();
        client.put_expiring(&prefix, "", ttl(DAY)).await.unwrap();
        let lease = client.leases().grant(&leased, DAY).await.unwrap();
        client.put_expiring(&leased, "", lease.into()).await.unwrap();
    }
}

/// Restores a backup, and returns the time that each key has left.
async fn restored_times(files: &Files, time: Option<Timestamp>) -> BTreeMap<String, Duration> {
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(directory.path().join("data"), SHARDS).await.unwrap();
    Restorable::find(files, time).unwrap().restore(store.node(), true, drop).await.unwrap();
    let client = store.client();
    let items = client.scan_all(KeyRange::all(), ScanOptions::default()).await.unwrap();
    assert!(!items.is_empty());

    let mut times = BTreeMap::new();
    let router = client.router();
    for shard in router.all() {
        let (now, leases) = client.leases().list(shard, LeaseId::NONE).await.unwrap();
        for item in items.iter().filter(|item| router.shard(item.key.as_bytes()) == shard) {
            let lease = leases.iter().find(|lease| lease.lease == item.record.lease).unwrap();
            times.insert(item.key.to_string(), Duration::from_millis(lease.due.since(now)));
        }
    }
    store.close().await;
    times
}
