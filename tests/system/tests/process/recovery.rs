//! `aspen backup from-node`: quorum-loss recovery from the surviving disks.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use aspen_tests::guests::component;
use tempfile::TempDir;

use crate::process::backup::{ok, records, restored};
use crate::process::server::{Server, path, run};

/// Returns data directories for the given number of nodes, along with their parent directory.
pub fn directories(nodes: usize) -> (TempDir, Vec<PathBuf>) {
    let root = tempfile::tempdir().unwrap();
    let dirs = (1..=nodes).map(|n| root.path().join(format!("n{n}"))).collect();
    (root, dirs)
}

/// Waits until `aspen status` succeeds, and all replicas of each shard have the same revision.
pub fn until_healthy(dir: &Path) {
    let until = Instant::now() + Duration::from_secs(120);
    loop {
        let (code, status, problems) = run(dir, &["status", "--json"]);
        let replicas: Vec<serde_json::Value> = serde_json::from_str(&status).unwrap_or_default();
        let is_alike = |one: &serde_json::Value| {
            replicas
                .iter()
                .all(|it| it["shard"] != one["shard"] || it["revision"] == one["revision"])
        };
        if code == 0 && replicas.iter().all(is_alike) {
            return;
        }
        assert!(Instant::now() < until, "{problems}");
    }
}

/// Starts a balanced cluster with 21 keys.
pub fn cluster(dirs: &[PathBuf], shards: &str, replicas: &str) -> Vec<Server> {
    let first = &dirs[0];
    let founding =
        ["node", "--data", path(first), "--init", "--shards", shards, "--replicas", replicas];
    let join = |dir: &PathBuf| Server::start(&["node", "--data", path(dir), "--join", path(first)]);
    let servers =
        [Server::start(&founding)].into_iter().chain(dirs[1..].iter().map(join)).collect();
    ok(first, &["cluster", "rebalance"]);
    for number in 0..20 {
        ok(first, &["put", &format!("k{number}"), &format!("v{number}")]);
    }
    ok(first, &["put", "short", "lived", "--ttl", "1h"]);
    until_healthy(first);
    servers
}

#[test]
fn process_cluster_recovers_from_quorum_loss_with_one_node() {
    let (directory, dirs) = directories(3);
    let servers = cluster(&dirs, "2", "3");
    let (first, third) = (&dirs[0], &dirs[2]);
    // An access list does not prevent recovery, because anyone with disk access can read all data.
    ok(first, &["auth", "role", "reader", "read"]);
    let before = records(first);
    ok(third, &["scan", "--json", "--limit", "0"]);
    let backup = directory.path().join("backup");
    let busy = run(first, &["backup", "from-node", path(third), path(&backup)]);
    assert!(busy.0 == 1 && busy.2.contains("in use"), "{busy:?}");
    until_healthy(first);
    servers.into_iter().for_each(Server::kill);
    std::fs::remove_dir_all(first).unwrap();
    std::fs::remove_dir_all(&dirs[1]).unwrap();

    let ends = ok(third, &["backup", "from-node", path(third), "--dry-run"]);
    assert!(ends.starts_with("s0 on n3: term ") && ends.contains("\ns1 on n3: term "), "{ends}");
    let files = || {
        let read = |file: &str| std::fs::read(third.join(file)).unwrap();
        ["log/00000001.redb", "shard-0/state-1.db", "node.json"].map(read)
    };
    let untouched = files();
    let inside = run(third, &["backup", "from-node", path(third), path(&third.join("backup"))]);
    assert!(inside.0 == 1 && inside.2.contains("outside the data directories"), "{inside:?}");
    assert!(!third.join("backup").exists());
    let (code, reported, errors) = run(third, &["backup", "from-node", path(third), path(&backup)]);
    assert!(code == 0 && reported.starts_with("saved: 21 keys, "), "{reported}{errors}");
    assert!(files() == untouched, "it may be the last copy");
    // A second run must not resume this backup, because it could be reading a different node.
    let again = run(third, &["backup", "from-node", path(third), path(&backup)]);
    assert!(again.0 == 1 && again.2.contains("is not empty"), "{again:?}");
    assert!(errors.contains("s1 was recovered from n3: writes since"), "{errors}");
    assert!(errors.contains("including revocations, may be lost"), "{errors}");
    let left: Vec<_> =
        directory.path().read_dir().unwrap().map(|it| it.unwrap().file_name()).collect();
    assert_eq!(left.len(), 2, "the copy is gone: {left:?}");
    let new = directory.path().join("new");
    let _server = restored(&backup, &new, &[]);
    assert_eq!(records(&new), before);
    ok(&new, &["put", "k1", "again"]);
    assert!(ok(&new, &["auth"]).contains("reader"));
}

#[test]
fn process_backup_from_a_node_with_missing_shards_is_opt_in() {
    let (directory, dirs) = directories(3);
    let servers = cluster(&dirs, "2", "1");
    servers.into_iter().for_each(Server::interrupt);
    let refused = |data: &Path, want: &str| {
        let backup = directory.path().join("backup");
        let (code, _, errors) = run(data, &["backup", "from-node", path(data), path(&backup)]);
        assert!(code == 1 && errors.contains(want), "{code} {errors}");
    };
    let held = |dir: &&PathBuf| dir.join("shard-0").exists() != dir.join("shard-1").exists();
    let (one, part) = (dirs.iter().find(held).unwrap(), directory.path().join("part"));
    refused(one, "--allow-missing-shards");
    let saved =
        run(one, &["backup", "from-node", path(one), path(&part), "--allow-missing-shards"]);
    assert!(saved.0 == 0 && saved.2.contains("and idempotency keys on s"), "{saved:?}");
    refused(&directory.path().join("none"), "does not contain an Aspen node");
    // An empty log file is treated as a lost log. If the node started a new log, it could vote
    // twice.
    std::fs::write(dirs[0].join("log/00000001.redb"), "").unwrap();
    refused(&dirs[0], "keep the directory, and continue without it");
    let started = Server::try_start(&["node", "--data", path(&dirs[0])]);
    assert!(
        started.is_err_and(|error| error.contains("log/00000001.redb")),
        "the node starts without its log"
    );
}

#[test]
fn process_cluster_of_five_recovers_from_three_directories() {
    let (root, dirs) = directories(5);
    let servers = cluster(&dirs, "8", "3");
    let before = records(&dirs[0]);
    servers.into_iter().for_each(Server::kill);
    let (backup, new) = (root.path().join("backup"), root.path().join("new"));
    let left = dirs[..3].iter().map(|dir| path(dir));
    let args: Vec<_> =
        ["backup", "from-node"].into_iter().chain(left).chain([path(&backup)]).collect();
    let (code, saved, report) = run(&dirs[0], &args);
    assert!(code == 0 && report.contains("may be lost"), "{saved}{report}");
    let _server = restored(&backup, &new, &[]);
    assert_eq!(records(&new), before);
}

#[test]
fn process_recovery_needs_no_change_log_and_runs_no_timer() {
    let (root, dirs) = directories(1);
    let (mut servers, dir) = (cluster(&dirs, "2", "1"), &dirs[0]);
    let (bank, backup) = (root.path().join("bank.wasm"), root.path().join("backup"));
    std::fs::write(&bank, component("bank")).unwrap();
    ok(dir, &["upload", path(&bank), "--name", "bank"]);
    ok(dir, &["cluster", "retention", "--time", "0"]);
    ok(dir, &["function", "timer", "set", "bank", "k", "touch", "--every", "1s"]);
    servers.remove(0).kill();
    // The timer is overdue during every later attempt, but all attempts must still recover the
    // same state.
    let started = Instant::now();
    let manifest = || {
        let (code, _, report) = run(dir, &["backup", "from-node", path(dir), path(&backup)]);
        assert!(code == 0 && report.contains("no acknowledged write is lost"), "{report}");
        let manifest = std::fs::read_to_string(backup.join("manifest.json")).unwrap();
        std::fs::remove_dir_all(&backup).unwrap();
        manifest
    };
    let first = manifest();
    while started.elapsed() < Duration::from_millis(1_500) {
        assert_eq!(manifest(), first);
    }
    ok(dir, &["backup", "from-node", path(dir), path(&backup)]);
    let new = root.path().join("new");
    let _server = restored(&backup, &new, &[]);
    assert!(ok(&new, &["function", "timer", "list"]).starts_with("k: bank touch()"));
}
