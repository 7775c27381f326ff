//! Tests the basic commands, invalid input, creating a new function, and killed
//! processes.

use std::path::Path;
use std::process::Command;

use aspen_client::KeyRange;
use futures::future::{AbortHandle, Abortable};

use crate::process::server::{ASPEN, Server, aspen, path, reported};
use crate::process::testing::aspen_test;

/// Returns the exit code along with stderr, or with stdout if stderr is empty.
fn run(dir: &Path, args: &[&str]) -> (i32, String) {
    let (code, output, errors) = crate::process::server::run(dir, args);
    (code, if errors.is_empty() { output } else { errors })
}

fn ok(text: &str) -> (i32, String) {
    (0, text.to_string())
}

#[test]
fn process_basic_commands_work() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("cluster");
    let server = Server::start(&["dev", path(&dir), "--nodes", "3", "--shards", "8"]);
    assert_eq!(run(&dir, &["put", "greeting", "hello"]), ok("version 1 at revision 1"));
    assert_eq!(run(&dir, &["get", "greeting"]), ok("hello"));
    let json = "{\"create_revision\":1,\"key\":\"greeting\",\"lease\":null,\"mod_revision\":1,\
         \"value\":\"hello\",\"version\":1}";
    assert_eq!(run(&dir, &["get", "greeting", "--json"]), ok(json));
    assert_eq!(run(&dir, &["get", "nothing"]), (4, "aspen: nothing: not found".into()));
    assert_eq!(run(&dir, &["delete", "nothing"]).0, 4);
    assert_eq!(run(&dir, &["put", "other", "x"]).0, 0);
    assert_eq!(run(&dir, &["scan"]), ok("greeting\thello\nother\tx"));
    assert_eq!(run(&dir, &["scan", "gr", "--keys-only"]), ok("greeting"));
    // Revisions are per shard, and these two keys are on different shards.
    assert_eq!(run(&dir, &["delete", "other"]), ok("deleted version 1 at revision 2"));
    assert_eq!(run(&dir, &["function", "list"]), ok(""));
    assert_eq!(
        run(&dir, &["call", "none", "f", "--key", "k"]),
        (4, "aspen: not found: component none; none are defined".into())
    );
    assert_eq!(run(&dir, &["put"]).0, 2);
    assert_eq!(run(&dir, &["put", &"k".repeat(2000), "v"]).0, 2);
    let (code, status) = run(&dir, &["status", "--json"]);
    assert_eq!((code, status.matches("\"digest\"").count()), (0, 3 * 8), "eight shards each");
    server.interrupt();
    let (code, message) = run(&dir, &["--timeout", "1", "get", "greeting"]);
    assert_eq!(code, 3, "{message}");
    let nowhere = directory.path().join("nowhere");
    assert_eq!(run(&nowhere, &["get", "greeting"]).0, 3);
    let server = Server::start(&["dev", path(&dir)]);
    assert_eq!(run(&dir, &["get", "greeting"]), ok("hello"));
    server.interrupt();
}

#[test]
fn process_route_prints_tag_hash_shard_and_leader() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "8"]);
    // The put waits for a leader to be elected, so the status that follows shows a leader.
    assert_eq!(run(&dir, &["put", "{07592}/total", "1"]).0, 0);
    let (code, text) = run(&dir, &["debug", "route", "{07592}/total"]);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!((code, lines.len()), (0, 4), "{text}");
    assert_eq!(lines[..3], ["tag     07592", "hash    313a1bd7a5175356", "shard   s5 of 8"]);
    let address = lines[3].strip_prefix("leader  n1 at ").unwrap();
    let json = format!(
        "{{\"address\":\"{address}\",\"hash\":\"313a1bd7a5175356\",\
         \"key\":\"{{07592}}/total\",\"leader\":1,\"shard\":5,\"shards\":8,\
         \"tag\":\"07592\"}}"
    );
    assert_eq!(run(&dir, &["debug", "route", "{07592}/total", "--json"]), ok(&json));
    assert!(address.contains("@127.0.0.1:"), "{address}");
    assert_eq!(run(&dir, &["debug", "route", ""]).0, 2, "no key is empty");
    server.interrupt();
}

#[test]
fn process_number_of_shards_is_bounded_and_not_changed_by_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let node = |args: &[&str]| {
        let started = Server::try_start(&[&["node", "--data", path(&dir)], args].concat());
        started.map(Server::kill).err().unwrap_or_default()
    };
    let check = |args: &[&str], want: &str| {
        let refused = node(args);
        assert!(refused.contains(want), "{args:?}: {refused:?}");
    };
    check(&["--init", "--shards", "0"], "a cluster must have 1 to 256 shards, not 0");
    check(&["--init", "--shards", "257"], "a cluster must have 1 to 256 shards, not 257");
    assert_eq!(node(&["--init", "--shards", "3"]), "");
    check(&["--shards", "8"], "was created with 3 shards, not 8");
    check(&["--join", "aspen1xyz", "--shards", "3"], "cannot be used with");
    assert_eq!(node(&["--shards", "3"]), "");
    assert_eq!(node(&[]), "");
}

#[test]
fn process_reshard_plans_runs_and_reports_as_text_and_json() {
    let node = crate::process::txn::Node::start(1);
    let reshard = |args: &[&str]| node.run(&[&["cluster", "reshard"], args].concat());
    (0..8).for_each(|key| drop(node.ok(&["put", &key.to_string(), "v"])));
    assert_eq!(reshard(&[]).1, "the cluster has 1 shard; no reshard is running");
    let plan = reshard(&["4", "--plan"]).1;
    assert!(plan.starts_with("from 1 to 4 shards: about 6 of 8 keys move"), "{plan}");
    assert_eq!([reshard(&["0"]).0, reshard(&["--plan"]).0], [2, 2]);
    assert_eq!(reshard(&["4"]).1, "the reshard from 1 to 4 shards is complete");
    let (code, _, errors) = reshard(&["--cancel"]);
    assert!(code != 0 && errors.contains("the shard count is 4"), "{errors}");
    let json = r#"{"reshard":{"from":4,"phase":"done","problem":null,"to":2},"shards":2}"#;
    assert_eq!(reshard(&["2", "--json"]).1, json);
    let node = node.crash();
    assert_eq!(node.ok(&["scan"]).lines().count(), 8);
    let status = node.ok(&["status"]);
    assert!(status.starts_with("cluster is healthy: nodes 1, shards 2"), "{status}");
    assert!(!status.contains("since cluster creation"), "{status}");
    node.ok(&["cluster", "verify"]);
}

#[test]
fn process_killed_under_load_loses_nothing_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let mut server = Server::start(&["node", "--data", path(&dir), "--init"]);
    let mut acknowledged = 0u64;
    for round in 0..6 {
        let (writer_dir, start) = (dir.clone(), acknowledged);
        let writer = std::thread::spawn(move || {
            let mut done = start;
            // The loop stops once the node is down and an attempt times out after one second.
            for n in start + 1.. {
                let args = ["--timeout", "1", "put", "counter", &n.to_string()];
                if aspen(&writer_dir).args(args).output().unwrap().status.code() != Some(0) {
                    break;
                }
                done = n;
            }
            done
        });
        std::thread::sleep(std::time::Duration::from_millis(300 + 130 * round));
        server.kill();
        acknowledged = writer.join().unwrap();
        server = Server::start(&["node", "--data", path(&dir)]);
        let value: u64 = run(&dir, &["get", "counter"]).1.parse().unwrap();
        // The last put may have been applied even though its response was lost.
        assert!(value == acknowledged || value == acknowledged + 1, "{value}, {acknowledged}");
        acknowledged = value;
    }
    server.interrupt();
}

#[test]
fn process_locked_and_uninitialized_directories_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let _server = Server::start(&["node", "--data", path(&dir), "--init"]);
    let second = Server::try_start(&["node", "--data", path(&dir)]).err().unwrap();
    assert!(second.contains("is in use by") && second.contains("of its own"), "{second}");
    let empty = directory.path().join("empty");
    let none = Server::try_start(&["node", "--data", path(&empty)]).err().unwrap();
    assert!(none.contains("does not contain an Aspen node; create one with"), "{none}");
    let bad = Server::try_start(&["node", "--data", path(&empty), "--join", "aspen1xyz"]);
    assert!(bad.err().unwrap().contains("invalid ticket"));
}

#[test]
fn process_new_function_tests_builds_and_runs() {
    let directory = tempfile::tempdir().unwrap();
    let new = |name: &str| {
        Command::new(ASPEN).args(["new", name]).current_dir(directory.path()).output().unwrap()
    };
    assert!(new("counter").status.success());
    assert_eq!(new("counter").status.code(), Some(1), "it exists already");
    assert_eq!(new("Bad Name").status.code(), Some(2));
    let source = directory.path().join("counter");
    let (code, output, errors) = reported(aspen_test(&source).output().unwrap());
    assert!(code == 0 && output.contains("2 passed"), "{output}{errors}");
    let (code, _, errors) =
        reported(aspen_test(&source).args(["--", "--no-such-option"]).output().unwrap());
    assert!(code == 1 && errors.contains("aspen: the tests failed"), "{errors}");

    let dir = directory.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init"]);
    let component = source.join("counter.wasm");
    assert_eq!(run(&dir, &["upload", path(&component), "--name", "counter"]).0, 0);
    let (_, described) = run(&dir, &["function", "describe", "counter"]);
    let add = "add: func(name: string, amount: u64) -> result<u64, string>  // @tag name";
    assert!(described.ends_with(add), "{described}");
    let method = "pub fn add(&self, name: &str, amount: u64) -> typed::Call<u64, String> {";
    for made_from in [&[path(&component)][..], &["--uploaded", "counter"]] {
        let (code, module) = run(&dir, &[&["function", "client-gen"], made_from].concat());
        assert!(code == 0 && module.contains(method), "{module}");
        let out = directory.path().join("client.rs");
        let to_file = [&["function", "client-gen", "--out", path(&out)], made_from].concat();
        assert_eq!(run(&dir, &to_file), ok(""));
        assert_eq!(std::fs::read_to_string(&out).unwrap().trim_end(), module);
    }
    assert_eq!(run(&dir, &["function", "client-gen"]).0, 2, "made from what?");
    assert_eq!(run(&dir, &["function", "client-gen", "--uploaded", "nothing"]).0, 4);
    let add =
        |amount: &str| run(&dir, &["call", "counter", "add", "hits", amount, "--key", "hits"]);
    assert_eq!(add("2"), ok("2"));
    assert_eq!(add("3"), ok("5"));
    assert_eq!(add("18446744073709551615").1, "aspen: the function returned an error: overflow");
    assert_eq!(add("many").0, 2);
    server.interrupt();
}

#[test]
fn process_delete_removes_all_keys_with_a_prefix() {
    let node = crate::process::txn::Node::start(3);
    let lines: String =
        (0..2_500).map(|n| format!("{{\"key\":\"old/{n}\",\"value\":\"\"}}\n")).collect();
    let file = node.dir.join("keys");
    std::fs::write(&file, lines).unwrap();
    node.ok(&["data", "import", path(&file)]);
    node.ok(&["put", "older", "stays"]);
    assert_eq!(node.ok(&["delete", "--prefix", "old/"]), "2500 keys removed");
    assert_eq!(node.ok(&["delete", "--prefix", "old/", "--json"]), r#"{"removed":0}"#);

    // A range deletion that is interrupted after its first step can be resumed.
    node.ok(&["data", "import", path(&file)]);
    node.with_client(async |client| {
        let (handle, registration) = AbortHandle::new_pair();
        let removal = client.delete_range(KeyRange::prefix("old/"), |_| handle.abort());
        assert!(Abortable::new(removal, registration).await.is_err());
    });
    let rest = node.ok(&["delete", "--prefix", "old/"]);
    let rest: u32 = rest.strip_suffix(" keys removed").unwrap().parse().unwrap();
    assert!((1..2_500).contains(&rest), "{rest}");
    assert_eq!(node.ok(&["scan"]), "older\tstays");
    let (code, _, errors) = node.run(&["delete", "--prefix", ""]);
    assert!(code == 2 && errors.contains("use --all"), "{errors}");
    assert_eq!(node.run(&["delete"]).0, 2);
    let (code, _, errors) = node.run(&["delete", "--all", "--idempotency-key", "k"]);
    assert!(code == 2 && !errors.contains("resume"), "{errors}");
    assert_eq!(node.ok(&["delete", "--all"]), "1 keys removed");
}
