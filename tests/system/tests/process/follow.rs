//! `aspen backup follow`: point-in-time recovery is exact despite crashes, and gaps are detected.

use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread::{JoinHandle, spawn};

use aspen_client::{Client, KeyRange, Timestamp, TransactionBuilder};
use aspen_testbed::{Process, SmallDisk, wait_for};
use aspen_tests::guests::{component, padded};
use serde_json::Value as Json;

use crate::process::backup::{copy, ok, random_time, read_by_python, records, restored};
use crate::process::restore::with_checksum;
use crate::process::server::{aspen, path, run};
use crate::process::txn::Node;

/// A continuous backup process, killed on drop.
pub struct Follower {
    process: Child,
    lines: Receiver<Json>,
}

impl Follower {
    pub fn start(node: &Node, directory: &Path, options: &[&str]) -> Follower {
        let mut command = aspen(&node.dir);
        command.args(["backup", "follow", path(directory), "--json"]);
        if !options.contains(&"--every") {
            command.args(["--every", "100ms"]);
        }
        let mut process = command.args(options).stdout(Stdio::piped()).spawn().unwrap();
        let (sender, lines) = channel();
        let output = BufReader::new(process.stdout.take().unwrap());
        spawn(move || {
            for line in output.lines() {
                let _ = sender.send(serde_json::from_str(&line.unwrap()).unwrap());
            }
        });
        Follower { process, lines }
    }

    /// Waits until everything up to `time` is saved.
    pub fn until(&self, time: Timestamp) {
        while self.lines.recv().unwrap()["until"].as_u64().is_none_or(|until| until < time.get()) {}
    }

    /// Waits for a full backup.
    pub fn whole(&self) {
        while self.lines.recv().unwrap()["keys"].is_null() {}
    }

    /// Sends SIGTERM, and expects a clean exit.
    pub fn terminate(mut self) {
        let id = self.process.id().to_string();
        assert!(std::process::Command::new("kill").arg(id).status().unwrap().success());
        assert!(self.process.wait().unwrap().success());
    }

    /// Kills the process at a random moment, in the background.
    fn kill_within(self, limit_ms: u64) -> JoinHandle<()> {
        let time = random_time("follow", limit_ms);
        spawn(move || {
            std::thread::sleep(time);
            drop(self);
        })
    }

    /// Starts a continuous backup and kills it at a random time, before or after its full backup.
    /// Then starts a second one and returns it once the current state is restorable.
    fn start_after_kill(node: &Node, directory: &Path) -> Follower {
        // The full backup starts after one second.
        Follower::start(node, directory, &[]).kill_within(1_500).join().unwrap();
        let follower = Follower::start(node, directory, &[]);
        for _ in 0..300 {
            let (time, _) = moment(node);
            follower.until(time);
            if node.run(&["backup", "check", path(directory), "--at", &text(time)]).0 == 0 {
                return follower;
            }
        }
        panic!("the second run produced no restorable backup");
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Returns a timestamp and the output of `aspen scan --json` as of that time.
pub fn moment(node: &Node) -> (Timestamp, String) {
    let ticket = std::fs::read_to_string(node.dir.join("ticket")).unwrap();
    let runtime = tokio_real::runtime::Runtime::new().unwrap();
    let time = runtime.block_on(async {
        let client = Client::connect(&ticket).await.unwrap();
        let mark = client.watermark(KeyRange::all()).await.unwrap();
        client.close().await;
        mark.time
    });
    let then = node.ok(&["scan", "--json", "--limit", "0", "--at", &text(time)]);
    (time, then)
}

pub fn text(time: Timestamp) -> String {
    aspen::print::exact_time(time)
}

/// Performs every kind of write. Each round modifies the data of earlier rounds.
fn write(node: &Node, round: usize, lease: &str) {
    let runtime = tokio_real::runtime::Runtime::new().unwrap();
    let ticket = std::fs::read_to_string(node.dir.join("ticket")).unwrap();
    runtime.block_on(async {
        let client = Client::connect(&ticket).await.unwrap();
        for part in 0..4 {
            let keys = (0..50).map(|number| format!("{{{part}}}/{}", (number * (round + 1)) % 90));
            let value = || vec![b'a' + round as u8; 100 * part];
            let all = keys.fold(TransactionBuilder::new(), |all, key| all.write(key, value()));
            client.commit(all.build().unwrap()).await.unwrap();
        }
        client.close().await;
    });
    node.ok(&["txn", &format!("set a {round}"), &format!("set b {round}"), "delete c"]);
    node.ok(&["delete", &format!("{{1}}/{round}")]);
    node.ok(&["put", "c", "again", "--ttl", "1h"]);
    // Only the lease changes, not the value.
    node.ok(&["put", "held", "x", "--lease", lease]);
    node.ok(&["put", &format!("short{round}"), "x", "--ttl", "300ms"]);
}

/// Filters out short-lived records, which may expire before the restored node is queried.
fn lasting(records: &str) -> Vec<&str> {
    records.lines().filter(|line| !line.contains(r#""key":"short"#)).collect()
}

#[test]
fn process_continuous_backup_restores_any_point_in_time() {
    let node = Node::start(3);
    let directory = tempfile::tempdir().unwrap();
    let (backup, data) =
        (directory.path().join("all"), |number| directory.path().join(format!("n{number}")));
    let lease = node.ok(&["lease", "grant", "--key", "held", "2h"]);
    let lease = lease.strip_prefix("lease ").unwrap().split(' ').next().unwrap().to_string();
    write(&node, 0, &lease);
    let mut follower = Some(Follower::start_after_kill(&node, &backup));
    let mut moments = vec![];
    // The backup resumes after being killed at any point, and the next full backup leaves no gap.
    for round in 1..4 {
        let running = follower.take().unwrap_or_else(|| Follower::start(&node, &backup, &[]));
        let killed = running.kill_within(500);
        write(&node, round, &lease);
        moments.push(moment(&node));
        killed.join().unwrap();
    }
    let bank = directory.path().join("bank.wasm");
    std::fs::write(&bank, component("bank")).unwrap();
    node.ok(&["upload", path(&bank), "--name", "bank"]);
    write(&node, 4, &lease);
    let follower = Follower::start(&node, &backup, &["--full-every", "2s"]);
    moments.push(moment(&node));
    follower.whole();
    write(&node, 5, &lease);
    std::fs::write(&bank, padded(&component("bank"), 10)).unwrap();
    node.ok(&["upload", path(&bank), "--name", "bank"]);
    moments.push(moment(&node));
    follower.until(moments[4].0);
    drop(follower);

    let checked = ok(directory.path(), &["backup", "check", path(&backup)]);
    assert!(checked.contains("as of any time from "), "{checked}");
    for (number, (time, then)) in moments.iter().enumerate() {
        assert_eq!(&read_by_python(&[path(&backup), &time.get().to_string()]), then, "{number}");
        let at = format!("--at {} --json", text(*time));
        let hash = |line: String| {
            node.does(&line).parse::<Json>().unwrap()["hash"].as_str().unwrap().to_string()
        };
        assert_eq!(
            hash(format!("backup check {} {at}", path(&backup))),
            hash(format!("cluster verify --records {at}"))
        );
        let _server = restored(&backup, &data(number), &["--to", &text(*time)]);
        let (found, then) = (records(&data(number)), then.clone());
        assert_eq!(lasting(&found), lasting(&then), "restore point {number}");
        let names = ok(&data(number), &["function", "list"]);
        assert_eq!(names.contains("bank"), number > 2, "restore point {number}: {names}");
        let shown = ok(&data(number), &["lease", "show", &lease]);
        assert!(shown.contains("of 2h left, 1 keys"), "{shown}");
        ok(&data(number), &["cluster", "verify"]);
    }
}

/// A TTL may start and expire between two segments of the backup. Restoring to a time in
/// that interval must preserve the TTL.
#[test]
fn process_backup_follow_captures_short_lived_objects() {
    let node = Node::start(1);
    let directory = tempfile::tempdir().unwrap();
    let (backup, data) = (directory.path().join("all"), directory.path().join("node"));
    let follower = Follower::start(&node, &backup, &["--every", "2s"]);
    follower.whole();
    follower.until(moment(&node).0);
    node.ok(&["put", "deleted", "x", "--ttl", "5h"]);
    node.ok(&["put", "ended", "x", "--ttl", "700ms"]);
    let (time, then) = moment(&node);
    assert_eq!(then.lines().count(), 2, "{then}");
    node.ok(&["delete", "deleted"]);
    let later = std::time::Duration::from_secs(1);
    std::thread::sleep(later);
    follower.until(moment(&node).0);
    drop(follower);
    let _server = restored(&backup, &data, &["--to", &text(time)]);
    std::thread::sleep(later);
    assert_eq!(ok(&data, &["get", "deleted"]), "x");
    let left = ok(&data, &["get", "deleted", "--ttl"]);
    assert!(left.starts_with("deleted: ") && left.ends_with(" of 5h left"), "{left}");
    let (code, _, errors) = run(&data, &["get", "ended", "--ttl"]);
    assert!(code != 0 && errors.contains("not found"), "{errors}");
    ok(&data, &["txn", "expire deleted never"]);
    assert_eq!(ok(&data, &["get", "deleted", "--ttl"]), "deleted: does not expire");
}

#[test]
fn process_backup_keeps_a_timer_that_ran_after_the_restore_point() {
    let node = Node::start(1);
    let (bank, backup) = (node.file("bank.wasm"), node.file("all"));
    std::fs::write(&bank, component("bank")).unwrap();
    node.does(&format!("upload {bank} --name bank"));
    // Retry until a segment captures the timer before it is due.
    let due = (1..).find_map(|seconds| {
        let made = node.does(&format!(
            "function timer set bank opening open a{seconds} 7 --in {seconds}s --json"
        ));
        let due = made.parse::<Json>().unwrap()["due_ms"].as_u64().unwrap();
        let follower = Follower::start(&node, Path::new(&backup), &["--full-every", "100ms"]);
        follower.whole();
        follower.until(moment(&node).0);
        drop(follower);
        (moment(&node).0.get() + 1 < due).then_some(due)
    });
    while node.does("function timer list").contains("opening") {}
    Follower::start(&node, Path::new(&backup), &[]).until(moment(&node).0);
    let at =
        |time| Node::restore(&format!("{backup} --paused --to {}", text(Timestamp::new(time))));
    assert!(at(due.unwrap() - 1).does("function timer list").contains("opening"));
    assert!(
        !Node::restore(&format!("{backup} --paused"))
            .does("function timer list")
            .contains("opening")
    );
}

fn refused(directory: &Path, args: &[&str], reason: &str) {
    let (code, output, errors) = run(directory, args);
    assert!(code == 1 && output.is_empty() && errors.contains(reason), "{args:?}: {errors}");
}

#[test]
fn process_continuous_backup_rejects_restore_points_it_does_not_cover() {
    let node = Node::start(2);
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let backup = at("all");
    let (before, _) = moment(&node);
    let follower = Follower::start(&node, &backup, &[]);
    follower.whole();
    refused(
        &node.dir,
        &["backup", "follow", path(&backup)],
        "another `aspen backup` process is writing",
    );
    let mut times = vec![];
    for value in 0..3 {
        node.ok(&["put", "k", &value.to_string()]);
        times.push(moment(&node).0);
        follower.until(times[value]);
    }
    drop(follower);
    let restore = |backup: &Path, time: Timestamp, reason: &str| {
        let data = at("never");
        let (backup, data) = (path(backup), path(&data));
        refused(
            directory.path(),
            &["backup", "restore", backup, "--data", data, "--to", &text(time)],
            reason,
        );
        assert!(!Path::new(data).exists(), "{reason}");
    };
    restore(&backup, before, "it covers any time from");
    restore(&backup, times[2].after(3_600_000), "it covers any time from");

    let other = Node::start(2);
    refused(&other.dir, &["backup", "follow", path(&backup)], "is a backup of a different cluster");
    refuses_foreign_files(&backup, &other);
    std::fs::create_dir(at("mine")).unwrap();
    std::fs::write(at("mine").join("letter"), "dear").unwrap();
    refused(&node.dir, &["backup", "follow", path(&at("mine"))], "is not a continuous backup");

    // A missing segment leaves a gap.
    let holed = at("holed");
    copy(&backup, &holed);
    let segments = |backup: &Path| -> Vec<PathBuf> {
        let files = backup.join("changes").read_dir().unwrap().map(|file| file.unwrap().path());
        files.filter(|file| file.extension().is_some_and(|it| it == "json")).collect()
    };
    let mut found = segments(&holed);
    found.sort_by_key(|file| std::fs::metadata(file).unwrap().modified().unwrap());
    assert!(found.len() >= 3, "{found:?}");
    let has_change =
        |file: &&PathBuf| std::fs::read_to_string(file).unwrap().contains(".changes.gz");
    let changed: Vec<&PathBuf> = found.iter().filter(has_change).collect();
    std::fs::remove_file(changed[1]).unwrap();
    restore(&holed, times[2], "it covers any time from");

    let corrupt = at("corrupt");
    copy(&backup, &corrupt);
    let file = corrupt
        .join("changes")
        .join(changed[1].with_extension("1.changes.gz").file_name().unwrap());
    let mut bytes = std::fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    refused(directory.path(), &["backup", "check", path(&corrupt)], path(&file));
}

/// Mixes the files of two clusters' continuous backups, and renumbers a segment.
fn refuses_foreign_files(backup: &Path, other: &Node) {
    let started = backup.with_file_name("begun");
    copy(&backup.join("base-1"), &started);
    std::fs::rename(started.join("manifest.json"), started.join("begun.json")).unwrap();
    refused(&other.dir, &["backup", path(&started)], "a backup of a different cluster");

    // Every restore reads the newest segment.
    let name = |number: u64| format!("changes/segment-{number}.json");
    let newest = (1..).map(name).take_while(|file| backup.join(file).exists()).last().unwrap();
    for (file, field, value, reason) in [
        ("base-1/manifest.json", "cluster", Json::from("07".repeat(16)), "a different cluster"),
        (newest.as_str(), "number", Json::from(0), "is corrupt: unexpected segment number 0"),
    ] {
        let (edited, data) = (backup.with_file_name(field), backup.with_file_name("never"));
        copy(backup, &edited);
        let file = edited.join(file);
        let mut manifest: Json = std::fs::read_to_string(&file).unwrap().parse().unwrap();
        manifest[field] = value;
        std::fs::write(&file, with_checksum(manifest)).unwrap();
        refused(&other.dir, &["backup", "check", path(&edited)], reason);
        refused(&other.dir, &["backup", "restore", path(&edited), "--data", path(&data)], reason);
    }
}

#[test]
fn process_encrypted_backup_requires_its_key() {
    let node = Node::start(1);
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let (key, other) = (at("key"), at("other"));
    let recipient = ok(directory.path(), &["backup", "new-key", path(&key)]);
    refused(directory.path(), &["backup", "new-key", path(&key)], "cannot write");
    ok(directory.path(), &["backup", "new-key", path(&other)]);
    node.ok(&["put", "secret/place", "under the stone"]);
    let bank = at("bank.wasm");
    std::fs::write(&bank, component("bank")).unwrap();
    node.ok(&["upload", path(&bank), "--name", "hidden-name"]);
    let (once, all) = (at("once"), at("all"));
    node.ok(&["backup", path(&once), "--recipient", &recipient]);
    let follower = Follower::start(&node, &all, &["--recipient", &recipient]);
    follower.whole();
    node.ok(&["put", "secret/place", "in the well"]);
    follower.until(moment(&node).0);
    drop(follower);
    for (number, (backup, value)) in
        [(&once, "under the stone"), (&all, "in the well")].iter().enumerate()
    {
        let backup = path(backup);
        refused(
            directory.path(),
            &["backup", "check", backup],
            "is encrypted: specify the secret key",
        );
        refused(
            directory.path(),
            &["backup", "check", backup, "--key-file", path(&other)],
            "cannot decrypt",
        );
        ok(directory.path(), &["backup", "check", backup, "--key-file", path(&key)]);
        let data = at(&format!("n{number}"));
        let _server = restored(Path::new(backup), &data, &["--key-file", path(&key)]);
        assert_eq!(&ok(&data, &["get", "secret/place"]), value);
        assert!(ok(&data, &["function", "list"]).contains("hidden-name"));
        // Neither keys nor aliases are readable without the encryption key.
        let files = std::process::Command::new("grep").args(["-r", "hidden-name", backup]).output();
        assert_eq!(files.unwrap().status.code(), Some(1));
    }
}

#[test]
fn process_continuous_backup_reports_its_progress_to_monitoring() {
    let node = Node::start(1);
    let file = node.file("backup.prom");
    let follower = Follower::start(&node, Path::new(&node.file("all")), &["--metrics-file", &file]);
    follower.whole();
    let (time, _) = moment(&node);
    follower.until(time);
    let text = std::fs::read_to_string(file).unwrap();
    let seconds = text.trim_end().rsplit_once("\naspen_backup_saved_timestamp_seconds ").unwrap().1;
    assert!((0..600).contains(&(seconds.parse::<u64>().unwrap() - time.get() / 1000)), "{text}");
}

/// Writes values that take at least 200 KB in a backup.
fn write_random(node: &Node) {
    for key in ["a", "b", "c", "d"] {
        let state = RandomState::new();
        let bytes = Vec::from_iter((0..6_250).flat_map(|n| state.hash_one(n).to_le_bytes()));
        node.ok(&["put", key, &data_encoding::HEXLOWER.encode(&bytes)]);
    }
}

/// Resumes a continuous backup, and waits until it reports a full disk.
fn follow_until_full(node: &Node, backup: &Path, options: &[&str]) -> Process {
    let mut command = aspen(&node.dir);
    command.args(["backup", "follow", path(backup), "--every", "100ms"]).args(options);
    let process = Process::spawn(&mut command, None).unwrap();
    for cause in ["the backup's disk is full: cannot ", "No space left on device"] {
        wait_for(cause, || Ok(process.log().contains(cause))).unwrap();
    }
    process
}

/// Waits until a new write is saved. Then kills the backup process and restores the latest state.
fn catches_up(node: &Node, backup: &Path, follower: Process) {
    node.ok(&["put", "last", "words"]);
    let (time, then) = moment(node);
    let at = text(time);
    let is_saved = || Ok(node.run(&["backup", "check", path(backup), "--at", &at]).0 == 0);
    wait_for("the backup to catch up", is_saved).unwrap();
    drop(follower);
    let data = PathBuf::from(node.file("restored"));
    let _server = restored(backup, &data, &[]);
    assert!(records(&data) == then, "the restored records differ");
}

#[test]
fn process_continuous_backup_on_a_full_disk_prunes_names_the_cause_and_resumes() {
    let node = Node::start(1);
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 4).unwrap();
    let backup = disk.path().join("all");
    let follower = Follower::start(&node, &backup, &["--full-every", "1s"]);
    follower.whole();
    follower.whole();
    follower.terminate();
    // These changes need more space than pruning reclaims.
    write_random(&node);
    disk.fill();
    let follower = follow_until_full(&node, &backup, &["--keep", "1s"]);
    wait_for("pruning", || Ok(!backup.join("base-1").exists())).unwrap();
    disk.remove_filler();
    catches_up(&node, &backup, follower);
}

#[test]
fn process_continuous_backup_replaces_a_corrupt_full_backup() {
    let node = Node::start(1);
    let backup = PathBuf::from(node.file("all"));
    write_random(&node);
    let follower = Follower::start(&node, &backup, &["--full-every", "1s"]);
    follower.whole();
    follower.whole();
    follower.terminate();
    let base = |number: u64| backup.join(format!("base-{number}"));
    let newest = (1..).take_while(|it| base(*it).join("manifest.json").exists()).last().unwrap();
    let files = base(newest).read_dir().unwrap().map(|it| it.unwrap().path());
    let largest = files.max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&largest).unwrap();
    bytes[1_000] ^= 1;
    std::fs::write(&largest, bytes).unwrap();
    let mut command = aspen(&node.dir);
    command.args(["backup", "follow", path(&backup), "--every", "100ms", "--keep", "1s"]);
    let follower = Process::spawn(&mut command, None).unwrap();
    wait_for("the corrupt backup's removal", || Ok(!base(newest).exists())).unwrap();
    catches_up(&node, &backup, follower);
}

#[test]
fn process_continuous_backup_saves_changes_while_no_full_backup_fits() {
    let node = Node::start(1);
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), 4).unwrap();
    let [backup, spare] = ["all", "spare"].map(|name| disk.path().join(name));
    write_random(&node);
    let follower = Follower::start(&node, &backup, &[]);
    follower.whole();
    follower.terminate();
    std::fs::write(&spare, vec![1; 100_000]).unwrap();
    disk.fill();
    std::fs::remove_file(&spare).unwrap();
    let follower = follow_until_full(&node, &backup, &["--full-every", "1s"]);
    wait_for("the partial copy's removal", || Ok(!backup.join("base-2").exists())).unwrap();
    catches_up(&node, &backup, follower);
}
