//! `aspen backup from-node`: a cluster whose majority is lost for good comes back from the one node that is left.

use std::path::Path;

use crate::backup::{ok, records, restored};
use crate::server::{Server, path, run};

/// Three nodes with two shards, of so many replicas, and some keys.
fn cluster(dirs: &[std::path::PathBuf; 3], replicas: &str) -> [Server; 3] {
    let [first, second, third] = dirs;
    let founding = ["--init", "--shards", "2", "--replicas", replicas];
    let servers = [
        Server::start(&[&["node", "--data", path(first)], &founding[..]].concat()),
        Server::start(&["node", "--data", path(second), "--join", path(first)]),
        Server::start(&["node", "--data", path(third), "--join", path(first)]),
    ];
    ok(first, &["cluster", "rebalance"]);
    for number in 0..20 {
        ok(first, &["put", &format!("k{number}"), &format!("v{number}")]);
    }
    ok(first, &["put", "short", "lived", "--ttl", "1h"]);
    servers
}

#[test]
fn process_cluster_without_its_majority_comes_back_from_one_node() {
    let folder = tempfile::tempdir().unwrap();
    let dirs = [1, 2, 3].map(|n| folder.path().join(format!("n{n}")));
    let servers = cluster(&dirs, "3");
    let [first, _, third] = &dirs;
    // With an access list the data are read as well: whoever has the disk has everything.
    ok(first, &["access", "role", "reader", "read"]);
    let before = records(first);
    ok(third, &["scan", "--json", "--limit", "0"]);
    let backup = folder.path().join("backup");
    let busy = run(first, &["backup", "from-node", path(third), path(&backup)]);
    assert!(busy.0 == 1 && busy.2.contains("in use"), "{busy:?}");
    // The third node has every entry, as a follower does a moment after the others.
    let status = || ok(first, &["status", "--json"]);
    let has_all = |status: &str| {
        let replicas: Vec<serde_json::Value> = serde_json::from_str(status).unwrap();
        let applied = |shard: u64| {
            let of_shard = replicas.iter().filter(move |it| it["shard"] == shard);
            of_shard.map(|it| it["revision"].as_u64()).collect::<std::collections::BTreeSet<_>>()
        };
        applied(0).len() == 1 && applied(1).len() == 1
    };
    while !has_all(&status()) {}
    servers.into_iter().for_each(Server::kill);
    std::fs::remove_dir_all(first).unwrap();
    std::fs::remove_dir_all(&dirs[1]).unwrap();

    let ends = ok(third, &["backup", "from-node", path(third), "--dry-run"]);
    assert!(ends.starts_with("s0: term ") && ends.contains("\ns1: term "), "{ends}");
    let files = || {
        let read = |file: &str| std::fs::read(third.join(file)).unwrap();
        ["log.redb", "shard-0/state-1.db", "node.json"].map(read)
    };
    let untouched = files();
    let inside = run(third, &["backup", "from-node", path(third), path(&third.join("backup"))]);
    assert!(inside.0 == 1 && inside.2.contains("outside of the node's"), "{inside:?}");
    assert!(!third.join("backup").exists());
    let (code, told, errors) = run(third, &["backup", "from-node", path(third), path(&backup)]);
    assert!(code == 0 && told.starts_with("saved: 21 keys, "), "{told}{errors}");
    assert!(files() == untouched, "it may be the last copy");
    // A backup of another node must not go on where this one ended.
    let again = run(third, &["backup", "from-node", path(third), path(&backup)]);
    assert!(
        again.0 == 1 && again.2.contains("give a new folder, outside of the node's"),
        "{again:?}"
    );
    assert!(errors.contains("what only the lost nodes had is gone"), "{errors}");
    let left: Vec<_> =
        folder.path().read_dir().unwrap().map(|it| it.unwrap().file_name()).collect();
    assert_eq!(left.len(), 2, "the copy is gone: {left:?}");
    let new = folder.path().join("new");
    let _server = restored(&backup, &new, &[]);
    assert_eq!(records(&new), before);
    ok(&new, &["put", "k1", "again"]);
}

#[test]
fn process_node_without_a_replica_of_every_shard_makes_no_backup() {
    let folder = tempfile::tempdir().unwrap();
    let dirs = [1, 2, 3].map(|n| folder.path().join(format!("n{n}")));
    let servers = cluster(&dirs, "1");
    servers.into_iter().for_each(Server::interrupt);
    let refused = |data: &Path, want: &str| {
        let backup = folder.path().join("backup");
        let (code, _, errors) = run(data, &["backup", "from-node", path(data), path(&backup)]);
        assert!(code == 1 && errors.contains(want), "{code} {errors}");
    };
    refused(&dirs[2], "no whole replica of s");
    refused(&folder.path().join("none"), "holds no Aspen node");
    // A log that was cut to nothing is lost: with a new one the node could vote twice.
    std::fs::write(dirs[0].join("log.redb"), "").unwrap();
    refused(&dirs[0], "keep the folder, and try that of another node");
    let started = Server::try_start(&["node", "--data", path(&dirs[0])]);
    assert!(
        started.is_err_and(|error| error.contains("log.redb")),
        "the node starts without its log"
    );
}
