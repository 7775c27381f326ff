//! The output and exit code of `aspen cluster verify`.

use std::path::Path;

use aspen_tests::tamper::{connect, state_file};
use serde_json::Value as Json;

use crate::process::server::{Server, path, run};

/// Removes a key from a stopped node's shard file, leaving valid checksums.
fn lose(dir: &Path, node: u32, shard: u64, key: &str) {
    let directory = dir.join(format!("node-{node}/shard-{shard}"));
    let state = connect(&state_file(&directory));
    assert_eq!(state.execute("DELETE FROM kv WHERE key = ?1", [key.as_bytes()]).unwrap(), 1);
    state.close().unwrap();
}

#[test]
fn process_verify_reports_the_diverged_replica_and_a_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("cluster");
    let server = Server::start(&["dev", path(&dir), "--nodes", "3", "--shards", "2"]);
    for key in ["greeting", "other", "third"] {
        assert_eq!(run(&dir, &["put", key, "hello"]).0, 0);
    }
    let (_, route, _) = run(&dir, &["debug", "route", "greeting", "--json"]);
    let shard = serde_json::from_str::<Json>(&route).unwrap()["shard"].as_u64().unwrap();
    let name = format!("s{shard}");
    let (code, text, errors) = run(&dir, &["cluster", "verify"]);
    assert_eq!((code, &errors[..]), (0, ""));
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 3, "{text}");
    assert_eq!(
        Vec::from_iter(lines[0].split_whitespace()),
        ["shard", "entry", "keys", "size", "hash", "replicas"]
    );
    for (line, begins) in lines[1..].iter().zip(["s0 ", "s1 "]) {
        assert!(line.starts_with(begins) && line.ends_with("  n1 n2 n3"), "{line}");
    }
    let (code, text, _) = run(&dir, &["cluster", "verify", &name, "--json"]);
    let all: Json = serde_json::from_str(&text).unwrap();
    let one = &all[0];
    assert_eq!((code, all.as_array().unwrap().len(), &one["equal"]), (0, 1, &Json::Bool(true)));
    for (at, replica) in one["replicas"].as_array().unwrap().iter().enumerate() {
        assert_eq!(replica["node"], at as u64 + 1);
        assert_eq!(replica["hash"], one["majority"]);
        assert_eq!((&replica["differs"], &replica["error"]), (&Json::Bool(false), &Json::Null));
    }
    let refused =
        (4, String::new(), "aspen: shard 2 does not exist; the cluster has 2 shards".to_string());
    assert_eq!(run(&dir, &["cluster", "verify", "2"]), refused);
    server.interrupt();

    lose(&dir, 2, shard, "greeting");
    let server = Server::start(&["dev", path(&dir)]);
    let (code, text, errors) = run(&dir, &["cluster", "verify"]);
    assert_eq!(code, 1, "{text}{errors}");
    let of_shard: Vec<&str> = text.lines().filter(|line| line.starts_with(&name)).collect();
    assert_eq!(of_shard.len(), 2, "{text}");
    assert!(of_shard.iter().any(|line| line.ends_with("  n1 n3")), "{text}");
    assert!(of_shard.iter().any(|line| line.ends_with("  n2 DIFFERS")), "{text}");
    assert!(
        errors.starts_with(&format!("aspen: {name} on n2 differs from the majority")),
        "{errors}"
    );
    assert!(errors.contains(&format!("stop n2, remove the directory shard-{shard}")), "{errors}");
    let (code, text, _) = run(&dir, &["cluster", "verify", &name, "--json"]);
    let all: Json = serde_json::from_str(&text).unwrap();
    let differs = all[0]["replicas"].as_array().unwrap().iter().map(|it| it["differs"] == true);
    assert_eq!((code, differs.collect::<Vec<_>>()), (1, vec![false, true, false]));
    server.interrupt();

    // Follow the repair advice that the command printed.
    std::fs::remove_dir_all(dir.join(format!("node-2/shard-{shard}"))).unwrap();
    let server = Server::start(&["dev", path(&dir)]);
    let (code, text, errors) = run(&dir, &["cluster", "verify"]);
    assert_eq!(code, 0, "{text}{errors}");
    server.interrupt();
}

#[test]
fn process_verify_reports_a_node_that_is_down() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = [1, 2, 3].map(|n| directory.path().join(format!("n{n}")));
    let [first, second, third] = &dirs;
    let _first = Server::start(&["node", "--data", path(first), "--init", "--shards", "1"]);
    let _second = Server::start(&["node", "--data", path(second), "--join", path(first)]);
    let down = Server::start(&["node", "--data", path(third), "--join", path(first)]);
    assert_eq!(run(first, &["put", "greeting", "hello"]).0, 0);
    assert_eq!(run(first, &["cluster", "rebalance"]).0, 0, "every replica has arrived");
    let (code, text, errors) = run(first, &["cluster", "verify"]);
    assert!(code == 0 && text.ends_with("  n1 n2 n3"), "{text}{errors}");
    down.interrupt();
    let (code, text, errors) = run(first, &["--timeout", "20", "cluster", "verify"]);
    assert!(code == 3 && text.ends_with("  n1 n2"), "{text}{errors}");
    assert!(
        errors.starts_with("aspen: s0 on n3 could not be verified: node is unreachable: "),
        "{errors}"
    );
}
