//! Checks that a restore reproduces the cluster as of a point in time, and that a verified backup
//! can be restored.

use std::path::Path;
use std::time::Duration;

use aspen_client::{ConsumerOptions, ConsumerProgress, KeyRange};
use aspen_tests::guests::component;

use crate::process::backup::{copy, ok, records, restored};
use crate::process::follow::{Follower, moment, text};
use crate::process::server::{path, run};
use crate::process::txn::Node;

#[track_caller]
fn refused(node: &Node, args: &[&str], reason: &str) {
    let (code, output, errors) = node.run(args);
    assert!(code != 0 && (output.clone() + &errors).contains(reason), "{args:?}: {output}{errors}");
}

/// Runs a continuous backup until the current state is restorable.
fn followed(node: &Node, backup: &Path, options: &[&str]) -> Follower {
    let follower = Follower::start(node, backup, options);
    follower.whole();
    follower.until(moment(node).0);
    follower
}

#[test]
fn process_restore_rewinds_catalog_changes_made_while_no_backup_was_running() {
    let (node, root) = (Node::start(2), tempfile::tempdir().unwrap());
    let (backup, new) = (root.path().join("backup"), root.path().join("new"));
    let upload = |name| {
        node.with_client(async |it| drop(it.functions().upload(name, component("bank")).await))
    };
    let timer =
        |name, of| node.ok(&["function", "timer", "set", of, name, "touch", "--every", "1h"]);
    upload("bank");
    timer("billing", "bank");
    node.ok(&["auth", "quota", "log/*", "--keys", "7"]);
    drop(followed(&node, &backup, &[]));
    let settings = |dir: &Path| {
        let first_words = |command: &str| {
            let lines = ok(dir, &command.split(' ').collect::<Vec<_>>());
            lines.lines().filter_map(|it| it.split(' ').next()).collect::<Vec<_>>().join(" ")
        };
        let retention = ok(dir, &["cluster", "retention"]).split(':').next().map(String::from);
        (
            first_words("function list"),
            first_words("function timer list"),
            ok(dir, &["auth", "quota"]),
            retention,
        )
    };
    let ((time, _), before) = (moment(&node), settings(&node.dir));

    node.ok(&["function", "timer", "cancel", "bank", "billing"]);
    node.ok(&["function", "remove", "bank"]);
    upload("later");
    timer("wipe", "later");
    node.ok(&["auth", "quota", "log/*", "--keys", "8"]);
    node.ok(&["cluster", "retention", "--time", "2h"]);
    Follower::start(&node, &backup, &[]).until(moment(&node).0);
    let _server = restored(&backup, &new, &["--to", &text(time)]);
    assert_eq!(settings(&new), before);
}

#[test]
fn process_restore_keeps_the_access_policy_and_reuses_no_revision_or_lease_id() {
    let (node, root) = (Node::start(2), tempfile::tempdir().unwrap());
    let backup = root.path().join("backup");
    node.ok(&["put", "k", "saved"]);
    node.ok(&["auth", "role", "publisher", "sign:bank"]);
    node.ok(&["auth", "scope", "bank", "account/*"]);
    node.ok(&["backup", path(&backup)]);
    let issued = |dir: &Path| {
        let written: serde_json::Value =
            serde_json::from_str(&ok(dir, &["put", "k", "later", "--json"])).unwrap();
        (written["revision"].as_u64().unwrap(), ok(dir, &["lease", "grant", "10m", "--key", "k"]))
    };
    let policy = |dir: &Path| {
        let list: serde_json::Value = serde_json::from_str(&ok(dir, &["auth", "--json"])).unwrap();
        assert!(list["roles"].to_string().contains("sign:bank"), "{list}");
        (list["roles"].clone(), list["key_scopes"].clone())
    };
    let mut earlier = vec![issued(&node.dir)];
    for (name, options) in [("first", &[][..]), ("second", &[]), ("third", &["--shards", "1"])] {
        let new = root.path().join(name);
        let _server = restored(&backup, &new, options);
        assert_eq!(policy(&new), policy(&node.dir));
        let (revision, lease) = issued(&new);
        assert!(earlier.iter().all(|it| it.0 < revision && it.1 != lease), "{earlier:?} {lease}");
        earlier.push((revision, lease));
    }
}

#[test]
fn process_historical_read_sees_a_deleted_prefix_of_large_values() {
    let node = Node::start(2);
    node.with_client(async |client| {
        let values = (0..200).map(|n| (format!("{{doc}}{n}"), vec![b'x'; 16 << 10]));
        values.fold(client.transaction(), |it, (k, v)| it.put(k, v)).commit().await.unwrap();
    });
    let (time, _) = moment(&node);
    let counted = node.ok(&["delete", "--prefix", "{doc}", "--dry-run"]);
    assert!(counted.starts_with("200 keys would be removed, 3.1 MiB"), "{counted}");
    assert_eq!(node.ok(&["delete", "--prefix", "{doc}"]), "200 keys removed");
    assert_eq!(node.ok(&["data", "export", "{doc}", "--at", &text(time)]).lines().count(), 200);
}

#[test]
fn process_cluster_without_a_change_log_is_backed_up() {
    let (node, root) = (Node::start(2), tempfile::tempdir().unwrap());
    let (backup, new) = (root.path().join("backup"), root.path().join("new"));
    (0..9).for_each(|n| drop(node.ok(&["put", &format!("k{n}"), "v"])));
    node.ok(&["cluster", "retention", "--time", "0"]);
    node.ok(&["backup", path(&backup)]);
    let _server = restored(&backup, &new, &[]);
    assert_eq!(records(&new), records(&node.dir));
}

#[test]
fn process_continuous_backup_stays_encrypted_without_the_option() {
    let (node, root) = (Node::start(2), tempfile::tempdir().unwrap());
    let (backup, secret) = (root.path().join("backup"), root.path().join("secret"));
    let key = node.ok(&["backup", "new-key", path(&secret)]);
    drop(followed(&node, &backup, &["--recipient", &key]));
    node.ok(&["put", "card", "private"]);
    Follower::start(&node, &backup, &[]).until(moment(&node).0);
    for file in backup.join("changes").read_dir().unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        assert!(!name.ends_with(".gz"), "{name} is not encrypted");
    }
    node.ok(&["backup", "check", path(&backup), "--key-file", path(&secret)]);
    let doctor = ["cluster", "doctor", "--backup", path(&backup), "--key-file", path(&secret)];
    assert!(node.ok(&doctor[..4]).contains("its contents were not checked"));
    assert!(!node.ok(&doctor).contains("its contents were not checked"));
    let other = node.ok(&["backup", "new-key", path(&root.path().join("other"))]);
    refused(&node, &["backup", "follow", path(&backup), "--recipient", &other], "is encrypted for");
}

#[test]
fn process_backup_that_does_not_restore_fails_its_checks() {
    let (node, other, root) = (Node::start(2), Node::start(2), tempfile::tempdir().unwrap());
    let backup = root.path().join("backup");
    let follower = followed(&node, &backup, &[]);
    let times = [(); 5].map(|()| {
        node.ok(&["put", "k", "v"]);
        let (time, _) = moment(&node);
        follower.until(time);
        text(time)
    });
    drop(follower);
    node.ok(&["cluster", "doctor", "--backup", path(&backup)]);
    refused(&other, &["cluster", "doctor", "--backup", path(&backup)], "of a different cluster");

    let last = (1..).find(|n| !backup.join(format!("changes/segment-{n}.json")).exists()).unwrap();
    let segment = format!("changes/segment-{}.json", last - 2);
    let changed = |file: &Path| {
        let text = std::fs::read_to_string(file).unwrap();
        std::fs::write(file, text.replace("\"is_first\": false", "\"is_first\": true")).unwrap();
    };
    let removed = |file: &Path| std::fs::remove_file(file).unwrap();
    let faults = [
        (segment.as_str(), removed as fn(&Path), "is missing"),
        (&segment, changed, "checksum mismatch"),
        ("base-1/shard-0.1.records.gz", removed, "shard-0.1.records.gz"),
    ];
    for (number, (file, fault, reason)) in faults.into_iter().enumerate() {
        let broken = root.path().join(number.to_string());
        copy(&backup, &broken);
        fault(&broken.join(file));
        refused(&node, &["backup", "check", path(&broken)], reason);
        refused(&node, &["cluster", "doctor", "--backup", path(&broken)], "cannot be restored");
        let earlier = node.run(&["backup", "check", path(&broken), "--at", &times[0]]);
        assert_eq!(earlier.0 == 0, file == segment, "{earlier:?}");
    }
}

#[test]
fn process_check_lists_the_times_that_do_not_need_a_corrupt_file() {
    let (node, root) = (Node::start(1), tempfile::tempdir().unwrap());
    let backup = root.path().join("backup");
    let follower = followed(&node, &backup, &[]);
    node.ok(&["put", "k", "v"]);
    follower.terminate();
    let lists_a_restorable_time = |file: &Path| {
        let bytes = std::fs::read(file).unwrap();
        std::fs::write(file, vec![0; bytes.len()]).unwrap();
        let (code, _, errors) = node.run(&["backup", "check", path(&backup)]);
        assert!(code == 1 && errors.contains("can still restore"), "{errors}");
        node.ok(&["backup", "check", path(&backup), "--at", errors.rsplit(' ').next().unwrap()]);
        std::fs::write(file, bytes).unwrap();
    };
    let mut files = backup.join("changes").read_dir().unwrap().map(|it| it.unwrap().path());
    lists_a_restorable_time(&files.find(|file| path(file).ends_with(".changes.gz")).unwrap());

    node.ok(&["backup", path(&backup.join("base-2"))]);
    Follower::start(&node, &backup, &[]).until(moment(&node).0);
    lists_a_restorable_time(&backup.join("base-2/shard-0.1.records.gz"));
}

#[test]
fn process_continuous_backup_prunes_corrupt_files_when_they_expire() {
    let (node, root) = (Node::start(1), tempfile::tempdir().unwrap());
    let backup = root.path().join("backup");
    drop(followed(&node, &backup, &[]));
    let (base, segment) = (backup.join("base-1"), backup.join("changes/segment-1.json"));
    std::fs::remove_file(base.join("shard-0.1.records.gz")).unwrap();
    std::fs::write(&segment, "corrupt").unwrap();
    let follower = Follower::start(&node, &backup, &["--keep", "1s", "--full-every", "1s"]);
    let is_pruned = (0..30).any(|_| {
        node.ok(&["put", "k", "v"]);
        follower.whole();
        !base.exists() && !segment.exists()
    });
    assert!(is_pruned);
    follower.terminate();
    node.ok(&["backup", "check", path(&backup)]);
}

#[test]
fn process_continuous_backup_replaces_a_lost_full_backup_and_flushes_on_a_signal() {
    let (node, root) = (Node::start(2), tempfile::tempdir().unwrap());
    let (backup, new) = (root.path().join("backup"), root.path().join("new"));
    let follower = Follower::start(&node, &backup, &[]);
    follower.whole();
    std::fs::remove_dir_all(backup.join("base-1")).unwrap();
    follower.whole();
    drop(follower);

    let follower = Follower::start(&node, &backup, &["--every", "1h"]);
    follower.until(Default::default());
    node.ok(&["put", "last", "words"]);
    follower.terminate();
    let _server = restored(&backup, &new, &[]);
    assert_eq!(ok(&new, &["get", "last"]), "words");
}

#[test]
fn process_status_reports_an_expired_consumer() {
    let node = Node::start(2);
    node.with_client(async |client| {
        let mut mail =
            client.consumer("mail", KeyRange::all(), ConsumerOptions::default()).unwrap();
        while client.admin().consumers().await.unwrap().is_empty() {
            let _ = tokio_real::time::timeout(Duration::from_secs(1), mail.recv()).await;
        }
        mail.close().await;
        assert_eq!(client.admin().consumers().await.unwrap()[0].1, ConsumerProgress::Current);
        client.put("k", "v").await.unwrap();
        assert!(matches!(
            client.admin().consumers().await.unwrap()[0].1,
            ConsumerProgress::Behind(_)
        ));
    });
    node.ok(&["status"]);
    node.ok(&["cluster", "retention", "--time", "0"]);
    node.ok(&["cluster", "retention", "--time", "1h"]);
    refused(&node, &["status"], "consumer mail has expired");
    node.ok(&["delete", "{consumer/mail}cursor"]);
    node.ok(&["status"]);
}

#[test]
fn process_import_reports_dropped_leases_and_refuses_an_export_that_failed() {
    let (node, root) = (Node::start(2), tempfile::tempdir().unwrap());
    let file = root.path().join("keys.json");
    node.ok(&["put", "kept", "v"]);
    node.ok(&["put", "brief", "v", "--ttl", "1h"]);
    std::fs::write(&file, node.ok(&["data", "export"])).unwrap();
    let (code, _, warning) = run(&node.dir, &["data", "import", path(&file)]);
    assert!(code == 0 && warning.contains("1 keys had a lease"), "{warning}");

    let (code, failed, _) = node.run(&["data", "export", "--at", "2099-01-01T00:00:00Z"]);
    std::fs::write(&file, &failed).unwrap();
    assert_ne!(code, 0);
    refused(&node, &["data", "import", path(&file)], "the export is incomplete");
}

#[test]
fn process_second_backup_into_one_directory_is_refused() {
    let (node, root) = (Node::start(1), tempfile::tempdir().unwrap());
    let first = std::fs::File::open(root.path()).unwrap();
    first.lock().unwrap();
    refused(&node, &["backup", path(root.path())], "another `aspen backup` process is writing");
}
