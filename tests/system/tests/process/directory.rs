//! Tests which data directories a node must reject, and what state it leaves them in.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::process::server::{ASPEN, Server, path, reported, run};

/// Starts a node that must fail, and returns its exit code and stderr without routine events.
fn refused(args: &[&str]) -> (i32, String) {
    let (code, _, errors) = reported(Command::new(ASPEN).arg("node").args(args).output().unwrap());
    (code, Vec::from_iter(errors.lines().filter(|line| !line.contains(" INFO "))).join("\n"))
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").args(["-r", path(from), path(to)]).status();
    assert!(copied.unwrap().success());
}

#[test]
fn process_directory_of_a_removed_node_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, old] = ["n1", "n2", "old"].map(|name| directory.path().join(name));
    let member = Server::start(&["node", "--data", path(&first), "--init", "--shards", "1"]);
    let join = ["node", "--data", path(&second), "--join", path(&first)];
    Server::start(&join).interrupt();
    copy(&second, &old);
    let server = Server::start(&join);
    let (code, _, errors) = run(&first, &["cluster", "remove-node", "2", "--force"]);
    assert_eq!(code, 0, "{errors}");
    server.interrupt();
    let expect = "aspen: node n2 was removed from its cluster: join with an empty directory";
    for dir in [&second, &old] {
        assert_eq!(refused(&["--data", path(dir)]), (1, expect.into()));
        let again = ["--data", path(dir), "--join", path(&first)];
        assert_eq!(refused(&again), (1, expect.into()));
    }
    // The node runs until a member responds or the leader notifies it of its removal from the
    // cluster.
    member.interrupt();
    let server = Server::start(&["node", "--data", path(&old)]);
    let _member = Server::start(&["node", "--data", path(&first)]);
    // The node reports that it was removed from, or is no longer a member of, its cluster.
    server.says(" its cluster");
}

#[test]
fn process_directory_with_missing_files_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("n1");
    let init = ["node", "--data", path(&dir), "--init", "--shards", "1"];
    Server::start(&init).interrupt();
    let check = |lost: &[&str], names: &str, args: &[&str]| {
        let half = directory.path().join("half");
        copy(&dir, &half);
        for part in lost {
            let part = half.join(part);
            let removed = if part.is_dir() {
                std::fs::remove_dir_all(&part)
            } else {
                std::fs::remove_file(&part)
            };
            removed.unwrap();
        }
        let (code, errors) = refused(&[&["--data", path(&half)], args].concat());
        assert!(
            code == 1 && errors.contains(&format!("{names} is missing; remove the node")),
            "{errors}"
        );
        std::fs::remove_dir_all(&half).unwrap();
    };
    check(&["log"], "log", &[]);
    check(&["log", "system", "shard-0"], "log", &[]);
    check(&["node.key"], "node.key", &[]);
    check(&["node.json"], "node.json", &["--init"]);
}

#[test]
fn process_directory_rejects_conflicting_options() {
    let directory = tempfile::tempdir().unwrap();
    let [one, other] = ["one", "other"].map(|name| directory.path().join(name));
    let init =
        |dir: &Path| Server::start(&["node", "--data", path(dir), "--init", "--shards", "1"]);
    init(&one).interrupt();
    let _other = init(&other);
    let cluster = |dir: &Path| {
        let identity = std::fs::read_to_string(dir.join("node.json")).unwrap();
        let identity: serde_json::Value = serde_json::from_str(&identity).unwrap();
        identity["cluster"].as_str().unwrap().to_string()
    };
    let (code, errors) = refused(&["--data", path(&one), "--join", path(&other)]);
    let names_both = [&one, &other].iter().all(|dir| errors.contains(&cluster(dir)));
    assert!(code == 1 && names_both, "{errors}");
    let (code, errors) = refused(&["--data", path(&one), "--init"]);
    assert!(code == 1 && errors.contains("already contains an Aspen node"), "{errors}");
}

#[test]
fn process_directory_is_unchanged_after_a_failed_start() {
    let directory = tempfile::tempdir().unwrap();
    let first = directory.path().join("n1");
    Server::start(&["node", "--data", path(&first), "--init", "--shards", "1"]).interrupt();
    let new = directory.path().join("a/b");
    let data = ["--data", path(&new)];
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let join = ["--timeout", "1", "--join", path(&first)];
    for (args, code, expect) in [
        (&[][..], 1, "does not contain an Aspen node"),
        (&["--init", "--shards", "0"], 2, "a cluster must have 1 to 256 shards"),
        (&["--init", "--replicas", "2"], 2, "must be 1, 3 or 5"),
        (&["--init", "--listen", &taken], 1, "cannot bind"),
        (&join, 3, "request timed out after 1s"),
    ] {
        let (ended, errors) = refused(&[&data, args].concat());
        assert!(ended == code && errors.contains(expect), "{args:?}: {ended} {errors}");
        assert!(!directory.path().join("a").exists(), "{args:?}");
    }
    // Unrelated files are preserved.
    std::fs::create_dir_all(&new).unwrap();
    let note = new.join("note");
    std::fs::write(&note, "").unwrap();
    refused(&data);
    let (code, errors) = refused(&["--data", path(&note), "--init"]);
    assert!(code == 1 && errors.ends_with("note is not a directory"), "{errors}");
    let left: Vec<_> = new.read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["note"]);
}

#[test]
fn process_directory_may_have_any_name() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["file:n1", "a b?c=d#e%20"] {
        let mut command = Command::new(ASPEN);
        command
            .current_dir(directory.path())
            .args(["node", "--data", name, "--init", "--shards", "1"]);
        Server::start_by(command).unwrap().interrupt();
        assert!(directory.path().join(name).join("node.json").exists());
    }
}

#[test]
fn process_directory_is_private_to_its_owner() {
    fn check(path: &Path) {
        let kind = path.metadata().unwrap();
        let expect = if kind.is_dir() { 0o700 } else { 0o600 };
        assert_eq!(kind.permissions().mode() & 0o777, expect, "{}", path.display());
        if kind.is_dir() {
            path.read_dir().unwrap().for_each(|entry| check(&entry.unwrap().path()));
        }
    }
    let directory = tempfile::tempdir().unwrap();
    let [node, dev] = ["node", "dev"].map(|name| directory.path().join(name));
    Server::start(&["node", "--data", path(&node), "--init", "--shards", "1"]).interrupt();
    Server::start(&["dev", path(&dev), "--shards", "1"]).interrupt();
    check(&node);
    check(&dev);
}
