//! Fills a node's disk, and recovers as `docs/operations/full-disk.md` describes.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aspen_client::{Client, ConsumerOptions, KeyRange, WatchFrom};
use aspen_core::ids::{LayoutId, NodeId, ShardId};
use aspen_functions::WasmFunctions;
use aspen_store::{Identity, Log, StateConfig, StateMachine};
use aspen_testbed::SmallDisk;
use futures::future::try_join_all;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use tokio_real::time::timeout;

use crate::process::server::{Server, path, run};

const PATIENCE: Duration = Duration::from_secs(120);

/// A node that refuses writes for this long has reclaimed what it can.
const SETTLED: Duration = Duration::from_secs(10);

const VALUE_BYTES: usize = 100_000;

#[test]
fn process_space_alarm_clears_after_deleting_data() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 200).unwrap();
    let dir = disk.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init"]);
    let value = "v".repeat(VALUE_BYTES);
    ok(&dir, &["put", "kept", "1"]);
    let mut stored = 0;
    let mut last_stored = Instant::now();
    let mut refusal = String::new();
    while last_stored.elapsed() < SETTLED {
        let (code, _, errors) = run(&dir, &["put", &format!("old/{stored}"), &value]);
        if code == 0 {
            stored += 1;
            last_stored = Instant::now();
        } else {
            assert!(code == 10 && errors.contains("disk is nearly full"), "{errors}");
            refusal = errors;
        }
    }
    assert!(refusal.contains("full on n1, ") && refusal.contains("add disk space"), "{refusal}");
    assert!(stored > 100, "the alarm was raised after only {stored} puts");
    assert!(status_says(&dir, "writes that add data are refused"));
    assert!(dir.join("ballast").exists(), "the disk was never completely full");

    server.kill();
    let server = Server::start(&["node", "--data", path(&dir)]);
    ok(&dir, &["get", "old/0"]);
    ok(&dir, &["cluster", "retention", "--size", "1MiB"]);
    assert_eq!(ok(&dir, &["delete", "--prefix", "old/"]), format!("{stored} keys removed"));
    eventually("writes resume", || run(&dir, &["put", "new", &value]).0 == 0);
    assert_eq!(ok(&dir, &["get", "kept"]), "1");
    server.interrupt();
}

#[test]
fn process_node_reclaims_space_after_another_process_fills_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 200).unwrap();
    let dir = disk.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "1"]);
    eventually("the node has ballast", || dir.join("ballast").exists());
    let ticket = std::fs::read_to_string(dir.join("ticket")).unwrap();
    tokio_real::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(&ticket).await.unwrap();
        for key in 0..25 {
            client.put(format!("old/{key}"), vec![1; 9 * VALUE_BYTES]).await.unwrap();
        }
    });
    disk.fill();
    eventually("the ballast is deleted", || !dir.join("ballast").exists());
    ok(&dir, &["cluster", "retention", "--size", "1MiB"]);
    ok(&dir, &["delete", "--prefix", "old/"]);
    eventually("the node has reclaimed the log and the changes", || {
        let space = rustix::fs::statvfs(&dir).unwrap();
        space.f_bavail * space.f_frsize > 35 << 20
    });
    server.interrupt();
}

#[test]
fn process_shards_do_not_flush_together_if_only_one_flush_fits() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 400).unwrap();
    let dir = disk.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "8"]);
    eventually("the node has ballast", || dir.join("ballast").exists());
    let ticket = std::fs::read_to_string(dir.join("ticket")).unwrap();
    tokio_real::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(&ticket).await.unwrap();
        for key in 0..400 {
            client.put(format!("old/{key}"), vec![1; VALUE_BYTES]).await.unwrap();
        }
    });

    // Each shard has 5 MB in memory, and the alarm makes a snapshot due for all of them at once.
    let space = rustix::fs::statvfs(&dir).unwrap();
    let used_mib = ((space.f_blocks - space.f_bavail) * space.f_frsize) >> 20;
    disk.resize(used_mib as u32 + 25);
    eventually("a shard has a snapshot", || {
        (0..8).any(|shard| dir.join(format!("shard-{shard}/snapshot.meta")).exists())
    });
    disk.resize(800);
    eventually("writes resume", || run(&dir, &["put", "new", "1"]).0 == 0);
    let log = server.end();
    assert!(!log.contains("disk is full"), "{log}");
}

#[test]
fn process_snapshot_waits_if_another_process_takes_its_disk_space() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 16).unwrap();
    let config = StateConfig {
        dir: disk.path().join("shard"),
        shard: ShardId::new(0),
        router: Default::default(),
        generation: LayoutId::FIRST,
        identity: Identity { cluster: 1, node: NodeId::new(1) },
        purged: None,
        memory: Default::default(),
        threads: Default::default(),
    };
    let functions = Arc::new(WasmFunctions::new(Default::default()).unwrap());
    let log_directory = tempfile::tempdir().unwrap();
    let throttle = Log::open(log_directory.path(), config.identity).unwrap().throttle();
    let (mut machine, reader) = StateMachine::open(config, functions, throttle.clone()).unwrap();
    let runtime = tokio_real::runtime::Runtime::new().unwrap();
    let mut builder = runtime.block_on(machine.try_create_snapshot_builder(false)).unwrap();

    disk.fill();
    let building = runtime.spawn(async move { builder.build_snapshot().await });
    eventually("the snapshot waits", || {
        assert_eq!(reader.failed(), None);
        throttle.space().take_deferred()
    });
    disk.remove_filler();
    runtime.block_on(building).unwrap().unwrap();
}

#[test]
fn process_consumer_starts_and_commits_under_the_space_alarm() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 96).unwrap();
    let dir = disk.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "1"]);
    ok(&dir, &["put", "order/1", "new"]);
    eventually("the node has ballast", || dir.join("ballast").exists());
    // The reserve of this disk is at least 24 MiB.
    let space = rustix::fs::statvfs(&dir).unwrap();
    let filler = vec![0; (space.f_bavail * space.f_frsize) as usize - (16 << 20)];
    std::fs::write(disk.path().join("other"), filler).unwrap();
    let large = "v".repeat(2_000);
    eventually("the alarm is raised", || run(&dir, &["put", "probe", &large]).0 == 10);

    let ticket = std::fs::read_to_string(dir.join("ticket")).unwrap();
    tokio_real::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(&ticket).await.unwrap();
        let options = ConsumerOptions::default().from(WatchFrom::Start);
        let mut consumer = client.consumer("mailer", KeyRange::prefix("order/"), options).unwrap();
        assert_eq!(consumer.recv().await.unwrap().changes.len(), 1);
        consumer.commit(client.transaction()).await.unwrap();
    });
    server.interrupt();
}

#[test]
fn process_restore_onto_a_full_disk_says_so() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let backup = directory.path().join("backup");
    let server = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "1"]);
    let ticket = std::fs::read_to_string(dir.join("ticket")).unwrap();
    tokio_real::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(&ticket).await.unwrap();
        for key in 0..25 {
            client.put(format!("old/{key}"), vec![1; 9 * VALUE_BYTES]).await.unwrap();
        }
    });
    ok(&dir, &["backup", path(&backup), "--rate", "max"]);
    server.interrupt();

    let small = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(small.path(), 16).unwrap();
    let new = disk.path().join("node");
    let (code, _, errors) = run(&new, &["backup", "restore", "--data", path(&new), path(&backup)]);
    assert!(code == 10 && errors.contains("the disk is full"), "{errors}");
    assert!(!errors.contains("majority"), "{errors}");
}

#[test]
fn process_node_starts_on_a_full_disk() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 200).unwrap();
    let dir = disk.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init"]);
    ok(&dir, &["put", "kept", "1"]);
    eventually("the node has ballast", || dir.join("ballast").exists());
    server.interrupt();
    disk.fill();
    let server = Server::start(&["node", "--data", path(&dir)]);
    assert_eq!(ok(&dir, &["get", "kept"]), "1");
    ok(&dir, &["delete", "kept"]);
    server.interrupt();
}

#[test]
fn process_full_disk_loses_nothing_acknowledged() {
    full_disk_heals(|dir| vec!["node", "--data", dir, "--init"], |dir| vec!["node", "--data", dir]);
}

#[test]
fn process_dev_cluster_recovers_from_a_full_disk() {
    full_disk_heals(|dir| vec!["dev", dir], |dir| vec!["dev", dir]);
}

fn full_disk_heals(first: fn(&str) -> Vec<&str>, later: fn(&str) -> Vec<&str>) {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 200).unwrap();
    let dir = disk.path().join("node");
    let server = Server::start(&first(path(&dir)));
    let value = "v".repeat(VALUE_BYTES);
    let keys = Vec::from_iter((0..20).map(|number| format!("k{number}")));
    for key in &keys {
        ok(&dir, &["put", key, &value]);
    }
    let ticket = std::fs::read_to_string(dir.join("ticket")).unwrap();
    tokio_real::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(&ticket).await.unwrap();
        let end = Instant::now() + PATIENCE;
        // Deletes reach the log despite the space alarm, so the node eventually halts.
        while !status_says(&dir, "it will restart automatically") {
            assert!(Instant::now() < end, "the node kept running without a disk");
            disk.fill();
            let deletes = (0..200).map(|key| client.delete(format!("{key:01000}")));
            drop(timeout(Duration::from_millis(300), try_join_all(deletes)).await);
        }
    });
    disk.remove_filler();
    server.says("has resumed serving requests");
    eventually("writes resume", || run(&dir, &["put", "again", "1"]).0 == 0);
    server.kill();
    let server = Server::start(&later(path(&dir)));
    for key in &keys {
        assert!(ok(&dir, &["get", key]) == value, "{key}");
    }
    eventually("writes resume", || run(&dir, &["put", "after", "1"]).0 == 0);
    server.interrupt();
}

fn ok(dir: &Path, args: &[&str]) -> String {
    let (code, output, errors) = run(dir, args);
    assert_eq!(code, 0, "{}: {errors}", args[0]);
    output
}

fn status_says(dir: &Path, text: &str) -> bool {
    let (_, output, errors) = run(dir, &["status"]);
    output.contains(text) || errors.contains(text)
}

fn eventually(what: &str, holds: impl Fn() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < end, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
