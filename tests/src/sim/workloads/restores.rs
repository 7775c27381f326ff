//! Runs `backup follow` through every fault and kills it repeatedly. At the end, several points in
//! time are restored, with the same and with different shard counts.
//!
//! The directory must pass `backup check` after every kill. At each point in time, the hash of the
//! backed-up records must match the hash that the cluster reports, and restored leases must remain
//! valid. Restoring from a directory with a missing segment must yield either the correct records
//! or none at all.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use aspen_backup::{
    self as backup, BackupError, Files, FollowOptions, Keys, RecordsHash, Restorable,
};
use aspen_client::{
    Change, Client, Error, FirstRun, Item, Key, KeyRange, Lease, LeaseId, ScanOptions, Timestamp,
    Value, Version, WatchFrom, WatchOptions, ttl,
};
use aspen_core::state::QuotaLimit;
use bytes::Bytes;
use madsim::time::{sleep, timeout};

use crate::sim::site::{RunningWorkload, Site, Worker, retry_until_ok};
use crate::sim::workload::Workload;

/// A duration longer than any run, even allowing for clock errors.
const DAY: Duration = Duration::from_secs(86_400);

const STEP: &str = "{step}number";

/// Number of points in time that are compared by hash.
const POINTS_IN_TIME: usize = 6;

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let files = Files::new(&site.cluster.states(1).with_file_name("backup"), Keys::default());
    let mut clients: Vec<_> = (0..3).map(|_| site.client(write)).collect();
    // Change the catalog only if this is the only workload, because other workloads count the
    // cluster's aliases, timers and quotas.
    if site.plan.workloads == [Workload::Restores] {
        let bank = site.components["bank"].clone();
        clients.push(site.client(move |worker| change_catalog(worker, bank)));
    }
    let followed = files.clone();
    clients.push(site.client(|worker| {
        let work = madsim::task::spawn_local(async move {
            while worker.continues().await {
                let result = follow(&worker.client, &followed, rand::random_range(0..3_000)).await;
                worker.log(format_args!("backup: {result:?}"));
            }
        });
        async { work.await.expect("the backup does not panic") }
    }));
    let check = |client: Client| -> aspen_net::BoxFuture<()> {
        let checked = madsim::task::spawn_local(check(client, files));
        Box::pin(async { checked.await.expect("the check does not panic") })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn write(worker: Worker) {
    let key = |kind| format!("{kind}/{}", rand::random_range(0..24));
    let value = || rand::random::<u16>().to_string();
    while worker.continues().await {
        let txn = worker.client.transaction();
        let txn = match rand::random_range(0..8) {
            0 => txn.delete(key("saved")),
            1 => txn.put_expiring(key("saved"), value(), ttl(DAY)),
            2 => txn.put_expiring(key("brief"), value(), ttl(Duration::from_millis(700))),
            3 => {
                let key = key("saved");
                let Ok(lease) = worker.client.leases().grant(&key, DAY).await else { continue };
                txn.put_expiring(key, value(), lease.into())
            }
            _ => txn.put(key("saved"), value()).put(key("saved"), value()),
        };
        if let Err(error) = txn.commit().await {
            worker.log(format_args!("write may have failed: {error}"));
        }
    }
}

/// Modifies the catalog in rounds of five steps. Before each step, writes the step number to
/// [`STEP`].
async fn change_catalog(worker: Worker, bank: Bytes) {
    let (client, prefix) = (&worker.client, "{step}unused/*".parse().expect("valid pattern"));
    let component = retry_until_ok(|| client.functions().upload("kept", bank.clone())).await;
    let later = FirstRun::After(DAY.as_millis() as u64);
    let mut step = 0;
    while step % 5 != 0 || worker.continues().await {
        step += 1;
        retry_until_ok(|| client.put(STEP, step.to_string())).await;
        let limit = QuotaLimit { keys: Some(step), bytes: None };
        match step % 5 {
            1 => retry_until_ok(|| client.admin().set_quota(&prefix, Some(limit))).await,
            2 => retry_until_ok(|| client.functions().set_alias("brief", component)).await,
            3 => drop(
                retry_until_ok(|| client.timers().set("kept", STEP, "touch", &[], later, None))
                    .await,
            ),
            4 => drop(retry_until_ok(|| client.timers().cancel("kept", STEP)).await),
            _ => drop(retry_until_ok(|| client.functions().remove_alias("brief")).await),
        }
    }
}

/// A restored catalog must match either the recorded step or the previous one.
async fn compare_catalog(client: &Client) {
    let Some(step) = retry_until_ok(|| client.get(STEP)).await else { return };
    let step: u64 = String::from_utf8_lossy(step.value.as_bytes()).parse().unwrap();
    let quota =
        retry_until_ok(|| client.admin().quotas()).await.pop().and_then(|quota| quota.limit.keys);
    let has_name = retry_until_ok(|| client.functions().list())
        .await
        .iter()
        .any(|it| it.name.as_str() == "brief");
    let found = (
        quota,
        has_name,
        !retry_until_ok(|| client.timers().list(Default::default(), usize::MAX)).await.is_empty(),
    );
    let after = |step: u64| {
        let quota = step.checked_sub(1).map(|before| step - before % 5);
        (quota, (2..=4).contains(&(step % 5)), step % 5 == 3)
    };
    assert!(found == after(step) || found == after(step - 1), "restore: step {step} has {found:?}");
}

/// Runs a continuous backup and then kills it. Fails if the directory has no restore point.
async fn follow(client: &Client, files: &Files, for_ms: u64) -> Result<(), String> {
    let (every, base_interval) =
        (Duration::from_millis(200), Duration::from_secs(rand::random_range(1..8)));
    let options = FollowOptions { every, base_interval, keep: None, rate: None };
    let last_error = Cell::new("no step failed".to_string());
    let report = |event: backup::FollowEvent<'_>| {
        if let backup::FollowEvent::Failed(error) = event {
            last_error.set(error.to_string());
        }
    };
    let _ = timeout(
        Duration::from_millis(for_ms),
        backup::follow(client, files, options, std::future::pending(), report),
    )
    .await;
    match backup::check(files, drop) {
        Ok(_) => Ok(()),
        // A new backup chain was started, and was killed before its full backup completed.
        Err(
            BackupError::Incomplete { .. }
            | BackupError::Gap { .. }
            | BackupError::NoRestorePoint { .. },
        ) => Err(last_error.take()),
        Err(_) if !files.directory().exists() => Err(last_error.take()),
        Err(error) => panic!("backup: after a kill {error}"),
    }
}

async fn check(client: Client, files: Files) {
    let mut for_ms = 2_000;
    while let Err(reason) = follow(&client, &files, for_ms).await {
        for_ms *= 2;
        assert!(
            for_ms < 300_000,
            "backup: none completed although all faults are healed: {reason}"
        );
    }
    let ranges = backup::ranges(&files).unwrap();
    let point = || {
        let (first, last) = ranges[rand::random_range(0..ranges.len())];
        Timestamp::new(rand::random_range(first.get()..=last.get()))
    };
    // The cluster has no hash of its records from before a reshard.
    let since = client.layouts().last().map(|layout| layout.time);
    let has_hash = |time: &Timestamp| {
        Some(*time) >= since && !Restorable::find(&files, Some(*time)).unwrap().spans_reshard()
    };
    let mut hashes = vec![];
    for time in (0..POINTS_IN_TIME).map(|_| point()).filter(has_hash) {
        let expected = retry_until_ok(|| RecordsHash::of_cluster(&client, Some(time), drop)).await;
        assert_eq!(hash(&files, time).unwrap(), expected, "backup: wrong records as of {time}");
        hashes.push((time, expected));
    }
    let shards = client.router().shards();
    let (time, expected) = hashes.first().map_or((point(), None), |it| (it.0, Some(it.1)));
    let restored = restore(&client, &files, time, shards).await;
    assert!(expected.is_none_or(|expected| restored == expected), "restore: hash mismatch");
    restore(&client, &files, point(), shards % 3 + 1).await;

    if lose_a_segment(&files.directory().join("changes")) {
        assert!(backup::check(&files, drop).is_err(), "backup: verification missed a gap");
    }
    for (time, expected) in hashes {
        match hash(&files, time) {
            Err(BackupError::NoRestorePoint { .. } | BackupError::Resharded) => {}
            found => assert_eq!(found.unwrap(), expected, "restore: a gap was ignored"),
        }
    }
    end_leases(&client).await;
}

fn hash(files: &Files, time: Timestamp) -> Result<RecordsHash, BackupError> {
    Ok(Restorable::find(files, Some(time))?.dry_run()?.hash)
}

/// Restores a point in time on a new node, and checks its values, versions and leases both
/// immediately and later.
async fn restore(client: &Client, files: &Files, time: Timestamp, shards: u16) -> RecordsHash {
    let directory = files.directory().with_file_name(format!("restored-{shards}"));
    let store = aspen_node::open_sharded(directory, shards).await.unwrap();
    let point = Restorable::find(files, Some(time)).unwrap();
    let hash = point.restore(store.node(), true, drop).await.unwrap().hash;
    sleep(Duration::from_secs(2)).await;
    let restored = store.client();
    let scan = || restored.scan_all(KeyRange::prefix("saved/"), ScanOptions::default());
    let kept =
        |Item { key, record }| (key, (record.value, record.version, record.lease != LeaseId::NONE));
    let found = Saved::from_iter(retry_until_ok(scan).await.into_iter().map(kept));
    let expected = retry_until_ok(|| saved_at(client, time)).await;
    assert_eq!(found, expected, "restore: wrong keys on {shards} shards");
    compare_catalog(&store.client()).await;
    store.close().await;
    hash
}

/// The value and the version of each key, and whether it has a lease.
type Saved = BTreeMap<Key, (Value, Version, bool)>;

/// Computes the keys at a point in time from their changes, which span all reshards.
async fn saved_at(client: &Client, time: Timestamp) -> Result<Saved, Error> {
    let options = WatchOptions::default().from(WatchFrom::Start);
    let mut watch = client.watch(KeyRange::prefix("saved/"), options).await?;
    let watermark = client.watermark(KeyRange::prefix("saved/")).await?;
    let mut saved = Saved::new();
    while let Some(set) = watch.recv_until(&watermark).await? {
        for Change { key, after, .. } in set.changes.into_iter().filter(|_| set.time <= time) {
            let before = saved.remove(&key);
            let Some(after) = after else { continue };
            let value = after.value.or(before.map(|it| it.0)).expect("an unchanged value exists");
            saved.insert(key, (value, after.version, after.lease != LeaseId::NONE));
        }
    }
    Ok(saved)
}

/// Deletes a random segment. Returns true if it was neither the first nor the last.
fn lose_a_segment(changes: &Path) -> bool {
    let all = (1..).map(|number| changes.join(format!("segment-{number}.json")));
    let all: Vec<_> = all.take_while(|file| file.exists()).collect();
    if all.is_empty() {
        return false;
    }
    let lost = rand::random_range(0..all.len());
    std::fs::remove_file(&all[lost]).unwrap();
    0 < lost && lost + 1 < all.len()
}

/// Revokes the day-long leases, because none may remain at the end of a run.
async fn end_leases(client: &Client) {
    retry_until_ok(|| client.delete_range(KeyRange::prefix("saved/"), drop)).await;
    for shard in client.router().all() {
        loop {
            let (_, leases) = retry_until_ok(|| client.leases().list(shard, LeaseId::NONE)).await;
            let long = leases.iter().filter(|it| u128::from(it.ttl_ms) == DAY.as_millis());
            let ends: Vec<_> =
                long.map(|it| client.leases().revoke(Lease { shard, id: it.lease })).collect();
            if ends.is_empty() {
                break;
            }
            futures::future::join_all(ends).await;
        }
    }
}
