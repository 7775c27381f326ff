//! Membership changes and health while nodes fail: a replacement that dies, a restored data
//! directory, and clients of a cluster with unavailable shards.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use aspen_client::Client;
use aspen_core::limits::NODES_MAX;

use crate::process::backup::{copy, ok};
use crate::process::recovery::{cluster, directories, until_healthy};
use crate::process::server::{Server, path, run};

fn start(dir: &std::path::Path, args: &[&str]) -> Server {
    Server::start(&[&["node", "--data", path(dir)], args].concat())
}

/// Kills n3, joins n4 with `options`, and then kills n4. The two remaining nodes must retain
/// quorum.
fn lose_the_replacement(options: &[&str], before_its_loss: impl Fn(&[PathBuf])) {
    let (_root, dirs) = directories(4);
    let mut servers = cluster(&dirs[..3], "2", "3");
    ok(&dirs[0], &["auth", "role", "reader", "read"]);
    servers.pop().unwrap().kill();
    let (code, _, refusal) = run(&dirs[0], &["cluster", "remove-node", "2"]);
    assert!(code != 0 && refusal.contains("quorum"), "{refusal}");
    let replacement = start(&dirs[3], &[&["--join", path(&dirs[0])], options].concat());
    before_its_loss(&dirs);
    replacement.kill();
    ok(&dirs[0], &["cluster", "remove-node", "4"]);
    assert_eq!(ok(&dirs[0], &["get", "k1"]), "v1");
}

#[test]
fn process_cluster_survives_a_replacement_that_dies_immediately() {
    lose_the_replacement(&["--replace", "3"], |_| ());
}

#[test]
fn process_cluster_survives_a_joining_node_dying_while_another_is_down() {
    lose_the_replacement(&[], |dirs| {
        // These commands wait for the new node's replica of the system group, and then give the
        // group's leader several rounds in which to promote that replica to voter.
        for role in ["a", "b"] {
            ok(&dirs[3], &["auth", "role", role, "read"]);
        }
        let (code, _, refusal) = run(&dirs[0], &["cluster", "remove-node", "4"]);
        assert!(code != 0 && refusal.contains("n3 is unreachable"), "{refusal}");
    });
}

#[test]
fn process_cluster_repairs_a_follower_that_is_restored_from_an_older_copy() {
    let (root, dirs) = directories(3);
    let mut servers: Vec<_> = cluster(&dirs, "1", "3").into_iter().map(Some).collect();
    let of_shard = |dir, member: &str| {
        let status: serde_json::Value = ok(dir, &["status", "--json"]).parse().unwrap();
        status[0][member].as_u64().unwrap()
    };
    let (leader, term) = (of_shard(&dirs[0], "leader") as usize - 1, of_shard(&dirs[0], "term"));
    let (restored, other, older) = ((leader + 1) % 3, (leader + 2) % 3, root.path().join("older"));
    servers[restored].take().unwrap().interrupt();
    copy(&dirs[restored], &older);
    let follower = start(&dirs[restored], &[]);
    ok(&dirs[leader], &["put", "k1", "later"]);
    // Wait for the follower to apply the write. The next write then proves that the leader has
    // received the follower's acknowledgment.
    until_healthy(&dirs[leader]);
    servers[other].take().unwrap().interrupt();
    ok(&dirs[leader], &["put", "k2", "later"]);
    let third = start(&dirs[other], &[]);
    until_healthy(&dirs[leader]);
    follower.kill();
    std::fs::remove_dir_all(&dirs[restored]).unwrap();
    std::fs::rename(&older, &dirs[restored]).unwrap();

    let follower = start(&dirs[restored], &[]);
    until_healthy(&dirs[leader]);
    // A later leader would not know what the follower had acknowledged.
    if of_shard(&dirs[leader], "term") == term {
        follower.says("s0: the log is missing acknowledged entries");
    }
    third.interrupt();
    ok(&dirs[leader], &["put", "k3", "by the leader and the restored follower"]);
}

#[test]
fn process_cluster_with_dead_shards_serves_stale_reads_and_its_other_shards() {
    let (root, dirs) = directories(5);
    let mut servers = cluster(&dirs, "8", "3");
    let placed = ok(&dirs[0], &["status", "--json"]);
    let placed: Vec<serde_json::Value> = serde_json::from_str(&placed).unwrap();
    let nodes = |shard: u16| {
        let replicas = placed.iter().filter(|it| it["shard"] == shard);
        replicas.map(|it| it["node"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    let dead = &nodes(0)[1..];
    let alive = |shard: &u16| nodes(*shard).iter().filter(|id| !dead.contains(id)).count();
    let healthy = (1..8).find(|shard| alive(shard) >= 2).unwrap();
    let first = &dirs[nodes(0)[0] as usize - 1];
    let runtime = tokio_real::runtime::Runtime::new().unwrap();
    let ticket = std::fs::read_to_string(first.join("ticket")).unwrap();
    let client = runtime.block_on(Client::connect(&ticket)).unwrap();
    dead.iter().rev().for_each(|id| servers.remove(*id as usize - 1).kill());

    let key = |shard: u16| {
        let mut keys = (0..).map(|number| format!("new{number}"));
        keys.find(|key| client.router().shard(key.as_bytes()).get() == shard).unwrap()
    };
    runtime.block_on(async {
        tokio_real::select! {
            biased;
            ended = client.put(key(0), "v") => panic!("the dead shard was first: {ended:?}"),
            put = client.put(key(healthy), "v") => put.unwrap(),
        }
    });
    let started = Instant::now();
    for _ in 0..3 {
        let keys = ok(first, &["scan", "k", "--stale", "any", "--limit", "0", "--keys-only"]);
        assert_eq!(keys.lines().count(), 20, "after {:?}", started.elapsed());
    }
    let file = root.path().join("checks.prom");
    assert_eq!(run(first, &["status", "--metrics-file", path(&file)]).0, 1);
    let metrics = std::fs::read_to_string(file).unwrap();
    assert!(metrics.contains("aspen_check_problems{check=\"node_down\"} 2\n"), "{metrics}");
    runtime.shutdown_timeout(Duration::ZERO);
}

#[test]
fn process_full_cluster_replaces_a_node_and_reshards_as_advised() {
    let (_root, dirs) = directories(NODES_MAX + 1);
    let (first, new) = (&dirs[0], &dirs[NODES_MAX]);
    let mut servers = cluster(&dirs[..NODES_MAX], "1", "3");
    servers.swap_remove(2).kill();
    let (code, _, refusal) = run(first, &["node", "--data", path(new), "--join", path(first)]);
    assert!(code != 0 && refusal.contains("join with --replace"), "{refusal}");
    let replacement = start(new, &["--join", path(first), "--replace", "3"]);
    replacement.says("node n3 is no longer a member; node n17 has replaced it");
    until_healthy(new);

    let advice = "run `aspen cluster reshard 16`";
    assert!(ok(new, &["cluster", "doctor"]).contains(advice));
    ok(new, &["cluster", "reshard", "16"]);
    until_healthy(new);
    assert!(!ok(new, &["cluster", "doctor"]).contains(advice));
    assert_eq!(ok(new, &["get", "k1"]), "v1");
}
