//! Tests restored clusters (the hash of their records, and paused timers and consumers), and
//! checks that an incompletely imported cluster does not serve requests.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use aspen_client::{Client, Consumer, Error, ErrorKind, KeyRange, WatchFrom};
use aspen_tests::guests::{component, padded};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};

use crate::process::backup::ok;
use crate::process::follow::{Follower, moment};
use crate::process::server::Server;
use crate::process::txn::Node;

fn hash(node: &Node, line: &str) -> String {
    node.does(&format!("{line} --json")).parse::<Json>().unwrap()["hash"].as_str().unwrap().into()
}

#[test]
fn process_records_hash_is_the_same_in_backup_and_both_clusters() {
    let node = Node::start(2);
    node.ok(&["txn", "set a 1", "set b 2 ttl 1h", "set c 3", "set d 4"]);
    let backup = node.file("backup");
    let saved = hash(&node, &format!("backup {backup} --rate max"));
    assert_eq!(hash(&node, "cluster verify --records"), saved);
    assert_eq!(hash(&node, &format!("backup check {backup}")), saved);
    assert_eq!(hash(&node, &format!("backup restore {backup} --data {}", node.file("new"))), saved);
    assert_eq!(hash(&Node::restore(&backup), "cluster verify --records"), saved);
    let joined = Server::try_start(&[
        "node",
        "--data",
        &node.file("new"),
        "--join",
        &node.file("node/ticket"),
    ]);
    assert!(joined.err().unwrap().contains("belongs to cluster"), "the old cluster is another one");
    node.does("put a 1");
    assert_ne!(hash(&node, "cluster verify --records"), saved, "the version counts");
    node.fails("cluster verify --at 1s", 2, "--records");

    let file = node.file("backup/manifest.json");
    let good: Json = std::fs::read_to_string(&file).unwrap().parse().unwrap();
    // Each file matches its checksum, but the backup as a whole is inconsistent.
    let [mut other, mut short, mut newer, mut twice] = [(); 4].map(|()| good.clone());
    other["content"]["1"]["hash"] = json!("07".repeat(32));
    short["content"].as_object_mut().unwrap().remove("1");
    newer["format"] = json!(99);
    // Each file of records is listed twice.
    for shard in twice["content"].as_object_mut().unwrap().values_mut() {
        let part = shard["records"][0].clone();
        shard["records"] = json!([part, part]);
    }
    std::fs::write(&file, with_checksum(twice)).unwrap();
    node.fails(&format!("backup check {backup}"), 1, "is out of order, on the wrong shard");
    let restore = format!("backup restore {backup} --data {}", node.file("never"));
    node.fails(&restore, 1, "does not match the manifest");
    for (manifest, words) in [
        (other, "shard 1 does not match the manifest"),
        (short, "shard 1 is missing"),
        (newer, "has format 99, but this binary supports format 7"),
        (json!("no manifest"), "manifest.json is corrupt: invalid type"),
        (json!({ "format": 7 }), "manifest.json is corrupt: missing field"),
    ] {
        std::fs::write(&file, with_checksum(manifest)).unwrap();
        node.fails(&format!("backup check {backup}"), 1, words);
        node.fails(&restore, 1, words);
    }
}

#[test]
fn process_node_joins_with_a_ticket_that_a_restored_node_rewrites() {
    let old = Node::start(1);
    let [backup, first, second] = ["backup", "first", "second"].map(|name| old.file(name));
    old.does(&format!("backup {backup}"));
    old.warns(&format!("backup restore {backup} --data {first}"), "start the cluster");

    // A pipe hands out the old ticket once, and is then replaced by the current one.
    let (ticket, shared) = (format!("{first}/ticket"), old.file("shared"));
    let stale = std::fs::read(&ticket).unwrap();
    let _first = Server::start(&["node", "--data", &first, "--listen", "127.0.0.2:0"]);
    assert!(Command::new("mkfifo").arg(&shared).status().unwrap().success());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut pipe = std::fs::OpenOptions::new().write(true).open(&shared).unwrap();
            std::fs::rename(&ticket, &shared).unwrap();
            pipe.write_all(&stale).unwrap();
        });
        Server::start(&["node", "--data", &second, "--join", &shared, "--timeout", "5s"])
    });
}

#[test]
fn process_restore_pauses_timers_until_they_are_unpaused() {
    let node = Node::start(2);
    let (bank, backup) = (node.file("bank.wasm"), node.file("backup"));
    std::fs::write(&bank, component("bank")).unwrap();
    node.does(&format!("upload {bank} --name bank"));
    node.does("function timer set bank account/ada open ada 7 --in 5h");
    node.does(&format!("backup {backup}"));
    let file = node.file("backup/manifest.json");
    let manifest: Json = std::fs::read_to_string(&file).unwrap().parse().unwrap();

    let new = Node::restore(&format!("{backup} --paused")).crash();
    let has_run = |name: &str| while new.does("function timer list").contains(name) {};
    assert!(new.does("function timer list --json").contains(r#""state":"paused""#));
    new.does("function timer set bank account/ada open ada 7 --in 1ms");
    let reported = new.run(&["cluster", "doctor"]).1;
    assert!(
        reported.contains("paused timers: account/ada; resume them with `aspen cluster unpause`"),
        "{reported}"
    );
    new.fails("get account/ada", 4, "not found");
    assert_eq!(new.does("cluster unpause"), "timers resumed");
    has_run("account/ada");
    assert_eq!(new.does("call bank balance ada --key account/ada"), "7");
    new.fails("cluster unpause", 0, "nothing is paused");
    refuses_to_lose_functions(&node, &manifest);
}

/// Corrupts the component in the backup of a two-shard node.
fn refuses_to_lose_functions(node: &Node, manifest: &Json) {
    let backup = node.file("backup");
    let restore = format!("backup restore {backup} --shards 1 --data {}", node.file("never"));
    let both_fail = |words: &str| {
        node.fails(&format!("backup check {backup}"), 1, words);
        node.fails(&restore, 1, words);
    };
    let file = format!("{backup}/component-{}.wasm", manifest["components"][0].as_str().unwrap());
    std::fs::write(&file, padded(&component("bank"), 10)).unwrap();
    both_fail(&format!("{file} is corrupt: component hash does not match"));
}

fn consumer(client: &Client, name: &str) -> Consumer {
    let options = aspen_client::ConsumerOptions::default().from(WatchFrom::Start);
    client.consumer(name, KeyRange::prefix("order/"), options).unwrap()
}

/// Consumes one change and returns its key.
fn consume(node: &Node, name: &str) -> Result<String, Error> {
    node.with_client(async |client| {
        let mut worker = consumer(client, name);
        let set = worker.recv().await?;
        worker.commit(client.transaction()).await?;
        worker.close().await;
        Ok(set.changes[0].key.to_string())
    })
}

#[test]
fn process_consumer_resumes_after_a_restore_without_silently_skipping_changes() {
    let node = Node::start(2);
    for (order, consumers) in [("order/1", &["fast", "slow"][..]), ("order/2", &["fast"])] {
        node.does(&format!("put {order} x"));
        consumers.iter().for_each(|name| assert_eq!(consume(&node, name).unwrap(), order));
    }
    let backup = node.file("backup");
    node.does(&format!("backup {backup}"));
    let new = Node::restore(&backup);
    new.does("put order/3 x");
    assert!(
        consume(&new, "fast").is_err_and(|error| error.kind() == ErrorKind::FailedPrecondition
            && error.to_string().contains("is paused"))
    );
    let reported = new.run(&["cluster", "doctor"]).1;
    assert!(
        reported.contains("paused consumers: fast, slow; resume them with `aspen cluster unpause`"),
        "{reported}"
    );
    let (code, output, errors) = new.run(&["cluster", "unpause"]);
    assert_eq!(output, "consumer fast resumed\nconsumer slow may have missed a change to order/2");
    assert!(code == 1 && errors.contains("still paused: slow;"), "{errors}");
    assert!(
        consume(&new, "slow").is_err_and(|error| error.kind() == ErrorKind::FailedPrecondition
            && error.to_string().contains("is paused"))
    );
    let (code, output, errors) = new.run(&["cluster", "unpause", "--skip", "--json"]);
    assert!(output.starts_with(r#"{"consumer":"slow","missed":"order/2"}"#), "{output}");
    assert!(
        code == 0
            && errors.contains(
                "slow will not be notified of keys that were \
        removed"
            ),
        "{errors}"
    );
    ["fast", "slow"].iter().for_each(|name| assert_eq!(consume(&new, name).unwrap(), "order/3"));

    // This restore assigns new revisions, so there is no way to know which keys were already
    // delivered.
    Node::restore(&format!("{backup} --shards 1")).fails(
        "cluster unpause",
        1,
        "still paused: fast, slow;",
    );
}

#[test]
fn process_import_into_a_new_cluster_serves_only_when_it_is_complete() {
    let directory = tempfile::tempdir().unwrap();
    let [file, data] =
        ["keys.json", "new"].map(|name| directory.path().join(name).display().to_string());
    let line = |key: String, value: String| format!("{}\n", json!({ "key": key, "value": value }));
    let small = (0..1_500).map(|number| line(format!("k{}", number % 300), number.to_string()));
    let large = (0..5).map(|number| line(format!("large{number}"), "x".repeat(1 << 20)));
    let lines: String = small.chain(large).collect();
    let (import, node) =
        (["data", "import", &file, "--data", &data, "--shards", "1"], ["node", "--data", &data]);
    let data = Path::new(&data);

    std::fs::write(&file, line("gone".into(), "x".into()) + "{").unwrap();
    let (code, _, errors) = crate::process::server::run(data, &import);
    assert!(
        code == 1 && errors.contains("1 keys were written") && errors.contains("line 2"),
        "{errors}"
    );
    assert!(Server::try_start(&node).err().unwrap().contains("contains an incomplete restore"));

    std::fs::remove_dir_all(data).unwrap();
    // A pipe holds far less data than is written here, so the import is still running when it is
    // killed.
    let mut command = crate::process::server::aspen(data);
    let mut killed = command
        .args(["data", "import", "-"])
        .args(&import[3..])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    killed.stdin.as_mut().unwrap().write_all(lines.as_bytes()).unwrap();
    killed.kill().and_then(|()| killed.wait()).unwrap();
    assert!(Server::try_start(&node).err().unwrap().contains("contains an incomplete restore"));

    std::fs::write(&file, lines).unwrap();
    ok(data, &import);
    let _server = Server::start(&node);
    assert!(ok(data, &["cluster", "verify", "--records"]).starts_with("read: 305 keys"));
    assert_eq!(ok(data, &["get", "k7"]), "1207", "the last line of a key counts");
    ok(data, &["delete", "k7"]);
    assert_eq!(
        ok(data, &["data", "import", &file, "--if-absent"]),
        "1 keys written, 1504 already existed"
    );
    assert_eq!(ok(data, &["get", "k7"]), "7");
}

/// Returns the text of an edited manifest, with the checksum that docs/reference/backup-format.md
/// describes.
pub fn with_checksum(mut manifest: Json) -> String {
    let Some(members) = manifest.as_object_mut() else { return manifest.to_string() };
    members.remove("checksum");
    let covered = manifest.to_string().strip_suffix('}').unwrap().to_string() + ",\"checksum\":\"";
    let sum = data_encoding::HEXLOWER.encode(&Sha256::digest(&covered));
    covered + &sum + "\"\n}\n"
}

#[test]
fn process_idempotency_keys_survive_a_restore_to_more_shards() {
    let node = Node::start(2);
    let put = |node: &Node, key| node.does(&format!("put {key} 1 --json --idempotency-key {key}"));
    let txn = |node: &Node| node.ok(&["txn", "set x 1", "set y 1", "--idempotency-key", "txn"]);
    let in_full_backup = ["a", "b", "c"].map(|key| put(&node, key));
    let backup = node.file("backup");
    let follower = Follower::start(&node, Path::new(&backup), &[]);
    follower.whole();
    let in_changes = (["d", "e", "f"].map(|key| put(&node, key)), txn(&node));
    follower.until(moment(&node).0);
    follower.terminate();
    node.does(&format!("backup check {backup}"));

    let new = Node::restore(&format!("{backup} --shards 5"));
    let before = new.does("scan --json");
    assert_eq!(before.lines().count(), 8);
    assert_eq!(["a", "b", "c"].map(|key| put(&new, key)), in_full_backup);
    assert_eq!((["d", "e", "f"].map(|key| put(&new, key)), txn(&new)), in_changes);
    new.fails("delete b --idempotency-key a", 12, "use a new key");
    new.fails("put a 1 --idempotency-key z --idempotency-retention 31d", 2, "valid range");
    assert_eq!(new.does("scan --json"), before);
    new.does("cluster verify");
}
