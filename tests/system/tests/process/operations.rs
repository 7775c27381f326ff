//! Operator tasks: inspecting a stopped node's directory, replacing a node, finding slow requests.

use std::process::Command;

use serde_json::Value as Json;

use crate::process::server::{ASPEN, Server, path, reported, run};

fn doctor(directory: &std::path::Path) -> (i32, String, String) {
    reported(Command::new(ASPEN).args(["cluster", "doctor"]).arg(directory).output().unwrap())
}

#[test]
fn process_doctor_inspects_a_stopped_node_and_suggests_a_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("n1");
    let node = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "1"]);
    let before = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    assert_eq!(run(&dir, &["put", "a", "right"]).0, 0);
    let (code, _, errors) = doctor(&dir);
    assert!(code == 1 && errors.contains("use `aspen --connect"), "{errors}");
    node.interrupt();
    let (code, report, errors) = doctor(&dir);
    assert_eq!((code, &errors[..]), (0, ""));
    assert!(report.contains("\ns0 ") && report.ends_with("no problems found"), "{report}");
    // The report includes the timestamp against which the clock is checked.
    let report: Json = run(&dir, &["cluster", "doctor", path(&dir), "--json"]).1.parse().unwrap();
    assert!(u128::from(report["time_ms"].as_u64().unwrap()) >= before, "{report}");

    // Like the `sqlite3` shell, this connection does not update the page's checksum.
    let state = rusqlite::Connection::open(dir.join("shard-0/state-1.db")).unwrap();
    assert_eq!(state.execute("UPDATE kv SET value = x'00'", []).unwrap(), 1);
    state.close().unwrap();
    let (code, _, errors) = doctor(&dir);
    let expect = ": the state will be rebuilt at the next startup";
    assert!(code == 1 && errors.contains("state-1.db") && errors.contains(expect), "{errors}");
    let node = Server::start(&["node", "--data", path(&dir)]);
    assert_eq!(run(&dir, &["get", "a"]), (0, "right".into(), String::new()));
    node.interrupt();
    assert_eq!(doctor(&dir).0, 0);

    let log = std::fs::read(dir.join("log/00000001.redb")).unwrap();
    std::fs::write(dir.join("log/00000001.redb"), &log[..log.len() / 2]).unwrap();
    let (code, _, errors) = doctor(&dir);
    assert!(code == 1 && errors.contains("remove this node from the cluster"), "{errors}");
    assert_eq!(doctor(directory.path()).0, 4);
}

#[test]
fn process_doctor_checks_a_cluster_and_the_age_of_its_backup() {
    let directory = tempfile::tempdir().unwrap();
    let (dir, backup) = (directory.path().join("n1"), directory.path().join("backup"));
    let node = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "2"]);
    assert_eq!(run(&dir, &["backup", path(&backup)]).0, 0);
    let (code, reported, errors) = run(&dir, &["cluster", "doctor", "--backup", path(&backup)]);
    assert_eq!((code, &errors[..]), (0, ""), "{reported}");
    assert!(reported.starts_with("cluster is healthy: nodes 1, shards 2\n"), "{reported}");
    assert!(
        reported.contains("\nadvice: a single node ") && !reported.contains("paused"),
        "{reported}"
    );
    assert!(reported.contains("\nadvice: access control is disabled"), "{reported}");
    let (code, reported, _) =
        run(&dir, &["cluster", "doctor", "--json", "--backup", path(directory.path())]);
    let reported: serde_json::Value = serde_json::from_str(&reported).unwrap();
    assert_eq!(code, 1);
    assert!(reported["problems"][0].as_str().unwrap().contains("no complete backup"), "{reported}");
    node.interrupt();
    // No node responds: the exit code is the same as for any other command.
    assert_eq!(
        run(&dir, &["--timeout", "1", "cluster", "doctor"]).0,
        run(&dir, &["--timeout", "1", "status"]).0
    );
}

/// A node with many shards must restart even with a soft limit of 1,024 open files.
#[test]
fn process_node_opens_as_many_files_as_its_shards_need() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("n1");
    let start = |more: &[&str]| {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"ulimit -Sn 64 && exec "$0" "$@""#, ASPEN, "node", "--data"]);
        shell.arg(&dir).args(more);
        Server::start_by(shell).unwrap()
    };
    start(&["--init", "--shards", "16"]).interrupt();
    let _node = start(&[]);
    assert_eq!(run(&dir, &["put", "a", "1"]).0, 0);
}

#[test]
fn process_new_node_replaces_a_lost_one() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, third, fourth] = ["n1", "n2", "n3", "n4"].map(|n| directory.path().join(n));
    let _first = Server::start(&["node", "--data", path(&first), "--init", "--shards", "2"]);
    let _second = Server::start(&["node", "--data", path(&second), "--join", path(&first)]);
    let lost = Server::start(&["node", "--data", path(&third), "--join", path(&first)]);
    assert_eq!(run(&first, &["cluster", "rebalance"]).0, 0, "every replica has arrived");
    assert_eq!(run(&first, &["put", "a", "1"]).0, 0);
    lost.kill();

    let join = ["node", "--data", path(&fourth), "--join", path(&first), "--replace"];
    let unknown = Command::new(ASPEN).args(join).arg("9").output().unwrap();
    let expect = "aspen: the cluster has no node n9 to replace";
    assert_eq!(reported(unknown), (4, String::new(), expect.into()));
    assert!(!fourth.exists());
    let join = [&join[..], &["3"]].concat();
    let new = Server::start(&join);
    new.says("node n3 is no longer a member; node n4 has replaced it");
    let (code, status, _) = run(&first, &["status"]);
    assert!(code == 0 && status.contains("n4") && !status.contains("n3"), "{status}");
    // The same command starts the node again.
    new.interrupt();
    let _again = Server::start(&join);
    assert_eq!(run(&fourth, &["get", "a"]), (0, "1".into(), String::new()));
}

#[test]
fn process_slow_requests_are_logged_with_a_latency_breakdown() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("n1");
    let data = ["node", "--data", path(&dir), "--init", "--shards", "1", "--slow", "0"];
    let node = Server::start(&data);
    assert_eq!(run(&dir, &["put", "a", "1"]).0, 0);
    node.says(r#"slow request kind="write" shard=s0 "#);
    node.interrupt();
    let node = Server::start(&["node", "--data", path(&dir), "--slow", "1h"]);
    assert_eq!(run(&dir, &["put", "a", "1"]).0, 0);
    let ended = node.end();
    assert!(!ended.contains("slow request"), "{ended}");
}

#[test]
fn process_request_id_propagates_from_client_to_apply() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("n1");
    let log = ["--log", "aspen::request=debug", "--log-format", "json"];
    let data = ["node", "--data", path(&dir), "--init", "--shards", "1"];
    let node = Server::start(&[&log[..], &data].concat());
    let (code, _, reported) = run(&dir, &[&log[..], &["put", "a", "1"]].concat());
    assert_eq!(code, 0, "{reported}");
    let sent = reported.lines().map(|line| serde_json::from_str::<Json>(line).unwrap());
    let sent = sent.map(|event| event["fields"].clone()).next_back().unwrap();
    assert_eq!((&sent["message"], &sent["shard"]), (&"sending write".into(), &"s0".into()));
    let events = node.end();
    let events = events.lines().map(|line| serde_json::from_str::<Json>(line).unwrap());
    let events: Vec<Json> = events.collect();
    let said = |what: &str, place: &str| {
        events.iter().any(|it| it["fields"]["message"] == what && it[place]["id"] == sent["id"])
    };
    assert!(said("applied", "fields") && said("completed", "span"), "{sent} in {events:?}");
}

#[test]
fn process_unwritable_files_are_rejected_up_front() {
    let directory = tempfile::tempdir().unwrap();
    let [dir, note, nowhere] = ["n1", "note", "none/file"].map(|name| directory.path().join(name));
    std::fs::write(&note, "precious").unwrap();
    let init = ["node", "--data", path(&dir), "--init", "--shards", "1", "--metrics-file"];
    for (file, expect) in [(&note, "Aspen metrics"), (&nowhere, "directory does not exist")] {
        let refused = Server::try_start(&[&init[..], &[path(file)]].concat()).err();
        assert!(refused.is_some_and(|errors| errors.contains(expect)));
    }
    assert_eq!(std::fs::read(&note).unwrap(), b"precious");
    let _node = Server::start(&init[..6]);
    assert_eq!(run(&dir, &["auth", "role", "till", "read"]).0, 0);
    let add = ["auth", "add", "t1", "--role", "till", "--ticket", path(&nowhere)];
    let (code, output, errors) = run(&dir, &add);
    assert!(code == 1 && output.is_empty() && errors.contains("is not a directory"), "{errors}");
    assert!(!run(&dir, &["auth"]).1.contains("t1"));
}

#[test]
fn process_status_reports_no_false_outage_to_a_client_over_its_budget() {
    let directory = tempfile::tempdir().unwrap();
    let [dir, ticket] = ["n1", "ticket"].map(|name| directory.path().join(name));
    let _node = Server::start(&["node", "--data", path(&dir), "--init", "--shards", "1"]);
    assert_eq!(run(&dir, &["auth", "role", "watcher", "observe"]).0, 0);
    let add = ["auth", "add", "mon", "--role", "watcher", "--budget", "1", "--ticket"];
    assert_eq!(run(&dir, &[&add[..], &[path(&ticket)]].concat()).0, 0);
    for _ in 0..3 {
        let (code, status, errors) = run(&ticket, &["--timeout", "2s", "status"]);
        let is_reported = code == 0 || errors.contains("budget") || errors.contains("timed out");
        assert!(is_reported && !status.contains("quorum"), "{code} {status} {errors}");
    }
}
