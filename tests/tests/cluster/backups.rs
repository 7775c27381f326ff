//! The TTLs and leases of keys that are written during a backup.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use aspen_backup::{Files, FollowOptions, Keys, Restorable};
use aspen_client::{
    Client, ErrorKind, Expiry, Item, Key, KeyRange, Lease, LeaseId, ReadAt, Retention, ScanOptions,
    ShardId, Timestamp, Transact, WriteOp, ttl,
};
use aspen_core::limits::SCAN_ENTRIES_MAX;
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;
use futures::future::{join, join_all};

use crate::cluster::reshard::reshard;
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
                put(&client, "first", DAY).await;
                aspen_backup::create(&client, &files, Some(u64::MAX), drop).await.unwrap();
                is_done.set(true);
            };
            join(join_all(writers), backup).await;
            check_restore(&files, None).await;
        }
    }
    cluster.stop().await;
}

#[tokio::test]
async fn backup_without_the_lease_of_a_record_fails_its_check() {
    let cluster = Cluster::with_shards(1, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    let key =
        (0..).map(|it| format!("{it}")).find(|it| client.router().shard(it.as_bytes()).get() == 1);
    put(&client, &key.unwrap(), DAY).await;
    let files = Files::new(&cluster.dir.path().join("backup"), Keys::default());
    let mut manifest = aspen_backup::create(&client, &files, None, drop).await.unwrap();
    aspen_backup::check(&files, drop).unwrap();

    manifest.content.get_mut(&1).unwrap().leases = None;
    manifest.complete(&files).unwrap();
    let error = aspen_backup::check(&files, drop).map(drop).unwrap_err().to_string();
    assert!(error.contains("the lease of a record is missing"), "{error}");
    cluster.stop().await;
}

#[tokio::test]
async fn snapshot_of_a_backup_lists_all_its_leases_after_they_have_ended() {
    let cluster = Cluster::with_shards(1, 1, Timing::default()).await;
    let client = cluster.client().await;
    let count = SCAN_ENTRIES_MAX + 1;
    for numbers in Vec::from_iter(0..count).chunks(100) {
        let mut transaction = client.transaction();
        for number in numbers {
            transaction = transaction.put_expiring(number.to_string(), "", ttl(DAY));
        }
        transaction.commit().await.unwrap();
    }
    let options = ScanOptions::default().at(ReadAt::Snapshot);
    let of_backup = client.scan(KeyRange::backed_up(), options).await.unwrap();
    let of_application = client.scan(KeyRange::all(), options).await.unwrap();
    client.delete_range(KeyRange::all(), drop).await.unwrap();

    let shard = ShardId::new(0);
    assert_eq!(of_backup.leases(shard).await.unwrap().1.len(), count);
    assert_eq!(of_application.leases(shard).await.unwrap_err().kind(), ErrorKind::InvalidArgument);
    cluster.stop().await;
}

#[tokio::test]
async fn continuous_backup_keeps_ttls_and_leases_that_end_before_it_sees_them() {
    let cluster = Cluster::with_shards(1, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    let files = Files::new(&cluster.dir.path().join("backup"), Keys::default());
    put(&client, "deleted", MINUTE).await;
    for number in 0..WRITERS {
        client.put_expiring(format!("expire/{number}"), seconds(DAY), ttl(MINUTE)).await.unwrap();
    }
    follow_past(&client, &files, now(&client).await).await;

    // The backup is stopped during all of these writes.
    let mut times = vec![];
    for shards in [SHARDS, SHARDS + 3] {
        if shards != SHARDS {
            reshard(&cluster, shards).await;
        }
        for key in ["deleted", "persisted", "shortened", "kept"] {
            put(&client, key, DAY).await;
        }
        put(&client, "lengthened", MINUTE).await;
        client.put_expiring("kept", seconds(DAY), Expiry::Keep).await.unwrap();
        let lease = put_leased(&client, "revoked", 60 * MINUTE).await;
        // The values of these keys come from the full backup, where they may be on another shard.
        for number in 0..WRITERS {
            set_expiry(&client, &format!("expire/{number}"), ttl(DAY)).await;
        }
        times.push(now(&client).await);

        client.delete_range(KeyRange::prefix("kept"), drop).await.unwrap();
        client.delete("deleted").await.unwrap();
        set_expiry(&client, "persisted", Expiry::Never).await;
        put(&client, "shortened", MINUTE).await;
        put(&client, "lengthened", DAY).await;
        client.leases().revoke(lease).await.unwrap();
    }
    follow_past(&client, &files, now(&client).await).await;

    for time in times {
        assert_eq!(check_restore(&files, Some(time)).await.len(), 6 + WRITERS as usize);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn restore_has_no_lease_that_had_ended_or_was_granted_later() {
    let cluster = Cluster::with_shards(1, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    let files = Files::new(&cluster.dir.path().join("backup"), Keys::default());
    let grant = async || client.leases().grant("near", DAY).await.unwrap();
    let [empty, revoked_empty] = [grant().await, grant().await];
    let revoked = put_leased(&client, "revoked", DAY).await;
    let held = put_leased(&client, "held", DAY).await;
    follow_past(&client, &files, now(&client).await).await;
    let base = aspen_backup::ranges(&files).unwrap()[0].0;

    client.leases().revoke(revoked).await.unwrap();
    client.leases().revoke(revoked_empty).await.unwrap();
    let new = grant().await;
    let time = now(&client).await;
    let later = grant().await;
    // The stopped backup must not take this for the grant.
    client.leases().keep_alive(empty).await.unwrap();
    let foreign = Lease { shard: ShardId::new(9), id: LeaseId::new(1).on(ShardId::new(9)) };
    follow_past(&client, &files, time).await;

    let all = [empty, revoked_empty, revoked, held, new, later, foreign];
    for (time, wanted) in [(base, &all[..4]), (time, &[empty, held, new])] {
        let path = cluster.dir.path().join(time.get().to_string());
        let store = aspen_node::open_sharded(path, SHARDS).await.unwrap();
        let point = Restorable::find(&files, Some(time)).unwrap();
        point.restore(store.node(), true, drop).await.unwrap();
        for lease in all {
            let renewed = store.client().leases().keep_alive(lease).await;
            let refused = (!wanted.contains(&lease)).then_some(ErrorKind::NotFound);
            assert_eq!(renewed.err().map(|it| it.kind()), refused, "{lease:?} at {time}");
        }
        store.close().await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn continuous_backup_does_not_extend_a_ttl_while_the_cluster_is_idle() {
    let cluster = Cluster::with_shards(1, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    let files = Files::new(&cluster.dir.path().join("backup"), Keys::default());
    follow_past(&client, &files, now(&client).await).await;
    put(&client, "key", DAY).await;
    let idle_until = now(&client).await.after(3_000);
    follow_past(&client, &files, idle_until).await;

    let left = check_restore(&files, Some(idle_until)).await;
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

/// Writes new keys with a TTL or a lease, and changes the TTL of one key, until `is_done`.
async fn write(client: &Client, prefix: String, is_done: &Cell<bool>) {
    let mut number = 0;
    while !is_done.get() {
        number += 1;
        let time = DAY + number * MINUTE;
        put(client, &prefix, time).await;
        if number % 4 == 0 {
            put(client, &format!("{prefix}/{number}"), time).await;
            let lease = put_leased(client, &format!("{prefix}/leased"), time).await;
            client.leases().revoke(lease).await.unwrap();
        }
    }
}

/// Writes a key whose value is its TTL in seconds.
async fn put(client: &Client, key: &str, time: Duration) {
    client.put_expiring(key, seconds(time), ttl(time)).await.unwrap();
}

/// Like [`put`], with a new lease.
async fn put_leased(client: &Client, key: &str, time: Duration) -> Lease {
    let lease = client.leases().grant(key, time).await.unwrap();
    client.put_expiring(key, seconds(time), lease.into()).await.unwrap();
    lease
}

/// Changes a key's TTL, but not its value.
async fn set_expiry(client: &Client, key: &str, expiry: Expiry) {
    let write = WriteOp::Expire { key: Key::new(key).unwrap(), expiry };
    client.commit(Transact::writes([write])).await.unwrap();
}

fn seconds(time: Duration) -> String {
    time.as_secs().to_string()
}

/// Restores a backup, and checks that each key has the TTL that its value states. Returns the time
/// that each key has left.
async fn check_restore(files: &Files, time: Option<Timestamp>) -> BTreeMap<String, Duration> {
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(directory.path().join("data"), SHARDS).await.unwrap();
    Restorable::find(files, time).unwrap().restore(store.node(), true, drop).await.unwrap();
    let client = store.client();
    let items = client.scan_all(KeyRange::all(), ScanOptions::default()).await.unwrap();
    assert!(!items.is_empty());

    let mut times = BTreeMap::new();
    for Item { key, record } in items {
        let info = client.leases().of_key(key.as_bytes()).await.unwrap().unwrap();
        let [full, left] = [info.ttl_ms, info.left_ms].map(Duration::from_millis);
        assert_eq!(seconds(full).as_bytes(), record.value.as_bytes(), "{key}: {info:?}");
        assert!(left > full / 2 && left <= full, "{key}: {info:?}");
        times.insert(key.to_string(), left);
    }
    store.close().await;
    times
}
