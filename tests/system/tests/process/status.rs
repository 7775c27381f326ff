//! Tests `aspen status` while nodes fail, and the error output of commands.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value as Json;

use crate::process::server::{ASPEN, Server, aspen, path, reported, run};

#[test]
fn process_status_lists_problems_and_remedies_first() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = [1, 2, 3].map(|n| directory.path().join(format!("n{n}")));
    let [first, second, third] = &dirs;
    let _first = Server::start(&["node", "--data", path(first), "--init", "--shards", "2"]);
    let second = Server::start(&["node", "--data", path(second), "--join", path(first)]);
    let third = Server::start(&["node", "--data", path(third), "--join", path(first)]);
    assert_eq!(run(first, &["cluster", "rebalance"]).0, 0, "every replica has arrived");
    let (code, text, errors) = run(first, &["status"]);
    assert_eq!((code, &errors[..]), (0, ""), "{text}");
    assert!(text.starts_with("cluster is healthy: nodes 3, shards 2\n"), "{text}");
    assert!(text.contains("\nround trips: "), "{text}");
    each_log_has_its_bound(first, &text);

    third.kill();
    let (code, text, errors) = run(first, &["status"]);
    assert_eq!((code, &errors[..]), (1, ""), "{text}");
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("n3 (127.0.0.1:"), "{text}");
    assert!(lines[0].ends_with("remove it with `aspen cluster remove-node 3`"), "{text}");
    for start in ["n1    up ", "n3    unreachable "] {
        let line = lines.iter().find(|line| line.starts_with(start)).expect(&text);
        assert!(line.contains("  127.0.0.1:"), "{text}");
    }
    let leaders = lines.iter().filter(|line| line.starts_with('s') && !line.starts_with("shard"));
    let leaders: Vec<&str> = leaders.map(|line| line.split_whitespace().nth(1).unwrap()).collect();
    assert!(leaders.len() == 2 && leaders.iter().all(|it| ["n1", "n2"].contains(it)), "{text}");
    // Regression test: half of the commands waited a second on exit for an unreachable node.
    let mut times = [(); 10].map(|()| {
        let started = Instant::now();
        assert_eq!(run(first, &["put", "k", "v"]).0, 0);
        started.elapsed()
    });
    times.sort();
    assert!(times[7] < Duration::from_secs(1), "{times:?}");

    second.kill();
    let wrong = "no quorum for s0 s1 and the system group, so requests cannot be served: restart \
        n2 and n3\n";
    // n1 may remain leader for half a second, until its lease expires.
    let end = Instant::now() + Duration::from_secs(60);
    while !run(first, &["status"]).1.starts_with(wrong) {
        assert!(Instant::now() < end, "{:?}", run(first, &["status"]));
    }
    let (code, text, _) = run(first, &["status", "--json"]);
    let all: Vec<Json> = serde_json::from_str(&text).unwrap();
    let leaders = all.iter().filter(|replica| replica["shard"].is_u64()).map(|it| &it["leader"]);
    assert!(code == 1 && leaders.eq([&Json::Null, &Json::Null]), "the dead lead nothing: {text}");
    // The node responds, but there is no quorum.
    let (code, _, errors) = run(first, &["--timeout", "3", "put", "k", "v"]);
    assert!(code != 0 && errors.contains("majority"), "{errors}");
}

/// Checks the three nodes' disk usage in the status `text` and in JSON.
fn each_log_has_its_bound(dir: &Path, text: &str) {
    let (_, table) = text.split_once("\ndisk usage\n").expect(text);
    let rows: Vec<Vec<&str>> = table.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(rows[0][..4], ["node", "log", "log", "limit"], "{text}");
    assert!(
        rows.len() == 4 && rows[1..].iter().all(|row| ["MiB", "GiB"].contains(&row[4])),
        "{text}"
    );
    let (_, json, errors) = run(dir, &["status", "--json", "--disk"]);
    let nodes: Vec<Json> = serde_json::from_str(&json).expect(&errors);
    let is_within = |node: &Json| node["log"].as_u64().unwrap() < node["log_max"].as_u64().unwrap();
    assert!(nodes.len() == 3 && nodes.iter().all(is_within), "{json}");
}

#[test]
fn process_errors_are_plain_lines_and_logging_is_opt_in() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    // The socket is already bound by the time the shard count is rejected.
    let mut refused = Command::new(ASPEN);
    refused.args(["node", "--init", "--shards", "0", "--data", path(&dir)]);
    let (code, _, errors) = reported(refused.output().unwrap());
    assert_eq!((code, &errors[..]), (2, "aspen: a cluster must have 1 to 256 shards, not 0"));
    let refused =
        Command::new(ASPEN).args(["dev", "--nodes", "8"]).arg(dir.with_extension("dev")).output();
    assert_eq!(reported(refused.unwrap()).0, 2);
    let _server = Server::start(&["node", "--init", "--shards", "1", "--data", path(&dir)]);
    let logs =
        |command: &mut Command| reported(command.args(["put", "k", "v"]).output().unwrap()).2;
    assert_eq!(logs(&mut aspen(&dir)), "");
    let by_flag = logs(aspen(&dir).args(["--log", "iroh=debug"]));
    let by_variable = logs(aspen(&dir).env("RUST_LOG", "iroh=debug"));
    for log in [by_flag, by_variable] {
        assert!(log.contains("DEBUG") && !log.contains('\x1b'), "no colors in a pipe: {log}");
    }
    // util-linux provides a pseudoterminal. An empty variable counts as unset.
    let put = format!("{ASPEN} --connect {} --log iroh=debug put k v", path(&dir));
    for (no_color, has_colors) in [("", true), ("1", false)] {
        let mut script = Command::new("script");
        script.args(["-qec", &put, "/dev/null"]).env("NO_COLOR", no_color);
        let (_, log, _) = reported(script.output().unwrap());
        assert!(log.contains("DEBUG"), "{log}");
        assert_eq!(log.contains('\x1b'), has_colors, "NO_COLOR={no_color}: {log}");
    }
    let (code, _, errors) =
        reported(aspen(&dir).args(["--log", "aspen=loud", "get", "k"]).output().unwrap());
    assert!(
        code == 2 && errors.starts_with("aspen: --log or RUST_LOG is not a valid filter"),
        "{errors}"
    );
}

#[test]
fn process_status_refreshes_until_interrupted() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("n");
    let server = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "1"]);
    let mut watch = aspen(&dir);
    let mut watch = watch
        .args(["status", "--watch", "100ms", "--timeout", "1s"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut until = |wanted: &str| lines.find(|line| line.as_ref().unwrap().contains(wanted));
    (0..3).for_each(|_| assert!(until("cluster is healthy").is_some()));
    // The cluster may go down and come back.
    server.interrupt();
    assert!(until("request timed out after 1s").is_some());
    let _server = Server::start(&["node", "--data", path(&dir)]);
    assert!(until("cluster is healthy").is_some());
    watch.kill().unwrap();
    watch.wait().unwrap();
}

#[test]
fn process_log_is_json_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let log = ["--log", "iroh=debug", "--log-format", "json"];
    let (code, _, errors) = run(directory.path(), &[&log[..], &["dev", "--help"]].concat());
    assert_eq!((code, &errors[..]), (0, ""));
    let dir = directory.path().join("n");
    let server = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "1"]);
    let (code, _, errors) = run(&dir, &[&log[..], &["get", "a"]].concat());
    assert_eq!(code, 4, "{errors}");
    let (log, last) = errors.rsplit_once('\n').unwrap();
    assert_eq!(last, "aspen: a: not found");
    for line in log.lines() {
        let event: Json = serde_json::from_str(line).unwrap();
        assert!(event["timestamp"].is_string() && event["level"].is_string(), "{line}");
    }
    server.interrupt();
}

#[test]
fn process_completions_include_the_commands() {
    let (code, script, _) = run(Path::new("."), &["debug", "completions", "bash"]);
    assert!(code == 0 && script.contains("from-node") && script.contains("--watch"), "{code}");
    let mut bash = Command::new("bash").arg("-n").stdin(Stdio::piped()).spawn().unwrap();
    bash.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
    assert!(bash.wait().unwrap().success(), "bash reads the script");
}
