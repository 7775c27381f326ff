//! Functions, tables and cross-shard transactions through a leader failure, and what nodes log.

use std::io::Write;
use std::process::{Child, Command, Stdio};

use aspen_testbed::{Process, output, wait_for};

use crate::{deploy, start};

#[test]
fn tables_and_transactions_survive_a_killed_leader() {
    let mut cluster = start(4);
    deploy(&cluster, "users");
    let user = |name| format!(r#"{{name: "{name}", email: "{name}@example.org", city: "Oslo"}}"#);
    let tags = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for tag in tags {
        assert_eq!(cluster.run(&["call", "users", "add", tag, &user("ada")]).unwrap(), "1");
    }
    let puts = tags.map(|tag| format!("put key/{tag} {tag}"));
    output(cluster.command(&["txn"]).args(puts)).unwrap();

    let leader = cluster.leader().unwrap();
    let follower = (leader + 1) % 3;
    let logged_before = cluster.log(follower).len();
    cluster.kill(&[leader]).unwrap();
    for tag in tags {
        assert_eq!(cluster.run(&["get", &format!("key/{tag}")]).unwrap(), tag);
        let duplicate = cluster.run(&["call", "users", "add", tag, &user("ada")]).unwrap_err();
        assert!(duplicate.to_string().contains("unique index by_email"), "{duplicate}");
        assert_eq!(cluster.run(&["call", "users", "add", tag, &user("ben")]).unwrap(), "2");
    }
    for event in ["s0: the leader is", &format!("node n{} is not responding", leader + 1)] {
        wait_for(event, || Ok(cluster.log(follower)[logged_before..].contains(event))).unwrap();
    }

    cluster.restart(leader).unwrap();
    cluster.wait_for_equal_replicas().unwrap();
    assert!(!cluster.log(leader).contains("corrupt"), "a crash needs no check or repair");
    cluster.run(&["table", "check", "account"]).unwrap();
    cluster.run(&["cluster", "verify"]).unwrap();
}

#[test]
fn healthy_cluster_logs_its_members_and_no_errors_during_a_rolling_restart() {
    let mut cluster = start(2);
    for node in 0..3 {
        cluster.node(node).unwrap().stop().unwrap();
        cluster.run(&["put", "key", "value"]).unwrap();
        cluster.restart(node).unwrap();
        cluster.node(node).unwrap().wait_until_ready().unwrap();
        cluster.wait_for_equal_replicas().unwrap();
    }
    cluster.stop().unwrap();
    for log in (0..3).map(|node| cluster.log(node)) {
        for event in ["nodes are [n1 n2 n3]", "s1: the voters are [n1 n2 n3]", "is shutting down"] {
            assert!(log.contains(event), "{event}");
        }
        assert!(!log.contains("ERROR"));
    }
}

#[test]
fn node_serves_and_stops_while_nothing_reads_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", script, env!("CARGO_BIN_EXE_aspen")]).current_dir(&directory);
        shell
    };
    output(&mut shell("mkfifo log")).unwrap();
    let mut options = std::fs::File::options();
    let mut pipe = options.read(true).write(true).open(directory.path().join("log")).unwrap();
    rustix::io::ioctl_fionbio(&pipe, true).unwrap();
    while pipe.write(b"x").is_ok() {}
    let mut node =
        Process::start(&mut shell(r#"exec "$0" node --data data --init 2> log"#)).unwrap();
    output(&mut shell(r#""$0" --connect data put key value"#)).unwrap();
    node.stop().unwrap();
}

#[test]
fn commands_end_quietly_and_a_node_serves_if_their_output_is_closed() {
    let directory = tempfile::tempdir().unwrap();
    let aspen = |arguments: &str| {
        // Dropping the reader closes the pipe.
        let (_, closed) = std::io::pipe().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_aspen"));
        command.args(arguments.split(' ')).current_dir(&directory).env("ASPEN_CONNECT", "data");
        command.stdout(closed.try_clone().unwrap()).stderr(closed);
        command
    };
    let mut node = KillOnDrop(aspen("node --data data --init").spawn().unwrap());
    wait_for("the node", || Ok(aspen("put a 1").status()?.success())).unwrap();

    for (arguments, code) in [
        ("put b 2", 0),
        ("scan", 0),
        ("watch", 0),
        ("watch --cuts", 0),
        ("function logs --follow", 0),
        ("auth audit --follow", 0),
        ("status --watch 1s", 0),
        ("debug completions bash", 0),
        ("--help", 0),
        ("get missing", 4),
    ] {
        assert_eq!(aspen(arguments).status().unwrap().code(), Some(code), "{arguments}");
    }
    // With a limit, a scan also writes a note to standard error.
    assert!(aspen("scan --limit 1").stdout(Stdio::null()).status().unwrap().success());
    assert_eq!(node.0.try_wait().unwrap(), None);
}

/// Unlike a [`Process`], it keeps the output that its command was given.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn json_log_contains_the_error_that_stops_a_node() {
    let empty = tempfile::tempdir().unwrap();
    let mut node = Command::new(env!("CARGO_BIN_EXE_aspen"));
    node.args(["node", "--log=error", "--log-format=json", "--data"]).arg(empty.path());
    let line: serde_json::Value = serde_json::from_slice(&node.output().unwrap().stderr).unwrap();
    assert!(line["fields"]["message"].to_string().contains("does not contain an Aspen node"));
}
