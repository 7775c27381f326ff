//! The change log on the command line: `watch`, `versions`, `retention`, `get --at`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use aspen_core::limits::LEASE_KEYS_MAX;
use serde_json::Value as Json;

use crate::process::server::{aspen, reported};
use crate::process::txn::Node;

/// Returns the lines without their leading timestamps.
fn timeless(output: &str) -> Vec<&str> {
    output.lines().map(|line| line.split_once("Z ").expect(line).1).collect()
}

#[test]
fn process_watch_reports_changes_and_resumes_from_its_token() {
    let node = Node::start(1);
    node.ok(&["put", "a", "1"]);
    node.ok(&["txn", "set a 2", "set b/x 1"]);
    node.ok(&["delete", "a"]);
    node.ok(&["put", "other", "x"]);
    let (code, output, note) = node.run(&["watch", "a", "--from", "start", "--commits", "2"]);
    assert_eq!((code, timeless(&output)), (0, vec!["s0 r1 put a\t1", "s0 r2 put a\t2"]));
    let token = note.strip_prefix("(to resume, use --from ").and_then(|it| it.strip_suffix(')'));
    let token = token.expect(&note);
    let (_, output, _) = node.run(&["watch", "--from", token, "--commits", "1", "--before"]);
    assert_eq!(timeless(&output), ["s0 r3 delete a (was 2)"]);
    assert_eq!(node.run(&["watch", "--from", "r2", "--commits", "1", "--prev"]).1, output);
    node.fails("watch --from r99", 2, "r99 is in the future");
    node.fails("watch --from 2999-01-01T00:00:00Z", 2, "the timestamp is in the future");
    node.fails(
        &format!("watch a --from {token}"),
        2,
        "a prefix cannot be combined with a resume token",
    );
    let args = ["watch", "b/", "--from", "1h", "--commits", "1", "--json", "--keys-only"];
    let line = node.ok(&args);
    for part in [
        r#""cause":{"caller":""#,
        r#""kind":"transaction"}"#,
        "\"changes\":[{\"after\":{\"create_revision\":2,\"lease\":null,\
         \"mod_revision\":2,\"value\":null,\"version\":1},\"key\":\"b/x\"}]",
        r#""revision":2,"#,
        r#""next":"watch1-"#,
    ] {
        assert!(line.contains(part), "{part} in {line}");
    }
    let corrupt = node.run(&["watch", "--from", &token[..token.len() - 1]]);
    assert!(corrupt.0 == 2 && corrupt.2.contains("the token is corrupt"), "{corrupt:?}");
    let unknown = node.run(&["watch", "--from", "yesterday"]);
    assert!(unknown.0 == 2 && unknown.2.contains("`start` and resume tokens"), "{unknown:?}");
}

#[test]
fn process_watch_reports_cuts_of_all_shards() {
    let node = Node::start(3);
    node.ok(&["txn", "set a 1", "set b 1", "set c 1"]);
    node.ok(&["put", "a", "2"]);
    let (code, _, errors) = node.run(&["watch", "--from", "r1"]);
    assert!(code != 0 && errors.contains("specify a timestamp"), "{errors}");
    let (code, output, _) = node.run(&["watch", "--cuts", "--from", "start", "--timeout", "2s"]);
    let lines = timeless(&output);
    assert_eq!((code, lines.last()), (0, Some(&"watermark")), "{output}");
    let puts = lines.iter().filter_map(|line| line.split_once(" put ")).map(|(_, put)| put);
    let mut puts: Vec<&str> = puts.collect();
    assert_eq!(puts.pop(), Some("a\t2"), "{output}");
    puts.sort_unstable();
    assert_eq!(puts, ["a\t1", "b\t1", "c\t1"]);
    let output = node.run(&["watch", "--cuts", "--json", "--from", "start", "--timeout", "2s"]).1;
    let watermark = output.lines().last().unwrap().parse::<Json>().unwrap();
    node.ok(&["put", "d", "1"]);
    let next = watermark["next"].as_str().unwrap();
    let output = node.run(&["watch", "--cuts", "--from", next, "--timeout", "2s"]).1;
    assert!(output.contains("put d\t1") && output.lines().count() == 2, "{output}");
}

#[test]
fn process_watch_reports_where_to_resume_when_interrupted() {
    let node = Node::start(3);
    let mut command = aspen(&node.dir);
    command.args(["watch", "--from", "start"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut watch = command.spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    for name in ["a", "b", "c"] {
        node.ok(&["put", name, "1"]);
        let line = lines.next().unwrap().unwrap();
        assert!(line.ends_with(&format!("put {name}\t1")), "{line}");
    }
    let interrupt = Command::new("kill").args(["-INT", &watch.id().to_string()]).status();
    assert!(interrupt.unwrap().success());
    let (code, _, errors) = reported(watch.wait_with_output().unwrap());
    assert_eq!(code, 0, "{errors}");
    let token = errors.strip_prefix("(to resume, use --from ").expect(&errors);
    node.ok(&["put", "d", "1"]);
    let args = ["watch", "--from", token.trim_end_matches(')'), "--commits", "1"];
    let (_, output, _) = node.run(&args);
    assert!(output.ends_with("put d\t1") && output.lines().count() == 1, "{output}");
}

#[test]
fn process_key_history_is_readable_until_compacted() {
    let node = Node::start(1);
    node.ok(&["put", "a", "1"]);
    node.ok(&["put", "a", "2", "--ttl", "1h"]);
    node.ok(&["txn", "expire a never"]);
    node.ok(&["delete", "a"]);
    let versions = node.ok(&["data", "versions", "a"]);
    let want = [
        "s0 r1 version 1: 1, by client ",
        "s0 r2 version 2: 2, by client ",
        "s0 r3 version 3: value unchanged, TTL removed, by client ",
        "s0 r4 removed, by client ",
    ];
    let versions = timeless(&versions);
    assert_eq!(versions.len(), want.len(), "{versions:?}");
    for (line, want) in versions.iter().zip(want) {
        assert!(line.starts_with(want), "{line}");
    }
    assert_eq!(node.ok(&["get", "a", "--at", "r1"]), "1");
    assert_eq!(node.ok(&["get", "a", "--at", "r3"]), "2");
    assert!(node.ok(&["get", "a", "--at", "r2", "--json"]).contains(r#""lease":"l1""#));
    assert_eq!(node.run(&["get", "a", "--at", "r0"]).0, 4);
    assert_eq!(node.run(&["get", "a"]).0, 4);
    let (code, _, errors) = node.run(&["get", "a", "--at", "r99"]);
    assert!(code == 2 && errors.contains("s0 is at r4"), "{errors}");
    let (code, _, errors) = node.run(&["get", "a", "--at", "2999-01-01T00:00:00Z"]);
    assert!(code == 2 && errors.contains("is in the future"), "{errors}");
    node.fails("scan --at r99", 2, "r99 is in the future; s0 is at r4");
    assert_eq!(node.run(&["data", "versions", "never"]).0, 4);
    drops_history(&node);
}

/// Turns a shard's change log off after revision 4, and on again. Each change of the retention
/// takes a revision. Reads of discarded history are rejected.
fn drops_history(node: &Node) {
    let horizon = || {
        let status = node.does("status --json").parse::<Json>().unwrap();
        (status[0]["horizon"].as_u64(), status[0]["horizon_ms"].as_u64())
    };
    assert!(node.does("status").contains("history is available since cluster creation"));
    assert_eq!(horizon().0, Some(0));
    let kept = node.ok(&["cluster", "retention"]);
    assert!(kept.starts_with("s0  retention 1h, limit 64.0 MiB"), "{kept}");
    assert_eq!(node.ok(&["cluster", "retention", "--time", "0"]), "s0  change log disabled");
    assert!(node.does("status").contains("the change log is disabled"));
    assert_eq!(horizon(), (None, None));
    let off =
        "aspen: the change log is disabled; enable it with `aspen cluster retention --time 1h`";
    for line in ["get a --at r1", "scan --at r1", "data versions a", "watch", "watch --cuts"] {
        node.fails(line, 11, off);
    }
    assert_eq!(
        node.ok(&["cluster", "retention", "--time", "0", "--size", "0"]),
        "s0  change log disabled"
    );
    let on = node.ok(&["cluster", "retention", "--time", "1h"]);
    assert!(on.starts_with("s0  retention 1h, limit 64.0 MiB"), "{on}");
    node.ok(&["cluster", "retention", "--time", "2h", "--size", "1GiB"]);
    for line in ["get a --at r1", "scan --at r1", "scan --at 1h", "watch --cuts --from 1h"] {
        node.fails(
            line,
            11,
            "changes up to r7 are no longer retained on shard s0, whose history begins at 2",
        );
    }
    assert!(matches!(horizon(), (Some(7), Some(1..))), "{:?}", horizon());
    assert!(node.does("status").contains("history is available since 20"));
    let json = node.ok(&["cluster", "retention", "--json"]);
    assert!(json.contains(r#""retention_bytes":1073741824,"retention_ms":7200000"#), "{json}");
}

#[test]
fn process_watch_reports_deletion_of_the_largest_lease_as_one_commit() {
    let node = Node::start(1);
    let lease = node.does("lease grant 1h --key k --json").parse::<Json>().unwrap();
    let lease = lease["lease"].as_str().unwrap();
    for part in 0..8 {
        let sets: Vec<_> = (0..LEASE_KEYS_MAX / 8)
            .map(|key| format!("set k{part}/{key} x lease {lease}"))
            .collect();
        node.ok(&["txn"].into_iter().chain(sets.iter().map(String::as_str)).collect::<Vec<_>>());
    }
    node.does(&format!("lease revoke {lease}"));
    let reported = node.does("watch --from r8 --commits 1 --json");
    let commit = reported.lines().next().unwrap().parse::<Json>().unwrap();
    assert_eq!(commit["changes"].as_array().unwrap().len(), LEASE_KEYS_MAX);
}

#[test]
fn process_query_follows_results_until_interrupted() {
    let node = Node::start(3);
    let file = node.dir.join("leaderboard.wasm");
    std::fs::write(&file, aspen_tests::guests::component("leaderboard")).unwrap();
    node.ok(&["upload", file.to_str().unwrap(), "--name", "scores"]);
    let mut command = aspen(&node.dir);
    command.args(["query", "scores", "top", "chess", "1", "--follow", "--json"]);
    let mut follow = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(follow.stdout.take().unwrap()).lines();
    let mut next = || lines.next().unwrap().unwrap().parse::<Json>().unwrap()["value"].to_string();
    assert_eq!(next(), r#""[]""#);
    for (player, score, leads) in [("ada", "5", true), ("ben", "3", false), ("eve", "9", true)] {
        node.ok(&["call", "scores", "submit", "chess", player, score]);
        assert!(!leads || next().contains(player));
    }
    node.ok(&["function", "remove", "scores"]);
    let mut errors = BufReader::new(follow.stderr.take().unwrap()).lines();
    assert!(errors.next().unwrap().unwrap().starts_with("error: "));
    node.ok(&["upload", file.to_str().unwrap(), "--name", "scores"]);
    assert!(next().contains("eve"));
    let interrupt = Command::new("kill").args(["-INT", &follow.id().to_string()]).status();
    assert!(interrupt.unwrap().success());
    assert_eq!(reported(follow.wait_with_output().unwrap()).0, 0);
    node.fails("query scores submit chess ada 99 --follow", 2, "queries are read-only");
    assert!(node.does("query scores top chess 1 --follow --timeout 2s").contains("eve"));
    std::fs::write(&file, aspen_tests::guests::undeclared("bank")).unwrap();
    node.ok(&["upload", file.to_str().unwrap(), "--name", "bank"]);
    let failing = "query bank balance ada --key account/ada --follow --timeout 2s";
    node.fails(failing, 1, "no result within --timeout");
    node.fails("query bank balance ada", 2, "pass a routing key with --key");
}
