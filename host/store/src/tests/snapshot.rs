//! Tests that snapshots are built concurrently with apply, sent in chunks and installed atomically.

use std::fs;
use std::sync::Arc;

use aspen_core::placement::ShardRouter;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};

use super::{
    NoFunctions, apply, close_state, config, log_id, open_state, put, run, value, without_changes,
};
use crate::{
    IoThrottle, SnapshotFile, SnapshotReceiver, StateConfig, StateMachine, StateReader, StoreError,
};

fn puts(range: std::ops::RangeInclusive<u64>) -> Vec<crate::types::RaftEntry> {
    range.map(|index| put(index, None, &format!("k{index:04}"), &index.to_string())).collect()
}

/// Sends `file` in chunks, applying `spoil` to each, and stops if the receiver rejects one.
pub fn send(
    file: &SnapshotFile,
    reader: &StateReader,
    mut spoil: impl FnMut(u64, &mut Vec<u8>),
) -> Result<SnapshotReceiver, StoreError> {
    let mut receiver = reader.receive_snapshot(file.bytes, file.checksum).unwrap();
    while receiver.received() < file.bytes {
        let offset = receiver.received();
        let mut chunk = file.read_chunk(offset, 1000).unwrap().to_vec();
        spoil(offset, &mut chunk);
        if chunk.is_empty() {
            break;
        }
        receiver.write(offset, &chunk)?;
    }
    Ok(receiver)
}

#[test]
fn storage_snapshot_transfers_state_to_another_replica() {
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    run(async {
        let (mut leader, leader_reader) = open_state(from.path());
        apply(&mut leader, puts(1..=500)).await.unwrap();
        let built = leader.get_snapshot_builder().await.build_snapshot().await.unwrap();
        apply(&mut leader, puts(501..=600)).await.unwrap();
        assert_eq!(leader_reader.status().snapshot, Some(log_id(1, 500)));
        let (mut follower, reader) = open_state(to.path());
        apply(&mut follower, vec![put(1, None, "stale", "x")]).await.unwrap();
        assert_eq!(value(&reader, "stale").as_deref(), Some("x"));
        let file = send(&built.snapshot, &reader, |_, _| {}).unwrap().finish().await.unwrap();
        follower.install_snapshot(&built.meta, file).await.unwrap();
        // The existing reader sees the new content.
        assert_eq!(value(&reader, "k0500").as_deref(), Some("500"));
        assert_eq!((value(&reader, "stale"), value(&reader, "k0501")), (None, None));
        apply(&mut follower, puts(501..=600)).await.unwrap();
        assert_eq!(reader.status().header, leader_reader.status().header);
        close_state(follower, reader).await;
        let (mut follower, reader) = open_state(to.path());
        assert_eq!(value(&reader, "k0600").as_deref(), Some("600"));
        let current = follower.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta, built.meta);
        assert_eq!(current.snapshot.checksum, built.snapshot.checksum);
    });
}

#[test]
fn storage_snapshot_of_a_large_state_waits_until_the_log_has_grown() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        let large = "v".repeat(1 << 20);
        let puts = |range: std::ops::RangeInclusive<u64>| -> Vec<crate::types::RaftEntry> {
            range.map(|index| put(index, None, &format!("k{index:04}"), &large)).collect()
        };
        apply(&mut machine, vec![without_changes()]).await.unwrap();
        apply(&mut machine, puts(1..=40)).await.unwrap();
        let mut builder = machine.try_create_snapshot_builder(false).await.expect("40 of 40 MiB");
        builder.build_snapshot().await.unwrap();
        apply(&mut machine, puts(41..=45)).await.unwrap();
        assert!(machine.try_create_snapshot_builder(false).await.is_none(), "5 of 45 MiB are new");
        assert!(machine.try_create_snapshot_builder(true).await.is_some(), "Raft needs one");
        reader.want_snapshot();
        assert!(machine.try_create_snapshot_builder(false).await.is_some(), "a replica needs one");
        apply(&mut machine, puts(46..=52)).await.unwrap();
        assert!(machine.try_create_snapshot_builder(false).await.is_none(), "12 of 52 MiB are new");
        let again = (53..=98).map(|index| put(index, None, "k0001", &large));
        apply(&mut machine, again.collect()).await.unwrap();
        assert!(
            machine.try_create_snapshot_builder(false).await.is_some(),
            "58 MiB of log for 52 MiB"
        );
    });
}

#[test]
fn storage_snapshot_corrupted_in_transit_is_rejected() {
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    run(async {
        let (mut leader, _) = open_state(from.path());
        apply(&mut leader, puts(1..=100)).await.unwrap();
        let file = leader.get_snapshot_builder().await.build_snapshot().await.unwrap().snapshot;
        let (_follower, reader) = open_state(to.path());
        let flipped = send(&file, &reader, |offset, chunk| chunk[7] ^= u8::from(offset == 2000));
        let cut = send(&file, &reader, |offset, chunk| {
            if offset > 3000 {
                chunk.clear();
            }
        });
        for receiver in [flipped, cut] {
            let error = receiver.unwrap().finish().await.unwrap_err();
            assert!(matches!(error, StoreError::SnapshotCorrupt { .. }), "{error}");
        }
        let longer = send(&file, &reader, |_, chunk| chunk.resize(1001, 0));
        let mut gap = reader.receive_snapshot(file.bytes, file.checksum).unwrap();
        gap.write(0, &file.read_chunk(0, 10).unwrap()).unwrap();
        gap.write(0, &file.read_chunk(0, 10).unwrap()).expect("a chunk may come twice");
        assert_eq!(gap.received(), 10);
        let gap_error = gap.write(11, &file.read_chunk(11, 10).unwrap()).unwrap_err();
        drop(gap);
        for error in [longer.map(|_| ()).unwrap_err(), gap_error] {
            assert!(matches!(error, StoreError::SnapshotCorrupt { .. }), "{error}");
        }
        let left = fs::read_dir(to.path().join("s0")).unwrap();
        let left = left.filter(|file| {
            file.as_ref().unwrap().file_name().to_string_lossy().starts_with("incoming-")
        });
        assert_eq!(left.count(), 0, "refused transfers leave nothing behind");
    });
}

#[test]
fn storage_snapshot_leftovers_are_deleted_at_start() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, puts(1..=10)).await.unwrap();
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        close_state(machine, reader).await;
        let directory = dir.path().join("s0");
        let leftovers =
            ["incoming-9.db", "snapshot-8.db", "snapshot.meta.new", "state-9.db.new", "state-0.db"];
        for name in leftovers {
            fs::write(directory.join(name), b"half").unwrap();
        }
        let (mut machine, reader) = open_state(dir.path());
        for name in leftovers {
            assert!(!directory.join(name).exists(), "{name}");
        }
        assert_eq!(value(&reader, "k0010").as_deref(), Some("10"));
        let current = machine.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta.last_log_id, Some(log_id(1, 10)));
    });
}

#[test]
fn storage_snapshot_stays_readable_when_a_newer_one_replaces_it() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, _) = open_state(dir.path());
        apply(&mut machine, puts(1..=10)).await.unwrap();
        let old = machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        apply(&mut machine, puts(11..=20)).await.unwrap();
        let new = machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        assert!(!old.snapshot.path.exists() && new.snapshot.path.exists());
        old.snapshot.verify().unwrap();
        let current = machine.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta.last_log_id, Some(log_id(1, 20)));
    });
}

#[test]
fn storage_receiver_identifies_a_snapshot_by_length_and_checksum() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (_machine, reader) = open_state(dir.path());
        let receiver = reader.receive_snapshot(10, [1; 32]).unwrap();
        assert!(receiver.is_of(10, [1; 32]));
        assert!(!receiver.is_of(11, [1; 32]) && !receiver.is_of(10, [2; 32]));
    });
}

#[test]
fn storage_snapshot_is_oversized_only_if_the_state_is_much_smaller() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        let fill = |after: u64, value: &str| {
            (1..=20).map(|key| put(after + key, None, &format!("k{key}"), value)).collect()
        };
        apply(&mut machine, vec![without_changes()]).await.unwrap();
        apply(&mut machine, fill(0, &"v".repeat(1 << 20))).await.unwrap();
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        assert!(!reader.has_outgrown_snapshot());
        apply(&mut machine, fill(20, "v")).await.unwrap();
        reader.vacuum().await;
        assert!(reader.has_outgrown_snapshot());
    });
}

#[test]
fn storage_layout_comes_from_the_snapshot_and_not_from_the_configuration() {
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    run(async {
        let router = ShardRouter::new(4).unwrap();
        let config = StateConfig { router, ..config(from.path(), None) };
        let (mut leader, leader_reader) =
            StateMachine::open(config, Arc::new(NoFunctions), IoThrottle::new()).unwrap();
        apply(&mut leader, puts(1..=20)).await.unwrap();
        let built = leader.get_snapshot_builder().await.build_snapshot().await.unwrap();
        let (mut follower, reader) = open_state(to.path());
        assert_eq!(reader.router().shards(), 1);
        let file = send(&built.snapshot, &reader, |_, _| {}).unwrap().finish().await.unwrap();
        follower.install_snapshot(&built.meta, file).await.unwrap();
        assert_eq!(reader.router(), router);
        close_state(follower, reader).await;
        let (mut follower, reader) = open_state(to.path());
        apply(&mut leader, puts(21..=40)).await.unwrap();
        apply(&mut follower, puts(21..=40)).await.unwrap();
        assert_eq!(reader.status().header, leader_reader.status().header);
        assert!(reader.status().header.keys < 20, "most keys belong to other shards");
    });
}
