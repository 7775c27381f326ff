//! Tests for state files that are missing, corrupt, stale or owned by another replica.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use aspen_core::entry::Command;
use aspen_core::function::NoFunctions;
use aspen_core::ids::NodeId;
use aspen_core::key::{Key, Value};
use aspen_core::placement::ShardRouter;
use aspen_core::transaction::{Expiry, Transact, WriteOp};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine, StorageHelper};

use super::{
    ME, SHARD, append, apply, close_state, log_id, members, open_log, open_state, proposal, put,
    read, run, try_open_state, value, without_changes,
};
use crate::throttle::IoThrottle;
use crate::types::RaftEntry;
use crate::{Identity, StateConfig, StateMachine, StoreError};

/// Returns entries 1 to 5, which set up a session, the membership and some keys.
fn entries() -> Vec<RaftEntry> {
    vec![
        proposal(1, None, Command::OpenSession),
        members(2, &[1, 2, 3]),
        put(3, Some(1), "a", "1"),
        put(4, Some(2), "b", "2"),
        put(5, Some(3), "a", "3"),
    ]
}

fn state_files(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir.join("s0")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> =
        names.filter(|name| name.ends_with(".db") || name.contains("corrupt")).collect();
    names.sort();
    names
}

/// Applies `corruption` to the newest state file.
fn corruption(dir: &Path, corruption: impl FnOnce(&mut Vec<u8>)) {
    let name = state_files(dir).into_iter().rfind(|name| name.starts_with("state-")).unwrap();
    let path = dir.join("s0").join(name);
    let mut bytes = fs::read(&path).unwrap();
    corruption(&mut bytes);
    fs::write(path, bytes).unwrap();
}

type Corruption = fn(&mut Vec<u8>);
const CORRUPTIONS: [Corruption; 4] = [
    |bytes| bytes.clear(),
    |bytes| bytes.truncate(bytes.len() / 2),
    |bytes| bytes[..16].fill(7),
    |bytes| bytes[4096..].fill(0xee),
];

#[test]
fn storage_state_reopens_with_everything_it_applied() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, entries()).await.unwrap();
        let before = reader.status();
        assert_eq!(before.applied, Some(log_id(1, 5)));
        close_state(machine, reader).await;
        let (mut machine, reader) = open_state(dir.path());
        assert_eq!(reader.status(), before);
        let (applied, membership) = machine.applied_state().await.unwrap();
        assert_eq!(applied, Some(log_id(1, 5)));
        assert_eq!(*membership.log_id(), Some(log_id(1, 2)));
        assert_eq!(membership.voter_ids().collect::<Vec<_>>(), [1, 2, 3]);
        let record = read(&reader, "a").unwrap();
        assert_eq!((record.version.get(), record.mod_revision.get()), (2, 3));
        // Retrying request 3 returns the stored outcome and does not create a third version.
        apply(&mut machine, vec![put(6, Some(3), "a", "other")]).await.unwrap();
        assert_eq!(value(&reader, "a").as_deref(), Some("3"));
    });
}

#[test]
fn storage_state_that_is_older_than_its_snapshot_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, entries()).await.unwrap();
        close_state(machine, reader).await;
        let older = fs::read(dir.path().join("s0/state-1.db")).unwrap();
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, vec![put(6, Some(4), "a", "4")]).await.unwrap();
        machine.cover(Some(log_id(1, 6))).await.unwrap();
        close_state(machine, reader).await;
        corruption(dir.path(), |bytes| *bytes = older);
        let (_machine, reader) = open_state(dir.path());
        assert_eq!(reader.status().applied, Some(log_id(1, 6)));
        assert_eq!(value(&reader, "a").as_deref(), Some("4"));
    });
}

#[test]
fn storage_corrupt_state_is_set_aside_and_rebuilt_from_the_log() {
    for ruin in CORRUPTIONS {
        let dir = tempfile::tempdir().unwrap();
        run(async {
            let (mut machine, reader) = open_state(dir.path());
            apply(&mut machine, entries()).await.unwrap();
            close_state(machine, reader).await;
            corruption(dir.path(), ruin);
            let (mut machine, reader) = open_state(dir.path());
            assert_eq!(machine.applied_state().await.unwrap().0, None);
            assert_eq!(state_files(dir.path()), ["state-1.db.corrupt", "state-2.db"]);
            apply(&mut machine, entries()).await.unwrap();
            assert_eq!(value(&reader, "a").as_deref(), Some("3"));
        });
    }
}

#[test]
fn storage_corrupt_key_in_the_lease_index_is_detected() {
    let positions = |bytes: &[u8]| {
        let at = bytes.windows(6).enumerate();
        at.filter(|(_, found)| found == b"leased").map(|(at, _)| at).collect::<Vec<_>>()
    };
    let key = || Key::try_from("leased").unwrap();
    let expiry = Expiry::After(60_000);
    let set = WriteOp::Set { key: key(), value: Value::try_from("1").unwrap(), expiry };
    for place in 0..2 {
        let dir = tempfile::tempdir().unwrap();
        run(async {
            let (mut machine, reader) = open_state(dir.path());
            let command = Command::Transact(Transact::writes([set.clone()]));
            apply(&mut machine, vec![without_changes(), proposal(1, None, command)]).await.unwrap();
            close_state(machine, reader).await;
            corruption(dir.path(), |bytes| {
                let positions = positions(bytes);
                assert_eq!(positions.len(), 2, "in the table and in the index");
                bytes[positions[place]] ^= 0x55;
            });
            // The table is verified on read, but the index is loaded on open.
            if place == 0 {
                let (machine, reader) = open_state(dir.path());
                assert!(reader.read(|view, _| view.get(&key())).is_err() && reader.is_corrupt());
                close_state(machine, reader).await;
            }
            let (mut machine, _reader) = open_state(dir.path());
            assert_eq!(machine.applied_state().await.unwrap().0, None, "place {place}");
        });
    }
}

#[test]
fn storage_corrupt_state_is_restored_from_its_snapshot() {
    for ruin in CORRUPTIONS {
        let dir = tempfile::tempdir().unwrap();
        run(async {
            let (mut machine, reader) = open_state(dir.path());
            apply(&mut machine, entries()).await.unwrap();
            machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
            apply(&mut machine, vec![put(6, None, "late", "x")]).await.unwrap();
            close_state(machine, reader).await;
            corruption(dir.path(), ruin);
            let opened = try_open_state(dir.path(), Some(log_id(1, 4)));
            let (mut machine, reader) = opened.unwrap();
            assert_eq!(machine.applied_state().await.unwrap().0, Some(log_id(1, 5)));
            assert_eq!(value(&reader, "late"), None);
            apply(&mut machine, vec![put(6, None, "late", "x")]).await.unwrap();
            assert_eq!(value(&reader, "late").as_deref(), Some("x"));
        });
    }
}

#[test]
fn storage_snapshot_survives_an_error_that_is_not_corruption() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, entries()).await.unwrap();
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        close_state(machine, reader).await;
        corruption(dir.path(), |bytes| bytes.clear());

        // A link to itself cannot be opened, as if the process had no free file descriptor.
        let manifest = dir.path().join("s0/snapshot.meta");
        let content = fs::read(&manifest).unwrap();
        fs::remove_file(&manifest).unwrap();
        std::os::unix::fs::symlink(&manifest, &manifest).unwrap();
        let error = try_open_state(dir.path(), Some(log_id(1, 4))).err().unwrap();
        assert!(matches!(error, StoreError::File { .. }), "{error}");

        fs::remove_file(&manifest).unwrap();
        fs::write(&manifest, content).unwrap();
        let (_machine, reader) = try_open_state(dir.path(), Some(log_id(1, 4))).unwrap();
        assert_eq!(value(&reader, "a").as_deref(), Some("3"));
    });
}

#[test]
fn storage_lost_state_is_refused_when_nothing_can_rebuild_it() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, entries()).await.unwrap();
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        close_state(machine, reader).await;
        corruption(dir.path(), |bytes| bytes.clear());
        let files = state_files(dir.path());
        let snapshot = files.iter().find(|name| name.starts_with("snapshot-")).unwrap();
        let snapshot = dir.path().join("s0").join(snapshot);
        let mut bytes = fs::read(&snapshot).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&snapshot, bytes).unwrap();
        let error = try_open_state(dir.path(), Some(log_id(1, 4))).err().unwrap();
        assert!(matches!(error, StoreError::StateLost { purged, .. } if purged.index == 4));
        assert!(error.to_string().contains("and rejoin"), "{error}");
    });
}

/// The corruption stands for a disk whose reads fail for a while.
#[test]
fn storage_only_copy_of_a_state_is_used_once_it_is_readable_again() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, entries()).await.unwrap();
        close_state(machine, reader).await;
        let path = dir.path().join("s0/state-1.db");
        let intact = fs::read(&path).unwrap();
        corruption(dir.path(), |bytes| bytes[..16].fill(7));
        for _ in 0..2 {
            let error = try_open_state(dir.path(), Some(log_id(1, 4))).err().unwrap();
            assert!(matches!(error, StoreError::StateLost { .. }), "{error}");
            assert_eq!(state_files(dir.path()), ["state-1.db"]);
        }

        fs::write(&path, intact).unwrap();
        let (_machine, reader) = try_open_state(dir.path(), Some(log_id(1, 4))).unwrap();
        assert_eq!(value(&reader, "a").as_deref(), Some("3"));
    });
}

#[test]
fn storage_state_behind_the_purged_log_is_restored_from_its_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let old = tempfile::tempdir().unwrap();
    run(async {
        // A power failure may roll the state back to any earlier batch, in this case to empty.
        let (machine, reader) = open_state(old.path());
        close_state(machine, reader).await;
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, entries()).await.unwrap();
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        close_state(machine, reader).await;
        fs::copy(old.path().join("s0/state-1.db"), dir.path().join("s0/state-1.db")).unwrap();
        let (_machine, reader) = try_open_state(dir.path(), Some(log_id(1, 5))).unwrap();
        assert_eq!(reader.status().applied, Some(log_id(1, 5)));
        assert_eq!(value(&reader, "b").as_deref(), Some("2"));
    });
}

#[test]
fn storage_state_behind_the_log_is_replayed_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let mut log = open_log(dir.path()).unwrap().shard(SHARD);
        append(&mut log, entries()).await.await.unwrap().unwrap();
        openraft::storage::RaftLogStorage::save_committed(&mut log, Some(log_id(1, 4)))
            .await
            .unwrap();
        // The test suite's logs start at index 0. Ours starts at 1, as if entry 0 had been purged.
        openraft::storage::RaftLogStorage::purge(&mut log, log_id(0, 0)).await.unwrap();
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, vec![proposal(1, None, Command::OpenSession)]).await.unwrap();
        let mut helper = StorageHelper::new(&mut log, &mut machine).with_id(1);
        helper.get_initial_state().await.unwrap();
        assert_eq!(reader.status().applied, Some(log_id(1, 4)));
        assert_eq!(value(&reader, "a").as_deref(), Some("1"));
    });
}

#[test]
fn storage_foreign_state_is_rejected_unmodified() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, entries()).await.unwrap();
        close_state(machine, reader).await;
        let before = state_files(dir.path());
        for (cluster, node) in [(8, 1), (7, 2)] {
            let identity = Identity { cluster, node: NodeId::new(node) };
            let router = ShardRouter::new(1).unwrap();
            let config = StateConfig {
                memory: Default::default(),
                threads: Default::default(),
                dir: dir.path().join("s0"),
                shard: SHARD,
                router,
                generation: Default::default(),
                identity,
                purged: None,
            };
            let error =
                StateMachine::open(config, Arc::new(NoFunctions), IoThrottle::new()).err().unwrap();
            assert!(matches!(error, StoreError::ForeignState { found, .. } if found == ME));
            assert_eq!(state_files(dir.path()), before);
        }
        let (_machine, reader) = open_state(dir.path());
        assert_eq!(value(&reader, "a").as_deref(), Some("3"));
    });
}

#[test]
fn storage_entry_that_cannot_be_decoded_stops_the_replica() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, entries()).await.unwrap();
        let bad = super::normal(1, 7, bytes::Bytes::from_static(b"\x09junk"));
        let batch = vec![put(6, None, "a", "half"), bad];
        let error = apply(&mut machine, batch).await.unwrap_err().to_string();
        assert!(error.contains("entry 7") && error.contains("format 9"), "{error}");
        assert_eq!(reader.status().failed, Some(error.clone()));
        assert_eq!(value(&reader, "a").as_deref(), Some("3"), "the batch is rolled back");
        let again = apply(&mut machine, vec![put(6, None, "a", "x")]).await.unwrap_err();
        assert_eq!(again.to_string(), error, "nothing is applied after a fault");
        close_state(machine, reader).await;
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, vec![put(6, None, "a", "x")]).await.unwrap();
        assert_eq!(value(&reader, "a").as_deref(), Some("x"));
    });
}
