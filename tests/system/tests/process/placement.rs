//! `aspen cluster`: adding and removing nodes, and moving replicas.

use std::path::Path;

use serde_json::Value as Json;

use crate::process::server::{Server, path, run};

/// Returns the output of a command, which must succeed.
fn json(dir: &Path, args: &[&str]) -> Json {
    let (code, output, errors) = run(dir, &[args, &["--json"]].concat());
    assert_eq!(code, 0, "{args:?}: {errors}");
    serde_json::from_str(&output).unwrap()
}

/// Returns a shard's node ids from the output of `aspen cluster status`.
fn nodes(replicas: &Json) -> Vec<u64> {
    replicas.as_array().unwrap().iter().map(|node| node.as_u64().unwrap()).collect()
}

#[test]
fn process_placement_is_changed_by_command() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = [1, 2, 3, 4].map(|n| directory.path().join(format!("n{n}")));
    let first = &dirs[0];
    let init = ["node", "--data", path(first), "--init", "--shards", "4"];
    let mut servers = vec![Server::start(&init)];
    for dir in &dirs[1..] {
        servers.push(Server::start(&["node", "--data", path(dir), "--join", path(first)]));
    }
    assert_eq!(run(first, &["put", "greeting", "hello"]).0, 0);

    // Four shards with three replicas each result in three replicas on each of the four nodes.
    let (code, output, errors) = run(first, &["cluster", "rebalance"]);
    assert_eq!(code, 0, "{errors}");
    let rows: Vec<Vec<&str>> =
        output.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
    let rows: Vec<&[&str]> = rows.iter().map(|row| &row[..3]).collect();
    let even = [
        ["n1", "3", "active"],
        ["n2", "3", "active"],
        ["n3", "3", "active"],
        ["n4", "3", "active"],
    ];
    assert_eq!(rows, even, "{output}");

    // Move a replica to the node that does not host its shard.
    let status = json(first, &["cluster", "status"]);
    assert_eq!((&status["factor"], &status["settled"]), (&Json::from(3), &Json::from(true)));
    let before = nodes(&status["shards"][0]["replicas"]);
    let to = (1..=4).find(|node| !before.contains(node)).unwrap();
    let (from, to_text) = (before[0].to_string(), to.to_string());
    let moved = ["cluster", "move", "0", "--from", &from, "--to", &to_text];
    let (code, output, errors) = run(first, &moved);
    let mut after: Vec<u64> = before[1..].iter().copied().chain([to]).collect();
    after.sort();
    let names: Vec<String> = after.iter().map(|node| format!("n{node}")).collect();
    assert_eq!((code, output), (0, format!("s0    {}", names.join(" "))), "{errors}");
    let status = json(first, &["cluster", "status"]);
    assert_eq!(nodes(&status["shards"][0]["replicas"]), after);

    // Removing a node is idempotent.
    let (code, output, notice) = run(first, &["cluster", "remove-node", "4", "--no-wait"]);
    assert_eq!((code, &output[..]), (0, "node n4 is being removed"));
    assert!(notice.contains("ticket will fail") && notice.lines().count() == 1, "{notice}");
    let (code, output, errors) = run(first, &["cluster", "remove-node", "4"]);
    let gone = "node n4 is no longer a member; its process can be stopped";
    // The first removal may already have finished.
    let is_known =
        (code, &output[..]) == (0, gone) || (code, &errors[..]) == (4, "aspen: not found: node n4");
    assert!(is_known, "{code} {output} {errors}");
    let members = json(first, &["cluster", "members"]);
    let members = members["members"].as_array().unwrap();
    let members: Vec<(u64, &str)> = members
        .iter()
        .map(|it| (it["node"].as_u64().unwrap(), it["state"].as_str().unwrap()))
        .collect();
    assert_eq!(members, [(1, "active"), (2, "active"), (3, "active")]);
    assert_eq!(run(first, &["get", "greeting"]).1, "hello");
    let leaver = servers.pop().unwrap();
    leaver.says("node n4 is no longer a member of its cluster; it can be stopped");
    leaver.interrupt();
}

#[test]
fn process_replacement_inherits_the_zone() {
    let directory = tempfile::tempdir().unwrap();
    let [old, new] = ["n1", "n2"].map(|name| directory.path().join(name));
    let init = ["node", "--data", path(&old), "--init", "--replicas", "1", "--zone", "east"];
    let _old = Server::start(&init);
    let join = ["node", "--data", path(&new), "--join", path(&old), "--replace", "1"];
    let replacement = Server::start(&join);
    replacement.says("node n1 is no longer a member; node n2 has replaced it");
    assert_eq!(json(&new, &["cluster", "members"])["members"][0]["zone"], "east");
}

#[test]
fn process_invalid_placement_is_rejected_with_a_reason() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("n1");
    let init = ["node", "--data", path(&dir), "--init", "--shards", "4"];
    let _server = Server::start(&init);
    let refused = |args: &[&str], code: i32, reason: &str| {
        let (ended, output, errors) = run(&dir, &[&["cluster"], args].concat());
        assert_eq!((ended, &output[..], &errors[..]), (code, "", reason), "{args:?}");
    };
    refused(&["remove-node", "9"], 4, "aspen: not found: node n9");
    refused(&["move", "9", "--to", "1"], 4, "aspen: not found: shard s9");
    refused(&["move", "0", "--to", "9"], 4, "aspen: not found: node n9");
    refused(&["leader-zones", "east"], 4, "aspen: not found: zone east");
    refused(&["replicas", "2"], 2, "aspen: replication factor must be 1, 3 or 5, not 2");
    let single = "aspen: with one replica, losing any node loses data: use --force to proceed";
    refused(&["replicas", "1"], 1, single);
    refused(&["remove-node", "1"], 1, "aspen: n1 is the only node and cannot be removed");
    let (code, _, errors) = run(&dir, &["cluster", "add-node", "there"]);
    assert!(
        code == 2 && errors.contains("is not a node address (hex@host:port)"),
        "{code} {errors}"
    );
}

#[test]
fn process_rebalance_names_the_node_that_it_skips() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, third] = ["n1", "n2", "n3"].map(|name| directory.path().join(name));
    let join = |dir: &Path| Server::start(&["node", "--data", path(dir), "--join", path(&first)]);
    let _first = Server::start(&["node", "--data", path(&first), "--init", "--shards", "1"]);
    let (_second, third) = (join(&second), join(&third));
    json(&first, &["cluster", "rebalance"]);
    third.interrupt();
    let (code, _, errors) = run(&first, &["cluster", "rebalance"]);
    assert!(code == 0 && errors.contains("skipping n3") && !errors.contains("n1,"), "{errors}");
}
