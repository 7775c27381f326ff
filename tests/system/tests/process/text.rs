//! Text input and output: arbitrary keys, values and arguments, exit codes, and actionable errors.

use aspen_tests::guests;

use crate::process::server::{Server, aspen, path, run};
use crate::process::txn::Node;

/// Uploads an example's component under its name.
fn upload(node: &Node, example: &str) {
    let file = node.dir.join(example);
    std::fs::write(&file, guests::component(example)).unwrap();
    node.ok(&["upload", path(&file), "--name", example]);
}

#[test]
fn process_key_argument_accepts_scan_output() {
    let node = Node::start(1);
    let (binary, dir) = (r"k\x00\xff\n", r"C:\\new");
    for key in [binary, dir, "\"q\"", "it's", "-5"] {
        let written = node.ok(&["put", key, "1", "--json"]);
        assert!(written.contains("\"version\":1}"), "{written}");
    }
    let keys = node.ok(&["scan", "--keys-only"]);
    assert_eq!(keys.lines().count(), 5, "{keys}");
    for key in keys.lines() {
        assert_eq!(node.ok(&["get", key]), "1");
        assert_eq!(node.ok(&["scan", key, "--keys-only"]), key);
        assert_eq!(
            node.ok(&["txn", &format!("delete {key}"), &format!("set {key} 1")]).lines().count(),
            3
        );
        node.ok(&["debug", "route", key]);
        node.ok(&["delete", key, "--json"]);
    }
    let (code, _, errors) = node.run(&["get", r"C:\dir"]);
    assert!(code == 2 && errors.contains(r"\d is not an escape"), "{errors}");
}

#[test]
fn process_value_is_taken_literally() {
    let node = Node::start(1);
    for value in ["-5", "", "\"q\"", r"C:\new", "{a: 1}", " two words\n"] {
        node.ok(&["put", "a", value]);
        let got = aspen(&node.dir).args(["get", "a"]).output().unwrap();
        assert_eq!(got.stdout, value.as_bytes(), "not a byte more into a pipe");
    }
    node.ok(&["put", "a", "--", "--text"]);
    assert_eq!(node.ok(&["get", "a", "--raw"]), "--text");
    assert_eq!(node.run(&["put", "a", "--text"]).0, 2);
}

#[test]
fn process_arguments_round_trip_through_text() {
    let node = Node::start(1);
    upload(&node, "bank");
    upload(&node, "echo");
    let call = |args: &[&str]| node.run(&[&["call"], args, &["--key", "-5"]].concat());
    for text in ["\"", "\"q\"", "\"\"", "-1", "[1]"] {
        let want = format!("aspen: the function returned an error: no account {text}");
        assert_eq!(call(&["bank", "balance", text]), (6, String::new(), want));
    }
    for bytes in [r#""a\nb""#, "[0, 255]"] {
        assert_eq!(call(&["echo", "raw", bytes]).1, bytes);
    }
    let (code, _, errors) = call(&["echo", "rights", "{raed}"]);
    let want = "aspen: argument rights: unknown flag raed; expected one of: read, write, grant-all";
    assert_eq!((code, &errors[..]), (2, want));
    let (code, _, errors) = call(&["echo", "check", "-1", "none"]);
    assert_eq!((code, &errors[..]), (2, "aspen: argument cents: expected u64, found -1"));
}

#[test]
fn process_exit_code_reports_the_kind_of_failure() {
    let node = Node::start(1);
    upload(&node, "echo");
    let check = |args: &[&str], code: i32, want: &str| {
        let (found, _, errors) = node.run(args);
        assert!(found == code && errors.contains(want), "{args:?}: {found} {errors}");
    };
    let call = |function: &'static str| ["call", "echo", function, "--key", "k"];
    check(&["put", "a", "1", "--ttl", "0"], 2, "TTL is 0 ms");
    check(&["put", "a"], 2, "<VALUE>");
    check(&["delte", "a"], 2, "'delete'");
    check(&["get", "a"], 4, "a: not found");
    check(&["delete", "a"], 4, "a: not found");
    check(&["txn", "read a version 1"], 5, "conflict");
    check(&["call", "echo", "bare", "false", "--key", "k"], 6, "returned an error");
    check(&call("panic"), 7, "failed");
    check(&call("panik"), 4, "echo has no function panik; did you mean panic?");
    check(&["call", "ehco", "panic", "--key", "k"], 4, "component ehco; did you mean echo?");
    for command in ["logs", "stats", "history", "rollback", "remove", "describe"] {
        check(&["function", command, "ehco"], 4, "; did you mean echo?");
    }
    check(&["function", "timer", "cancel", "echo", "x"], 4, "echo has no timer x");
    check(
        &["debug", "replay", "0", "1", "--data", "nowhere"],
        4,
        "nowhere is not a node data directory",
    );
    check(&["node", "--data", "new", "--join", "nowhere"], 4, "cannot read the ticket nowhere");
    panic_is_reported_again(node);
}

/// The message and location of the panic in `echo` appear in the logs and when the logged entry is
/// replayed.
fn panic_is_reported_again(node: Node) {
    let logs = node.ok(&["function", "logs", "echo"]);
    let reported = logs.lines().find_map(|line| line.split_once(" echo panic faulted: "));
    let (entry, cause) = reported.expect(&logs);
    assert!(cause.starts_with("panicked at ") && cause.contains("lib.rs:"), "{logs}");
    assert!(cause.ends_with(": as asked"), "{logs}");
    let (shard, index) = entry.rsplit(' ').next().unwrap().split_once('/').unwrap();
    let dir = node.dir.clone();
    let _directory = node.kill();
    let (code, replayed, errors) =
        run(&dir, &["debug", "replay", shard, index, "--data", path(&dir)]);
    assert!(code == 0 && replayed.ends_with(&format!("fault   {cause}")), "{replayed}{errors}");
}

#[test]
fn process_component_is_resolved_by_hash_prefix() {
    let node = Node::start(1);
    upload(&node, "echo");
    let listed = node.ok(&["function", "list"]);
    let short = listed.split_whitespace().find(|word| word.starts_with("sha256:")).unwrap();
    let long = node.ok(&["function", "history", "echo"]);
    let long = long.split_whitespace().find(|word| word.starts_with(short)).unwrap();
    for hash in [short, long, &long["sha256:".len()..]] {
        assert_eq!(node.ok(&["call", hash, "raw", "[]", "--key", "k"]), "\"\"");
        assert_eq!(node.ok(&["function", "alias", "other", hash]), format!("other is now {long}"));
        node.ok(&["function", "describe", hash]);
    }
    let gone = node.ok(&["function", "remove", "other", "--json"]);
    assert_eq!(gone, r#"{"name":"other"}"#);
    for nothing in ["sha256:", "sha256:zzzz"] {
        assert_eq!(node.run(&["function", "describe", nothing]).0, 4);
    }
}

#[test]
fn process_timeout_applies_to_the_whole_command() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let _server = Server::start(&["node", "--init", "--shards", "8", "--data", path(&dir)]);
    // Each part uploads quickly, but sending all the parts to eight shards takes seconds.
    let file = directory.path().join("large");
    std::fs::write(&file, guests::padded(&guests::component("echo"), 20 << 20)).unwrap();
    for command in
        [&["upload", path(&file), "--name", "large"][..], &["function", "logs", "--follow"]]
    {
        let (code, _, errors) = run(&dir, &[&["--timeout", "1s"], command].concat());
        let want = if command[0] == "upload" { 8 } else { 3 };
        assert_eq!(code, want, "{command:?}: {errors}");
    }
}

#[test]
fn process_describe_uses_wit_names_if_the_client_may_download_the_component() {
    let node = Node::start(1);
    upload(&node, "echo");
    let described = node.does("function describe echo");
    assert!(described.contains("\nflags rights { read, write, grant-all }\n"), "{described}");
    node.does("auth role caller call:echo");
    let ticket = node.does("auth add ada --role caller");
    let (code, generated, errors) = run(ticket.as_ref(), &["function", "describe", "echo"]);
    assert_eq!(code, 0, "{errors}");
    for text in [described, generated] {
        assert_eq!(text.matches("grant-all").count(), 1, "{text}");
    }
}
