//! Functions on the command line: alias compatibility, access to keys outside the call's tag, and
//! fault messages.

use std::path::{Path, PathBuf};

use aspen_client::{ComponentHash, ShardId};
use aspen_tests::guests;

use crate::process::server::{Server, path, run};
use crate::process::txn::Node;

/// Writes a component that reads a key in `touch` and recurses forever in `deep`.
fn component(dir: &Path, deep: &str) -> PathBuf {
    let text = format!(
        r#"(component
        (import "aspen:function/store@0.1.0" (instance $store
            (export "exists" (func (param "key" (list u8)) (result bool)))))
        (core module $memory (memory (export "m") 1)
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024)))
        (core instance $mem (instantiate $memory))
        (core func $exists (canon lower (func $store "exists") (memory (core memory $mem "m"))))
        (core module $m
            (import "s" "exists" (func $exists (param i32 i32) (result i32)))
            (func (export "touch") (param i32 i32) (result i32)
                (call $exists (local.get 0) (local.get 1)))
            (func $deep (export "deep") (call $deep)))
        (core instance $i (instantiate $m (with "s" (instance (export "exists" (func $exists))))))
        (func (export "touch") (param "key" string) (result bool) (canon lift (core func $i "touch")
            (memory (core memory $mem "m")) (realloc (core func $mem "realloc"))))
        (func (export "{deep}") (canon lift (core func $i "deep"))))"#
    );
    let file = dir.join(format!("{deep}.wasm"));
    std::fs::write(&file, wat::parse_str(text).unwrap()).unwrap();
    file
}

#[test]
fn process_breaking_change_to_an_alias_requires_force() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init"]);
    let [first, second] = ["deep", "deeper"].map(|name| component(directory.path(), name));
    let ok = |args: &[&str]| {
        let (code, _, errors) = run(&dir, args);
        assert_eq!(code, 0, "{args:?}: {errors}");
    };
    let breaks = |args: &[&str]| {
        let (code, _, errors) = run(&dir, args);
        let shown = errors.contains(":\n  function deep was removed\nuse");
        assert!(code == 1 && shown && errors.contains("--allow-breaking"), "{args:?}: {errors}");
        ok(&[args, &["--allow-breaking"]].concat());
    };
    ok(&["upload", path(&first), "--name", "f"]);
    ok(&["upload", path(&first), "--name", "f"]);
    ok(&["upload", path(&second), "--name", "g"]);
    breaks(&["function", "canary", "f", "--to", "g", "--percent", "5"]);
    breaks(&["function", "alias", "f", "g"]);
    ok(&["function", "rollback", "f"]);
    breaks(&["upload", path(&second), "--name", "f"]);
    writing_commands_print_json(&dir, &first);
    server.interrupt();
}

/// The alias `f` points to the component of `g`, and previously pointed to the one in `file`.
fn writing_commands_print_json(dir: &Path, file: &Path) {
    let json = |args: &[&str]| {
        let (code, output, errors) = run(dir, &[args, &["--json"]].concat());
        let json: serde_json::Value = serde_json::from_str(&output).unwrap_or_default();
        assert!(code == 0 && json.is_object(), "{args:?}: {output}{errors}");
        json
    };
    let granted = json(&["lease", "grant", "1h", "--key", "k"]);
    let lease = granted["lease"].as_str().unwrap();
    for command in [
        &["upload", path(file), "--name", "h"][..],
        &["function", "alias", "i", "h"],
        &["function", "rollback", "f"],
        &["function", "canary", "f", "--to", "g", "--percent", "5", "--allow-breaking"],
        &["call", "h", "touch", "k", "--key", "k"],
        &["function", "timer", "set", "h", "k", "touch", "k", "--in", "1h"],
        &["function", "timer", "cancel", "h", "k"],
        &["lease", "keepalive", lease],
        &["lease", "revoke", lease],
    ] {
        json(command);
    }
}

#[test]
fn process_fault_is_described_and_counted_separately() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init"]);
    let file = component(directory.path(), "deep");
    for name in ["f", "g"] {
        assert_eq!(run(&dir, &["upload", path(&file), "--name", name]).0, 0);
    }
    let cause = "call stack overflow: exceeded 65536 slots";
    let (code, _, errors) = run(&dir, &["call", "f", "deep", "--key", "k"]);
    assert!(code != 0 && errors.contains(&format!("the function failed: {cause}")), "{errors}");
    let (_, logs, _) = run(&dir, &["function", "logs"]);
    assert!(logs.lines().count() == 1 && logs.ends_with(&format!("f deep faulted: {cause}")));
    let (_, json, _) = run(&dir, &["function", "stats", "f", "--json"]);
    assert!(json.contains(r#""names":["f","g"]"#), "{json}");
    assert!(json.contains(r#""fuel":{"max":0,"#), "a fault has no fuel of its own: {json}");
    server.interrupt();
}

#[test]
fn process_dev_refuses_calls_with_keys_of_several_tags() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("cluster");
    // With a single shard, every call would otherwise succeed simply because all keys are
    // colocated.
    let server = Server::start(&["dev", path(&dir), "--shards", "1"]);
    let file = component(directory.path(), "deep");
    assert_eq!(run(&dir, &["upload", path(&file), "--name", "f"]).0, 0);
    let call = |command: &[&str], key: &str| run(&dir, &[command, &["--key", key]].concat());
    let touch = ["call", "f", "touch", "{a}/1"];
    assert_eq!(call(&touch, "{a}/2").1, "false");
    for command in [
        &touch[..],
        &["query", "f", "touch", "{a}/1"],
        &["call", "f", "touch", "{a}/1", "--dry-run"],
    ] {
        let (code, _, errors) = call(command, "{b}/1");
        assert!(code == 7 && errors.contains("different tag"), "{command:?}: {errors}");
    }
    assert_eq!(call(&["call", "f", "touch", "{a}/1", "--cross-shard"], "{b}/1").1, "false");
    server.interrupt();

    let refused = Server::try_start(&["dev", path(&dir), "--replicas", "5"]).err().unwrap();
    assert!(refused.contains("has 3 replicas, not 5"), "{refused}");
}

/// Calls are replayed against historical state. Against the current state, a call that opens an
/// account would fail because the account already exists.
#[test]
fn process_dry_run_replays_past_calls() {
    let node = Node::start(1);
    let file = node.dir.join("component.wasm");
    let upload = |bytes: &[u8], name: &str| {
        std::fs::write(&file, bytes).unwrap();
        node.ok(&["upload", path(&file), "--name", name]);
    };
    let bank = guests::component("bank");
    upload(&bank, "bank");
    upload(&guests::padded(&bank, 10), "bank-next");
    upload(&guests::component("echo"), "other");
    let key = ["--key", "account/ada"];
    node.ok(&[&["call", "bank", "open", "ada", "7"][..], &key].concat());
    node.ok(&[&["call", "bank", "open", "ben", "0"][..], &key].concat());
    node.ok(&[&["call", "bank", "transfer", "ada", "ben", "5"][..], &key].concat());
    node.ok(&[&["call", "bank", "open", &"c".repeat(300), "0"][..], &key].concat());
    node.does("function timer set bank k open dan 0 --in 1s");
    // The watch exits once the timer has run.
    node.does("watch account/dan --from start --commits 1 --json --timeout 60s");
    let before = node.ok(&["scan", "--json"]);

    let balance = "query bank balance ada --key account/ada";
    assert_eq!(node.does(balance), "2");
    // Each upload has taken a revision of shard 0.
    assert_eq!(node.does(&format!("{balance} --at r5")), "7", "before the transfer");
    let json = node.does(&format!("{balance} --at r5 --json"));
    assert!(json.contains(r#""revision":5"#) && json.contains(r#""value":"7""#), "{json}");
    node.fails(&format!("{balance} --at r99"), 2, "r99 is in the future");

    let try_with = |component: &str, more: &[&str]| {
        node.ok(&[&["function", "replay", "bank", "--component", component], more].concat())
    };
    let same = try_with("bank-next", &[]);
    let want = [
        "3 calls: 0 with a different result, 0 with different writes, 0 with different fuel \
         usage; fuel ratio 1.00",
        "skipped 1 calls whose arguments were too large to retain",
        "skipped 1 calls made by timers",
    ];
    assert_eq!(same, want.join("\n"));
    let differs = try_with("other", &["--limit", "1"]);
    assert!(
        differs.starts_with(
            "1 calls: 1 with a different result, 1 with different writes, 1 with different \
                 fuel usage"
        ),
        "{differs}"
    );
    assert!(differs.contains("\nskipped 2 calls beyond --limit\n"), "{differs}");
    assert!(
        differs.contains("first difference: transfer(\"ada\", \"ben\", 5) at r6 on s0"),
        "{differs}"
    );
    assert!(differs.contains("read    account/ada: version 1"), "as it was then: {differs}");
    let json = try_with("other", &["--json", "--since", "10m"]);
    let json = json.parse::<serde_json::Value>().unwrap();
    let counts = ["calls", "other_results", "other_fuel", "timers", "beyond_limit"];
    assert_eq!(counts.map(|name| json[name].as_u64().unwrap()), [3, 3, 3, 1, 0], "{json}");
    assert_eq!(node.ok(&["scan", "--json"]), before, "nothing is written");
    refuses_dry_runs(&node, ComponentHash::of(&bank));
}

/// Checks that a replay is rejected for an unknown component, when there is no call, and for calls
/// that are in the future or no longer retained.
fn refuses_dry_runs(node: &Node, component: ComponentHash) {
    let (code, _, errors) = node.run(&["function", "replay", "bank", "--component", "nobody"]);
    assert!(code != 0 && errors.contains("nobody"), "{errors}");
    node.with_client(async |client| {
        let put = client.put("k", "v").await.unwrap().revision;
        for (revision, want) in [
            (put, format!("revision {put} was not written by a call with recorded arguments")),
            (put.next(), format!("no revision exists after {put}")),
        ] {
            let refused = client.functions().replay(ShardId::new(0), revision, component).await;
            assert_eq!(refused.err().map(|error| error.to_string()), Some(want));
        }
    });
    let dry_run = "function replay bank --component bank-next --since 10m";
    node.does("cluster retention --time 0");
    node.fails(dry_run, 11, "the change log is disabled");
    node.does("cluster retention --time 1h");
    node.fails(dry_run, 11, "are no longer retained");
}
