//! Transactions, leases, TTLs and scan tokens on the command line.

use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;

use aspen_client::Client;

use crate::process::server::{Server, aspen, path, reported, run};

/// A single-node, single-shard cluster in a temporary directory.
pub struct Node {
    pub dir: PathBuf,
    _server: Server,
    _directory: tempfile::TempDir,
}

impl Node {
    pub fn start(shards: u16) -> Node {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path().join("node");
        let server = Server::start(&[
            "node",
            "--init",
            "--shards",
            &shards.to_string(),
            "--data",
            path(&dir),
        ]);
        Node { dir, _server: server, _directory: directory }
    }

    /// Restores a backup with these extra arguments and starts its node.
    pub fn restore(words: &str) -> Node {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path().join("node");
        let done = aspen(&dir)
            .args(["backup", "restore", "--data", path(&dir)])
            .args(words.split(' '))
            .output()
            .unwrap();
        assert!(done.status.success(), "{done:?}");
        Node { _server: Server::start(&["node", "--data", path(&dir)]), dir, _directory: directory }
    }

    /// Runs `work` with an in-process client.
    pub fn with_client<T>(&self, work: impl AsyncFnOnce(&Client) -> T) -> T {
        let ticket = std::fs::read_to_string(self.dir.join("ticket")).unwrap();
        tokio_real::runtime::Runtime::new().unwrap().block_on(async {
            let client = Client::connect(&ticket).await.unwrap();
            let result = work(&client).await;
            client.close().await;
            result
        })
    }

    /// Kills the node as `kill -9` does, and starts it again.
    pub fn crash(self) -> Node {
        self._server.kill();
        Node { _server: Server::start(&["node", "--data", path(&self.dir)]), ..self }
    }

    /// Kills the node. Its files remain until the returned directory is dropped.
    pub fn kill(self) -> tempfile::TempDir {
        self._server.kill();
        self._directory
    }

    /// Returns the exit code, stdout and stderr.
    pub fn run(&self, args: &[&str]) -> (i32, String, String) {
        run(&self.dir, args)
    }

    /// Returns the output of a command, which must succeed without error output.
    pub fn ok(&self, args: &[&str]) -> String {
        let (code, output, errors) = self.run(args);
        assert_eq!((code, &errors[..]), (0, ""), "{args:?}");
        output
    }

    /// Like [`Node::ok`], with space-separated arguments.
    pub fn does(&self, line: &str) -> String {
        self.ok(&line.split(' ').collect::<Vec<_>>())
    }

    /// Runs a command that succeeds with a warning, and returns its output.
    pub fn warns(&self, line: &str, words: &str) -> String {
        let reported = self.run(&line.split(' ').collect::<Vec<_>>());
        assert!(reported.0 == 0 && reported.2.contains(words), "{line}: {reported:?}");
        reported.1
    }

    /// Runs a command line that must exit with `code` and print `words`.
    pub fn fails(&self, line: &str, code: i32, words: &str) {
        let reported = self.run(&line.split(' ').collect::<Vec<_>>());
        assert!(reported.0 == code && reported.2.contains(words), "{line}: {reported:?}");
    }

    /// Returns the path of a file beside the node's directory.
    pub fn file(&self, name: &str) -> String {
        path(&self.dir.with_file_name(name)).into()
    }
}

#[test]
fn process_txn_commits_or_reports_every_conflicting_key() {
    let node = Node::start(1);
    node.ok(&["put", "a", "1"]);
    let done = node.ok(&["txn", "read a version 1", "read b absent", "set b 'x'", "get b"]);
    let want =
        "set b: version 1\nget b = \"'x'\" version 1 create 2 mod 2\ncommitted at revision 2";
    assert_eq!(done, want);
    let (code, output, errors) = node.run(&["txn", "read a mod 7", "read b absent", "set c 1"]);
    let want = "aspen: conflict at revision 2\nkey a: expected mod revision 7, found version 1 at \
        mod revision 1, value \"1\"\nkey b: expected absent, found version 1 at mod revision 2, \
        value \"'x'\"";
    assert_eq!((code, &output[..], &errors[..]), (5, "", want));
    assert_eq!(node.run(&["get", "c"]).0, 4);
    let done = node.ok(&["txn", "if a value = 2", "else", "get a"]);
    assert!(done.ends_with("else: committed at revision 2"), "{done}");

    let (code, output, errors) = node.run(&["txn", "--json", "read a mod 7"]);
    let record =
        r#"{"create_revision":1,"key":"a","lease":null,"mod_revision":1,"value":"1","version":1}"#;
    let want = format!(
        "{{\"committed\":false,\"conflicts\":[{{\"expected\":\"mod revision 7\",\
         \"key\":\"a\",\"mod_revision\":1,\"record\":{record},\"version\":1}}],\
         \"revision\":2}}"
    );
    assert_eq!((code, output, &errors[..]), (5, want, "aspen: conflict at revision 2"));
    let done = node.ok(&["txn", "--json", "get a", "delete gone"]);
    let results = format!(
        "\"results\":[{{\"key\":\"a\",\"operation\":\"get\",\"record\":{record}}},\
         {{\"key\":\"gone\",\"operation\":\"delete\",\"version\":0}}],\
         \"revision\":2,\
         \"succeeded\":true"
    );
    assert!(done.starts_with(r#"{"committed":true,"#) && done.contains(&results), "{done}");
}

#[test]
fn process_txn_reads_files_and_standard_input() {
    let node = Node::start(1);
    let file = node.dir.join("statements");
    std::fs::write(&file, "# two keys\nset a 1\n\nset \"b c\" \"\\x00\"\n").unwrap();
    let file = file.to_str().unwrap();
    let want = "set a: version 1\nset \"b c\": version 1\ncommitted at revision 1";
    assert_eq!(node.ok(&["txn", "--file", file]), want);

    let mut command = aspen(&node.dir);
    command.arg("txn").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"get a\nadd b 1\n").unwrap();
    let (code, _, errors) = reported(child.wait_with_output().unwrap());
    assert_eq!(code, 2);
    assert!(errors.starts_with("aspen: line 2: expected read, unchanged, if,"), "{errors}");
    assert_eq!(node.run(&["txn", "#"]), (2, String::new(), "aspen: transaction is empty".into()));
    assert_eq!(node.run(&["txn", "get a", "--file", file]).0, 2);
    let refused = "aspen: TTL is 0 ms; the valid range is 1 to 315360000000".to_string();
    assert_eq!(node.run(&["txn", "grant ttl 0s"]), (2, String::new(), refused));
}

#[test]
fn process_lease_holds_keys_until_it_ends() {
    let node = Node::start(1);
    assert_eq!(node.ok(&["lease", "grant", "1h", "--key", "lock/a"]), "lease 0:1");
    node.ok(&["put", "lock/a", "me", "--lease", "0:1"]);
    assert!(node.ok(&["get", "lock/a", "--json"]).contains("\"lease\":\"0:1\","));
    let kept = node.ok(&["lease", "keepalive", "0:1"]);
    assert!(kept.starts_with("lease 0:1 expires at 20") && kept.ends_with('Z'), "{kept}");
    let shown = node.ok(&["lease", "show", "0:1"]);
    assert!(shown.ends_with(" of 1h left, 1 keys\nlock/a"), "{shown}");
    let shown = node.ok(&["lease", "show", "0:1", "--json"]);
    assert!(shown.starts_with(r#"{"keys":["lock/a"],"lease":"0:1","left_ms":"#), "{shown}");
    assert_eq!(node.ok(&["lease", "revoke", "0:1"]), "lease 0:1 revoked, removed 1 keys");
    assert_eq!(node.run(&["get", "lock/a"]).0, 4);
    let (code, _, errors) = node.run(&["lease", "show", "0:1"]);
    assert_eq!((code, &errors[..]), (4, "aspen: lease 0:1: not found"));
    let (code, _, errors) = node.run(&["put", "b", "1", "--lease", "0:1"]);
    assert_eq!((code, &errors[..]), (4, "aspen: lease 0:1 does not exist or has expired"));
    assert_eq!(node.run(&["put", "b", "1", "--lease", "0:1", "--ttl", "1s"]).0, 2);
    let (code, _, errors) = node.run(&["put", "b", "1", "--lease", "1"]);
    assert!(code == 2 && errors.contains("expected a lease ID such as 7:2"), "{errors}");
}

#[test]
fn process_lease_rejects_keys_of_another_shard() {
    let node = Node::start(8);
    let grant = |key: &str| node.ok(&["lease", "grant", "1h", "--key", key]);
    let mine = grant("a");
    // Grant the first lease on a different shard, to represent another user's lease.
    let keys = (0..).map(|n| format!("b{n}"));
    let shard = |lease: &str| lease.split_once(':').unwrap().0.to_string();
    let (key, theirs) = keys
        .map(|key| (key.clone(), grant(&key)))
        .find(|(_, it)| shard(it) != shard(&mine))
        .unwrap();
    assert!(mine.ends_with(":1") && theirs.ends_with(":1"), "{mine}, {theirs}");
    let theirs = theirs.strip_prefix("lease ").unwrap();
    let (code, _, errors) = node.run(&["put", "a", "1", "--lease", theirs]);
    let refused = format!(
        "aspen: lease {theirs} and the key are on different shards: grant a lease on the \
            key's shard"
    );
    assert_eq!((code, errors), (2, refused));
    assert_eq!(node.run(&["get", "a"]).0, 4);
    node.ok(&["put", &key, "1", "--lease", theirs]);
    // A lease id includes its shard, so no key is needed to find the lease.
    let revoke = format!("revoke {theirs}");
    assert!(node.ok(&["txn", &revoke]).starts_with(&format!("{revoke}: removed 1 keys")));
}

#[test]
fn process_key_with_a_ttl_expires() {
    let node = Node::start(1);
    node.ok(&["put", "short", "x", "--ttl", "1ms"]);
    node.ok(&["put", "long", "x", "--ttl", "1h"]);
    // The leader expires the key automatically; poll until it is gone.
    let began = std::time::Instant::now();
    while node.run(&["get", "short"]).0 == 0 {
        assert!(began.elapsed().as_secs() < 30, "the key stays");
    }
    assert_eq!(node.ok(&["get", "long"]), "x");
    let (code, _, errors) = node.run(&["put", "a", "x", "--ttl", "soon"]);
    assert_eq!(code, 2);
    assert!(errors.contains("expected a duration such as 500ms, 30s, 1h30m or 7d"), "{errors}");
}

#[test]
fn process_scan_resumes_from_its_token() {
    let node = Node::start(1);
    node.ok(&["txn", "set k1 1", "set k2 2", "set k3 3", "set other 4"]);
    let (code, output, note) = node.run(&["scan", "k", "--limit", "2", "--keys-only"]);
    assert_eq!((code, &output[..]), (0, "k1\nk2"));
    let token =
        note.strip_prefix("(showing the first 2; use --limit 0 for all, or resume with --token ");
    let token = token.and_then(|token| token.strip_suffix(')')).expect(&note);
    assert_eq!(node.ok(&["scan", "--token", token]), "k3\t3");

    let page = node.ok(&["scan", "k", "--limit", "1", "--json", "--reverse", "--stale", "1h"]);
    let (item, last) = page.split_once('\n').unwrap();
    assert!(item.contains("\"key\":\"k3\""), "{item}");
    let token = last.strip_prefix("{\"next\":\"").and_then(|last| last.strip_suffix("\"}"));
    assert_eq!(node.ok(&["scan", "--keys-only", "--token", token.unwrap()]), "k2\nk1");

    let corrupt = (2, String::new(), "aspen: the token is corrupt".to_string());
    assert_eq!(node.run(&["scan", "--token", &format!("{}0", token.unwrap())]), corrupt);
    assert_eq!(node.run(&["scan", "k", "--token", token.unwrap()]).0, 2);
    assert_eq!(node.ok(&["get", "k1", "--stale", "1h"]), "1");
    // A scan that reaches the last page prints no continuation hint.
    assert_eq!(node.ok(&["scan", "k", "--limit", "3", "--keys-only"]), "k1\nk2\nk3");
}
