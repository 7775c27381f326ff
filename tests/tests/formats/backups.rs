//! Released backups pass their check and restore what the original cluster held.
//!
//! The continuous backups start at the `stopped` directory and record further writes and catalog
//! changes. The full backup is streamed afterward, so all three restore `backup.txt`. The key in
//! `backup-key.txt` protects nothing but this test data.

#![expect(deprecated, reason = "only X25519 keys work with every age release")]

use std::cell::Cell;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use aspen_backup::{
    BackupError, Files, FollowEvent, FollowOptions, Keys, Restorable, check, follow, latest,
};
use aspen_client::{KeyRange, LeaseId, ScanOptions, ttl};
use aspen_tests::lone_node::{NO_SNAPSHOTS, Store, until};
use aspen_tests::tamper;
use futures::FutureExt;
use serde_json::json;
use tempfile::{TempDir, tempdir};

use crate::formats::content::{self, BASE, DAY, MINUTE, SHARDS};
use crate::formats::generate::Kind;
use crate::formats::{archive, assert_same, directories, newest, read, reading, sets};

const FULL: &str = "backup-full.tar";
const CONTINUOUS: &str = "backup-continuous.tar.gz";
const ENCRYPTED: &str = "backup-encrypted.tar.gz";

const FOLLOW: FollowOptions = FollowOptions {
    every: Duration::from_secs(2),
    base_interval: Duration::MAX,
    keep: None,
    rate: None,
};

pub async fn create(set: &Path) {
    let [data, spool, plain, encrypted] = [(); 4].map(|()| tempdir().unwrap());
    directories::unpack(set, Kind::Stopped, data.path());
    let store = Store::open(data.path(), BASE + MINUTE, NO_SNAPSHOTS).await;
    store.clock.set_frozen(false);
    let (client, key) = (&store.client, Identity::generate());
    let keys = Keys { recipients: vec![key.to_public()], identities: vec![] };
    let both = [Files::new(plain.path(), Keys::default()), Files::new(encrypted.path(), keys)];
    let writes = async {
        until("base backups", async || both.iter().all(|files| latest(files).is_ok())).await;
        content::write_tail(&store).await;
        client.put_expiring("late", "v", ttl(Duration::from_millis(DAY))).await.unwrap();
        client.functions().canary("bank", None).await.unwrap();
        content::set_quota(&store, 60).await;
    };
    let writes = writes.shared();
    let followers = both.iter().map(|files| follow(client, files, FOLLOW, writes.clone(), |_| {}));
    let followers = futures::future::try_join_all(followers);
    futures::future::join(followers, writes).await.0.unwrap();
    fs::write(set.join(CONTINUOUS), archive::pack(&archive::files(plain.path()))).unwrap();
    fs::write(set.join(ENCRYPTED), archive::pack(&archive::files(encrypted.path()))).unwrap();
    fs::write(set.join("backup-key.txt"), key.to_string().expose_secret()).unwrap();

    let archive = File::create(set.join(FULL)).unwrap();
    let streamed = Files::new(spool.path(), Keys::default()).streamed(archive);
    aspen_backup::create(client, &streamed, None, drop).await.unwrap();
    let policy = json!(client.admin().policy().await.unwrap());
    fs::write(set.join("backup.txt"), format!("{policy}\n{}", listing(&store).await)).unwrap();
    store.node.stop().await;
}

/// Lists what a restore preserves.
async fn listing(store: &Store) -> String {
    let (client, mut lines) = (&store.client, vec![]);
    for item in client.scan_all(KeyRange::all(), ScanOptions::default()).await.unwrap() {
        let (key, record) = (item.key.as_bytes().escape_ascii(), item.record);
        let value = reading::shown(record.value.as_bytes());
        let lease = if record.lease == LeaseId::NONE { "" } else { ", leased" };
        lines.push(format!("{key} = {value}, {}, {}{lease}", record.version, record.mod_revision));
    }
    for it in client.functions().list().await.unwrap() {
        lines.push(format!("{} -> {}, canary {}", it.name, it.component, it.canary.is_some()));
        let alias = client.functions().history(it.name.as_str()).await.unwrap();
        lines.extend(alias.fuel_limit.map(|limit| format!("{} has {limit} fuel", it.name)));
    }
    for it in client.timers().list(Default::default(), usize::MAX).await.unwrap() {
        lines.push(format!("timer {} calls {}", it.call.key, it.call.function));
    }
    lines.push(reading::table_and_quota(store).await);
    lines.join("\n")
}

fn unpack(set: &Path, name: &str) -> (TempDir, Files) {
    let (dir, bytes) = (tempdir().unwrap(), fs::read(set.join(name)).unwrap());
    if name == FULL {
        tar::Archive::new(&bytes[..]).unpack(dir.path()).unwrap();
    } else {
        archive::unpack(&bytes, dir.path());
    }
    let identities = vec![read(set, "backup-key.txt").parse().unwrap()];
    let files = Files::new(dir.path(), Keys { recipients: vec![], identities });
    (dir, files)
}

#[tokio::test(flavor = "multi_thread")]
async fn released_backups_restore() {
    for set in sets() {
        for name in [FULL, CONTINUOUS, ENCRYPTED] {
            let ((backup, files), data) = (unpack(&set, name), tempdir().unwrap());
            check(&files, drop).expect(name);
            let keyless = Restorable::find(&Files::new(backup.path(), Keys::default()), None);
            assert_eq!(matches!(keyless, Err(BackupError::Encrypted { .. })), name == ENCRYPTED);

            aspen_node::open_sharded(data.path(), SHARDS).await.unwrap().close().await;
            let store = Store::open(data.path(), BASE + 5 * MINUTE, NO_SNAPSHOTS).await;
            let restorable = Restorable::find(&files, None).expect(name);
            let policy = json!(restorable.policy());
            restorable.restore(&store.node, true, drop).await.expect(name);
            let found = format!("{policy}\n{}", listing(&store).await);
            assert_same(name, &read(&set, "backup.txt"), &found);
            content::transfer(&store, &content::tags()[0], 1).await;
            store.close().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_of_a_newer_format_are_refused() {
    let is_format = |error: &BackupError| matches!(error, BackupError::Format { format: 77, .. });
    let newer = |name: &str, prefix: &str| {
        let (dir, files) = unpack(&newest(), name);
        for (name, bytes) in archive::files(dir.path()) {
            if name.starts_with(prefix) && name.ends_with(".json") {
                let mut manifest: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
                manifest["format"] = json!(77);
                fs::write(dir.path().join(name), manifest.to_string()).unwrap();
            }
        }
        (dir, files)
    };
    let (_dir, files) = newer(FULL, "manifest");
    assert!(is_format(&Restorable::find(&files, None).err().unwrap()));
    assert!(is_format(&check(&files, drop).err().unwrap()));

    // A newer binary has added segments to a base backup that this one can read.
    let ((dir, files), data) = (newer(CONTINUOUS, "changes/segment"), tempdir().unwrap());
    let error = Restorable::find(&files, None).err().unwrap();
    assert!(matches!(&error, BackupError::PartiallyRestorable { source, .. } if is_format(source)));
    directories::unpack(&newest(), Kind::Stopped, data.path());
    let store = Store::open(data.path(), BASE + MINUTE, NO_SNAPSHOTS).await;
    let before = archive::files(dir.path());
    let error = follow(&store.client, &files, FOLLOW, async {}, |_| {}).await.unwrap_err();
    assert!(is_format(&error) && before == archive::files(dir.path()), "{error}");
    store.close().await;
}

/// The cluster's time starts at `BASE`, months behind this machine's clock, and ends far ahead.
#[tokio::test(flavor = "multi_thread")]
async fn one_fast_clock_does_not_prune_a_continuous_backup() {
    let [data, backup] = [(); 2].map(|()| tempdir().unwrap());
    directories::unpack(&newest(), Kind::Stopped, data.path());
    let store = Store::open(data.path(), BASE + MINUTE, NO_SNAPSHOTS).await;
    store.clock.set_frozen(false);
    let (files, bases) = (Files::new(backup.path(), Keys::default()), Cell::new(0));
    let day = Duration::from_millis(DAY);
    let options = FollowOptions { base_interval: day, keep: Some(7 * day), ..FOLLOW };
    let steps = async {
        let oldest_after = [(0, 1), (2, 1), (10, 2), (50_000, 3), (50_010, 3)];
        for (count, (days, oldest)) in (1..).zip(oldest_after) {
            store.set_clock(BASE + MINUTE + days * DAY);
            until("a full backup", async || bases.get() >= count).await;
            let exists = |number: &u32| backup.path().join(format!("base-{number}")).exists();
            assert_eq!((1..=count).find(exists), Some(oldest), "after {days} days");
        }
    };
    let report = |event: FollowEvent<'_>| {
        bases.update(|count| count + u32::from(matches!(event, FollowEvent::Base(_))));
    };
    let steps = steps.shared();
    let follower = follow(&store.client, &files, options, steps.clone(), report);
    futures::future::join(follower, steps).await.0.unwrap();
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn continuous_backup_is_pruned_between_full_backups() {
    let [data, backup] = [(); 2].map(|()| tempdir().unwrap());
    directories::unpack(&newest(), Kind::Stopped, data.path());
    let store = Store::open(data.path(), BASE + MINUTE, NO_SNAPSHOTS).await;
    store.clock.set_frozen(false);
    let files = Files::new(backup.path(), Keys::default());
    let day = Duration::from_millis(DAY);
    let every = Duration::from_millis(100);
    let options = FollowOptions { every, base_interval: 5 * day, keep: Some(day), rate: None };
    let has = |base: &str| backup.path().join(base).join("manifest.json").exists();
    let steps = async {
        until("the first full backup", async || has("base-1")).await;
        store.set_clock(BASE + 6 * DAY);
        until("the second full backup", async || has("base-2")).await;
        assert!(has("base-1"), "it covers the last day");
        store.set_clock(BASE + 8 * DAY);
        until("the first one is pruned", async || !has("base-1")).await;
    };
    follow(&store.client, &files, options, steps, |_| {}).await.unwrap();
    assert!(has("base-2"));
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_intact_full_backup_is_not_pruned() {
    let [data, backup] = [(); 2].map(|()| tempdir().unwrap());
    directories::unpack(&newest(), Kind::Stopped, data.path());
    let store = Store::open(data.path(), BASE + MINUTE, NO_SNAPSHOTS).await;
    store.clock.set_frozen(false);
    let files = Files::new(backup.path(), Keys::default());
    let day = Duration::from_millis(DAY);
    let every = Duration::from_millis(100);
    let options = FollowOptions { every, base_interval: 5 * day, keep: Some(day), rate: None };
    let has = |base: &str| backup.path().join(base).join("manifest.json").exists();
    let is_reported = Cell::new(false);
    let report = |event: FollowEvent<'_>| {
        if matches!(event, FollowEvent::Failed(error) if error.to_string().contains("base-2")) {
            is_reported.set(true);
        }
    };
    let steps = async {
        until("the first full backup", async || has("base-1")).await;
        store.set_clock(BASE + 6 * DAY);
        until("the second full backup", async || has("base-2")).await;
        let parts = tamper::files(&backup.path().join("base-2"), "shard-*.records.gz");
        tamper::overwrite(&parts[0], 0, &[0]);
        store.set_clock(BASE + 8 * DAY);
        until("an attempt to prune", async || is_reported.get() || !has("base-1")).await;
    };
    follow(&store.client, &files, options, steps, report).await.unwrap();
    assert!(has("base-1"));
    store.close().await;
}
