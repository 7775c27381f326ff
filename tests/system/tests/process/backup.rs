//! `aspen backup` and `aspen backup restore`: all data is restored, and corrupt or partial data is
//! rejected.

use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use aspen_client::{Client, TransactionBuilder};
use aspen_testbed::SmallDisk;
use aspen_tests::guests::{component, padded};

use crate::process::server::{Server, aspen, path, reported, run};
use crate::process::txn::Node;

/// Runs a command against the cluster in `dir` and asserts success.
pub fn ok(dir: &Path, args: &[&str]) -> String {
    let (code, output, errors) = run(dir, args);
    assert_eq!(code, 0, "{args:?}: {errors}");
    output
}

pub fn records(dir: &Path) -> String {
    ok(dir, &["scan", "--json", "--limit", "0"])
}

/// Returns the output of an independent reader of the backup format.
pub fn read_by_python(args: &[&str]) -> String {
    let reader = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/backup_reader.py");
    let read = Command::new("python3").arg(reader).args(args).output().unwrap();
    assert!(read.status.success(), "{read:?}");
    String::from_utf8(read.stdout).unwrap().trim_end().to_string()
}

/// Restores a backup and starts its node.
pub fn restored(backup: &Path, data: &Path, options: &[&str]) -> Server {
    let args = [&["backup", "restore", path(backup), "--data", path(data)], options].concat();
    let reported = ok(data, &args);
    assert!(reported.starts_with("restored: "), "{reported}");
    Server::start(&["node", "--data", path(data)])
}

/// Creates aliases with histories and canaries. Returns the first component hash of `other`.
fn upload_names(node: &Node) -> String {
    let bank = component("bank");
    let [now, before, canary] = [0, 10, 20].map(|size| padded(&bank, size));
    node.with_client(async |client| {
        client.functions().upload("bank", now.clone()).await.unwrap();
        let first = client.functions().upload("other", before).await.unwrap();
        client.functions().upload("other", now.clone()).await.unwrap();
        // This canary's component is not in the history of any alias.
        let canary = client.functions().upload("gone", canary).await.unwrap();
        client.functions().canary("other", Some((canary, 5))).await.unwrap();
        client.functions().remove_alias("gone").await.unwrap();
        // Restore uses this alias internally. The alias's canary component is in another alias's
        // history.
        client.functions().upload("restore", now).await.unwrap();
        client.functions().canary("restore", Some((first, 70))).await.unwrap();
        first.to_string()
    })
}

/// Returns all aliases with their canaries and histories, omitting timestamps and callers.
fn names(dir: &Path) -> Vec<String> {
    let parse = |line: &str| line.parse::<serde_json::Value>().unwrap();
    let describe = |info: serde_json::Value| {
        let history = ok(dir, &["function", "history", info["name"].as_str().unwrap(), "--json"]);
        let history: Vec<_> =
            history.lines().map(|line| parse(line)["component"].clone()).collect();
        format!("{} {} {history:?}", info["name"], info["canary"])
    };
    ok(dir, &["function", "list", "--json"]).lines().map(parse).map(describe).collect()
}

#[test]
fn process_backup_restores_everything() {
    let node = Node::start(3);
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    for number in 0..30 {
        node.ok(&["put", &format!("k{number}"), "first"]);
        node.ok(&["put", &format!("k{number}"), &format!("v{number}")]);
    }
    node.ok(&["delete", "k7"]);
    node.ok(&["put", r"\xff\x00", "bytes"]);
    node.ok(&["put", "short", "lived", "--ttl", "1h"]);
    let lease = node.ok(&["lease", "grant", "--key", "held", "2h"]);
    let lease = lease.strip_prefix("lease ").unwrap_or(&lease).split(' ').next().unwrap();
    node.ok(&["put", "held", "x", "--lease", lease]);
    let first = upload_names(&node);
    let open = ["bank", "open", "ada", "7", "--key", "account/ada"];
    node.ok(&[&["call"], &open[..]].concat());
    node.does("function timer set bank later open ada 7 --in 5h");

    let backup = at("backup");
    let reported = node.ok(&["backup", path(&backup)]);
    // The count includes the timer and the records of the catalog.
    assert!(reported.starts_with("saved: 38 keys, "), "{reported}");
    let again = node.run(&["backup", path(&backup)]);
    assert!(again.0 == 1 && again.2.contains("is not empty"), "{again:?}");
    let checked = ok(directory.path(), &["backup", "check", path(&backup)]);
    assert!(checked.starts_with("valid: 38 keys, "), "{checked}");

    // An independent reader of the format finds the same records.
    assert_eq!(read_by_python(&[path(&backup)]), records(&node.dir));

    let same = at("same");
    let _server = restored(&backup, &same, &[]);
    assert_eq!(records(&same), records(&node.dir));
    let shown = ok(&same, &["lease", "show", lease]);
    assert!(shown.contains("of 2h left, 1 keys") && shown.contains("held"), "{shown}");
    assert_eq!(names(&same), names(&node.dir));
    let back = ok(&same, &["function", "rollback", "other"]);
    assert!(back.starts_with(&format!("other is now sha256:{first} (was")), "{back}");
    assert_eq!(ok(&same, &["call", "bank", "balance", "ada", "--key", "account/ada"]), "7");
    assert!(ok(&same, &["function", "timer", "list"]).contains("later"));
    ok(&same, &["cluster", "verify"]);
    let version = |dir: &Path| {
        let written = ok(dir, &["put", "k1", "after", "--json"]);
        written.parse::<serde_json::Value>().unwrap()["version"].take()
    };
    assert_eq!(version(&same), version(&node.dir), "versions continue where they were");

    // With a different shard count, only revisions and leases change.
    let other = at("other");
    let _server = restored(&backup, &other, &["--shards", "5", "--paused"]);
    ok(&other, &["put", "k1", "after"]);
    let values = |dir: &Path| ok(dir, &["scan", "--limit", "0"]);
    assert_eq!(values(&other), values(&same));
    assert!(ok(&other, &["get", "k2", "--json"]).contains(r#""version":2"#));
    assert!(ok(&other, &["get", "held", "--json"]).contains(r#""lease":""#));
    assert!(
        ok(&other, &["function", "timer", "list"]).contains("next after `aspen cluster unpause`")
    );
    ok(&other, &["cluster", "verify"]);
}

#[test]
fn process_backup_stream_contains_records_and_settings() {
    let node = Node::start(3);
    (0..9).for_each(|number| drop(node.does(&format!("put k{number} v"))));
    node.does("auth quota k* --keys 900");
    node.does("cluster retention --time 7h");
    let [bank, archive, spool, backup, data] =
        ["bank.wasm", "backup.tar", "spool", "backup", "new"].map(|name| node.file(name));
    std::fs::write(&bank, component("bank")).unwrap();
    node.does(&format!("upload {bank} --name bank"));
    node.does("auth scope bank account/*");
    node.does("function timer set bank later open ada 7 --in 5h");
    [&spool, &backup].iter().for_each(|directory| std::fs::create_dir(directory).unwrap());
    let mut summary = String::new();
    for (file, is_saved) in [("/dev/full", false), (&archive, true)] {
        let mut command = aspen(&node.dir);
        command.args(["backup", "-"]).env("TMPDIR", &spool);
        let done = command.stdout(std::fs::File::create(file).unwrap()).output().unwrap();
        assert_eq!(done.status.success(), is_saved, "{done:?}");
        summary = String::from_utf8_lossy(&done.stderr).into();
        assert_eq!(summary.contains("records hash"), is_saved);
        assert_eq!(std::fs::read_dir(&spool).unwrap().count(), 0);
    }
    node.fails(&format!("backup check {archive}"), 1, "extract the archive first");
    node.fails("backup - --json", 2, "cannot be combined with --json");
    let tar = Command::new("tar").args(["xvf", &archive, "-C", &backup]).output().unwrap();
    assert!(tar.status.success() && tar.stdout.ends_with(b"manifest.json\n"), "{tar:?}");
    let kibibytes = file_bytes(&backup) as f64 / 1024.0;
    assert!(summary.contains(&format!("({kibibytes:.1} KiB in files)")), "{kibibytes} {summary}");

    let data = Path::new(&data);
    let _server = restored(Path::new(&backup), data, &["--shards", "1"]);
    assert_eq!(ok(data, &["scan"]), node.does("scan"));
    assert_eq!(ok(data, &["auth", "quota"]), "k*  9 of 900 keys, 27 B; fullest shard 1%");
    assert!(ok(data, &["cluster", "retention"]).contains("7h"));
    let saved = ok(data, &["backup", &node.file("again"), "--json"]);
    let saved: serde_json::Value = serde_json::from_str(&saved).unwrap();
    assert_eq!(saved["file_bytes"], file_bytes(&node.file("again")));
    let manifest = std::fs::read_to_string(node.file("again/manifest.json")).unwrap();
    assert!(manifest.contains("account/*") && manifest.contains("root"), "{manifest}");
}

fn file_bytes(directory: &str) -> u64 {
    std::fs::read_dir(directory).unwrap().map(|it| it.unwrap().metadata().unwrap().len()).sum()
}

pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for file in from.read_dir().unwrap() {
        let file = file.unwrap();
        if file.path().is_dir() {
            copy(&file.path(), &to.join(file.file_name()))
        } else {
            std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    }
}

#[test]
fn process_backup_corruption_is_reported_and_fails_the_restore() {
    let node = Node::start(1);
    let directory = tempfile::tempdir().unwrap();
    let backup = |name: &str| {
        let backup = directory.path().join(name);
        node.ok(&["put", "k", name]);
        node.ok(&["backup", path(&backup)]);
        backup
    };
    let (first, second) = (backup("first"), backup("second"));
    let file = "shard-0.1.records.gz";
    for name in ["flipped", "cut", "empty", "missing", "swapped"] {
        let bad = directory.path().join(name);
        copy(&first, &bad);
        let mut bytes = std::fs::read(bad.join(file)).unwrap();
        match name {
            "flipped" => bytes[12] ^= 1,
            "cut" => bytes.truncate(bytes.len() / 2),
            "empty" => bytes.clear(),
            _ => bytes = std::fs::read(second.join(file)).unwrap(),
        }
        std::fs::write(bad.join(file), bytes).unwrap();
        if name == "missing" {
            std::fs::remove_file(bad.join(file)).unwrap();
        }
        let (code, output, errors) = run(&bad, &["backup", "check", path(&bad)]);
        assert!(code == 1 && output.is_empty() && errors.contains(file), "{name}: {errors}");
        let data = directory.path().join(format!("{name}-node"));
        let (code, _, errors) =
            run(&bad, &["backup", "restore", path(&bad), "--data", path(&data)]);
        assert!(code == 1 && errors.contains(file), "{name}: {errors}");
        let started = Server::try_start(&["node", "--data", path(&data)]).err().unwrap();
        // A file of the wrong size is detected before the restore begins.
        let has_size = bad.join(file).metadata().map(|it| it.len()).ok()
            == Some(first.join(file).metadata().unwrap().len());
        let refusal = if has_size {
            "contains an incomplete restore"
        } else {
            "does not contain an Aspen node"
        };
        assert!(started.contains(refusal), "{name}: {started}");
    }
    std::fs::remove_file(first.join("manifest.json")).unwrap();
    let (code, _, errors) = run(&first, &["backup", "check", path(&first)]);
    assert!(code == 1 && errors.contains("is not a complete backup"), "{errors}");
}

#[test]
fn process_import_writes_what_scan_printed() {
    let (node, other) = (Node::start(3), Node::start(1));
    node.with_client(async |client| {
        for number in 0..300 {
            client.put(format!("k{number}"), format!("v{number}\n\t\"")).await.unwrap();
        }
    });
    node.ok(&["put", r"\xff\x00", "bytes"]);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys.json");
    std::fs::write(&file, node.ok(&["data", "export"])).unwrap();
    other.ok(&["put", "k7", "stays"]);
    let reported = other.ok(&["data", "import", path(&file), "--if-absent"]);
    assert_eq!(reported, "300 keys written, 1 already existed");
    assert_eq!(other.ok(&["get", "k7"]), "stays");
    assert_eq!(other.ok(&["data", "import", path(&file)]), "301 keys written");
    let values = |node: &Node| node.ok(&["scan", "--limit", "0"]);
    assert_eq!(values(&other), values(&node));

    // CSV preserves quotes, commas and newlines within values.
    let table = directory.path().join("keys.csv");
    let (code, _, errors) = node.run(&["scan", "--csv", "--limit", "0"]);
    assert!(code == 1 && errors.contains("is not valid UTF-8"), "{errors}");
    node.ok(&["delete", r"\xff\x00"]);
    other.ok(&["delete", r"\xff\x00"]);
    std::fs::write(&table, node.ok(&["data", "export", "--csv"])).unwrap();
    node.ok(&["put", "k1", "changed"]);
    assert_eq!(node.ok(&["data", "import", path(&table)]), "300 keys written");
    assert_eq!(values(&other), values(&node));
    std::fs::write(&table, "key,worth\na,1\n").unwrap();
    let (code, _, errors) = node.run(&["data", "import", path(&table)]);
    assert!(code == 1 && errors.contains("has no column `value`"), "{errors}");

    std::fs::write(&file, "{\"key\": \"a\", \"value\": \"1\"}\n{\"key\": \"b\", \"value\": 2}\n")
        .unwrap();
    let (code, _, errors) = other.run(&["data", "import", path(&file)]);
    assert!(code == 1 && errors.contains("keys.json: line 2: "), "{errors}");
    assert!(errors.contains("`value` must be a string or"), "{errors}");
}

/// Some TTLs have almost run out at backup time, and expire as soon as the clock advances.
#[test]
fn process_backup_with_expiring_keys_is_restored() {
    let node = Node::start(2);
    node.ok(&["put", "stays", "1"]);
    for part in 0..4 {
        let ttl = |n: usize| format!("set k{part}-{n} x ttl {}ms", 40 * (100 * part + n + 1));
        let sets: Vec<String> = (0..100).map(ttl).collect();
        node.ok(&[&["txn"], &sets.iter().map(String::as_str).collect::<Vec<_>>()[..]].concat());
    }
    let directory = tempfile::tempdir().unwrap();
    let (backup, data) = (directory.path().join("backup"), directory.path().join("node"));
    // Simulate a first attempt that was killed before it wrote a manifest.
    std::fs::create_dir(&backup).unwrap();
    std::fs::write(backup.join("shard-0.leases.gz"), "").unwrap();
    std::fs::write(backup.join("begun.new"), "{").unwrap();
    node.ok(&["backup", path(&backup)]);
    let _server = restored(&backup, &data, &[]);
    assert_eq!(ok(&data, &["get", "stays"]), "1");
}

/// On a full disk, backup and restore fail cleanly. The backup resumes once space is freed.
#[test]
fn process_backup_reports_a_full_disk_and_resumes() {
    let node = Node::start(4);
    let ticket = std::fs::read_to_string(node.dir.join("ticket")).unwrap();
    tokio_real::runtime::Runtime::new().unwrap().block_on(fill(&ticket));
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 2).unwrap();
    let (filler, backup) = (disk.path().join("filler"), disk.path().join("backup"));
    std::fs::write(&filler, vec![1; 2_000_000]).unwrap();
    let (code, output, errors) = node.run(&["backup", path(&backup)]);
    assert!(code == 10 && output.is_empty() && errors.contains("No space left"), "{errors}");
    assert!(errors.contains(path(&backup)), "it names the file: {errors}");
    std::fs::remove_file(&filler).unwrap();
    assert!(node.ok(&["backup", path(&backup)]).starts_with("saved: 10000 keys, "));

    let data = disk.path().join("node");
    let (code, _, errors) =
        run(disk.path(), &["backup", "restore", path(&backup), "--data", path(&data)]);
    assert!(code == 10 && errors.contains("No space left"), "{errors}");
    let (code, _, errors) = run(disk.path(), &["node", "--data", path(&data)]);
    assert!(code == 1, "a partial restore must not serve: {errors}");
    disk.resize(256);
    ok(disk.path(), &["backup", "restore", path(&backup), "--data", path(&data)]);
    std::fs::remove_dir_all(&data).unwrap();
    disk.resize(2);
    std::fs::write(node.file("keys.json"), node.run(&["data", "export"]).1).unwrap();
    node.fails(
        &format!("data import {} --shards 1 --data {}", node.file("keys.json"), path(&data)),
        10,
        "free disk space",
    );
    ok(directory.path(), &["backup", "check", path(&backup)]);
    node.ok(&["cluster", "verify"]);
}

/// Writes 10,000 keys.
async fn fill(ticket: &str) {
    let client = Client::connect(ticket).await.unwrap();
    for part in 0..40 {
        let keys = (0..250).map(|number| format!("{{{}}}/{part}/{number}", part % 8));
        let all = keys.fold(TransactionBuilder::new(), |all, key| all.write(key, vec![b'x'; 900]));
        client.commit(all.build().unwrap()).await.unwrap();
    }
    client.close().await;
}

/// Returns a random duration below `limit_ms`, and prints it.
pub fn random_time(what: &str, limit_ms: u64) -> Duration {
    let ms = RandomState::new().hash_one(what) % limit_ms;
    println!("{what} is killed after {ms} ms");
    Duration::from_millis(ms)
}

/// Repeatedly starts a command and kills it after random, growing delays. Stops when the command
/// succeeds or `is_complete` returns true after a kill.
fn kill_until_complete(dir: &Path, args: &[&str], is_complete: impl Fn() -> bool) {
    for round in 0..20 {
        let end = Instant::now() + random_time(args[0], 50 << round);
        let mut command = aspen(dir);
        command.args(args).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        while Instant::now() < end && process.try_wait().unwrap().is_none() {
            std::thread::sleep(Duration::from_millis(1));
        }
        process.kill().unwrap();
        let ended = process.wait_with_output().unwrap();
        assert!(matches!(ended.status.code(), None | Some(0)), "{ended:?}");
        if ended.status.success() || is_complete() {
            return;
        }
    }
    panic!("{args:?} did not exit");
}

/// Sends Ctrl-C to a slow command as soon as it has started. Returns its stdout and stderr.
fn interrupt(command: &mut Command, has_started: impl Fn() -> bool) -> (String, String) {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().unwrap();
    while !has_started() && process.try_wait().unwrap().is_none() {
        std::thread::sleep(Duration::from_millis(1));
    }
    Command::new("kill").args(["-INT", &process.id().to_string()]).status().unwrap();
    let mut ended = process.wait_with_output().unwrap();
    // The output may be a binary archive.
    let output = String::from_utf8_lossy(&std::mem::take(&mut ended.stdout)).into_owned();
    let (code, _, errors) = reported(ended);
    assert_eq!(code, 1, "{errors}");
    (output, errors)
}

/// Interrupts a backup, then kills the backup and its restore at random until each completes.
#[test]
fn process_backup_resumes_at_the_same_timestamp_after_a_kill() {
    let node = Node::start(4);
    let ticket = std::fs::read_to_string(node.dir.join("ticket")).unwrap();
    tokio_real::runtime::Runtime::new().unwrap().block_on(fill(&ticket));
    let directory = tempfile::tempdir().unwrap();
    let [spool, backup, data] = ["spool", "backup", "node"].map(|name| directory.path().join(name));
    [&spool, &data].iter().for_each(|directory| std::fs::create_dir(directory).unwrap());

    let slow = ["--rate", "64KiB"];
    let is_spooled =
        || spool.read_dir().unwrap().any(|it| it.unwrap().path().join("begun.json").exists());
    let (archive, errors) = interrupt(
        aspen(&node.dir).args(["backup", "-"]).args(slow).env("TMPDIR", &spool),
        is_spooled,
    );
    assert!(errors.contains("interrupted: no backup was created"), "{errors}");
    assert!(!archive.contains("manifest.json"));
    assert_eq!(spool.read_dir().unwrap().count(), 0);

    let make = ["backup", path(&backup)];
    let (_, errors) =
        interrupt(aspen(&node.dir).args(make).args(slow), || backup.join("begun.json").exists());
    assert!(errors.contains("interrupted before any shard was complete"), "{errors}");
    node.fails(&format!("backup check {}", path(&backup)), 1, "is not a complete backup");
    // The backup's timestamp is now fixed, so later writes are not in the backup.
    node.ok(&["put", "late", "x"]);
    kill_until_complete(&node.dir, &make, || backup.join("manifest.json").exists());
    let checked = ok(directory.path(), &["backup", "check", path(&backup)]);
    assert!(checked.starts_with("valid: 10000 keys, "), "{checked}");

    std::fs::write(data.join("letter"), "dear").unwrap();
    let restore = ["backup", "restore", path(&backup), "--data", path(&data)];
    let start = ["node", "--data", path(&data)];
    let (_, errors) = interrupt(aspen(&data).args(restore), || data.join("node.json").exists());
    assert!(errors.contains("interrupted: the restore is incomplete"), "{errors}");
    kill_until_complete(&data, &restore, || {
        // If the node starts, the restore must be complete. This is verified below.
        let Err(errors) = Server::try_start(&start) else { return true };
        let is_node = data.join("node.json").exists();
        assert!(!is_node || errors.contains("rerun `aspen backup restore`"), "{errors}");
        false
    });
    let server = Server::start(&start);
    assert!(ok(&data, &["cluster", "verify", "--records"]).starts_with("read: 10000 keys, "));
    assert!(data.join("letter").exists());
    server.kill();
    let (code, _, errors) = run(&data, &restore);
    assert!(code == 1 && data.join("log").exists(), "a complete node is kept: {errors}");
}

#[test]
fn process_interrupted_backup_reports_what_it_keeps_and_when_it_starts_over() {
    let node = Node::start(2);
    node.with_client(async |client| {
        for number in 0..100 {
            client.put(format!("{{large}}/{number}"), vec![b'x'; 200_000]).await.unwrap();
        }
    });
    let backup = node.file("backup");
    let has_saved_a_shard = || {
        let pending = std::fs::read_to_string(Path::new(&backup).join("begun.json"));
        pending.is_ok_and(|text| text.contains("\"records\": [\n"))
    };
    let make = ["backup", &backup, "--rate", "256KiB"];
    let (_, errors) = interrupt(aspen(&node.dir).args(make), has_saved_a_shard);
    assert!(errors.contains("interrupted after 1 of 2 shards"), "{errors}");
    node.does("cluster retention --time 0s");
    node.does("put late x");
    node.warns(&format!("backup {backup}"), "the backup started over");
    // The catalog has two records: its head and the retention.
    assert!(node.does(&format!("backup check {backup}")).starts_with("valid: 103 keys"));
}

#[test]
fn process_restore_keeps_all_keys_and_warns_of_a_shard_over_its_share_of_a_quota() {
    let node = Node::start(1);
    // One log entry counts fewer keys than a share allows, so the restore must wait for the count.
    node.does("auth quota log/* --keys 9000");
    node.with_client(async |client| {
        for batch in 0..50 {
            let keys = (0..100).map(|number| format!("log/{{one}}{batch}/{number}"));
            let writes = keys.fold(TransactionBuilder::new(), |all, key| all.write(key, ""));
            client.commit(writes.build().unwrap()).await.unwrap();
        }
    });
    let [backup, data] = ["backup", "new"].map(|name| node.file(name));
    node.ok(&["backup", &backup]);

    let restore = ["backup", "restore", &backup, "--data", &data, "--shards", "2"];
    let (code, _, errors) = run(Path::new(&data), &restore);
    assert!(code == 0 && errors.contains("111% of its share of quota log/*"), "{errors}");
    assert!(errors.contains("`aspen auth quota 'log/*'`"), "{errors}");

    let _server = Server::start(&["node", "--data", &data]);
    let data = Path::new(&data);
    assert!(ok(data, &["auth", "quota"]).contains("5000 of 9000 keys"));
    assert!(run(data, &["put", "log/{one}more", "1"]).2.contains("quota exceeded"));
    ok(data, &["delete", "log/{one}0/0"]);
    ok(data, &["auth", "quota", "log/*", "--keys", "10000"]);
    ok(data, &["put", "log/{one}more", "1"]);
}

#[test]
fn process_routing_and_live_queries_work_after_a_restore_under_a_quota() {
    let node = Node::start(3);
    let [shop, backup, data] = ["shop.wasm", "backup", "new"].map(|name| node.file(name));
    std::fs::write(&shop, component("shop")).unwrap();
    node.does(&format!("upload {shop} --name shop"));
    node.does("call shop restock lamp 500 2");
    node.does("auth quota @table/receipt/* --keys 0");
    let reserve = "call shop reserve lamp ada 3600000 --idempotency-key first";
    let hold = node.does(reserve);
    node.ok(&["backup", &backup]);

    let data = Path::new(&data);
    let _server = restored(Path::new(&backup), data, &["--shards", "2"]);
    let does = |line: &str| run(data, &line.split(' ').collect::<Vec<_>>());
    let mut command = aspen(data);
    command.args(["query", "shop", "products", "--follow"]).stdout(std::process::Stdio::piped());
    let mut follow = command.spawn().unwrap();
    let mut lines = BufReader::new(follow.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains("free: 1, held: 1, sold: 0"));
    assert_eq!(does(reserve).1, hold);
    assert!(does("call shop checkout ada").2.contains("quota exceeded"));
    assert_eq!(does("call shop release lamp ada --cross-shard --dry-run").0, 0);
    assert!(does("function timer list").1.contains("hold/ada"));
    assert_eq!(does("call shop release lamp ada").1, "1");
    assert!(lines.next().unwrap().contains("free: 2, held: 0, sold: 0"));
    assert!(!does("function timer list").1.contains("hold/ada"));
    follow.kill().unwrap();
    follow.wait().unwrap();
}
