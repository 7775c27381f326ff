//! Tests for the change log's segment files: crashes, corruption, retention and snapshots.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use aspen_core::entry::Command;
use aspen_core::ids::{Revision, Timestamp};
use aspen_core::state::{Retention, Verification};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};

use super::snapshot::send;
use super::{
    ME, SHARD, apply, close_state, config, crashed_copy, install_retention, log_id, open_state,
    proposal, put, run, scrub, try_open_state, verified,
};
use crate::error::chain;
use crate::limits::CHANGE_SPILL_BYTES;
use crate::replica::ApplyRequest;
use crate::state::segments;
use crate::{Replay, Snapshot, Snapshots, StateMachine, StateReader, StoreError, examine};

/// Applies and flushes one put per index. The entry time is ten times the index.
async fn write(machine: &mut StateMachine, indexes: RangeInclusive<u64>) {
    apply(machine, indexes.map(|index| put(index, None, "k", "value")).collect()).await.unwrap();
    machine.flush().await.unwrap();
}

async fn retain(machine: &mut StateMachine, index: u64, ms: u64) {
    let command = install_retention(index, Retention { ms, bytes: u64::MAX });
    apply(machine, vec![proposal(index, None, command)]).await.unwrap();
    machine.flush().await.unwrap();
}

async fn retain_bytes(machine: &mut StateMachine, index: u64, bytes: u64) {
    let command = install_retention(index, Retention { bytes, ..Retention::default() });
    apply(machine, vec![proposal(index, None, command)]).await.unwrap();
}

async fn snapshot(machine: &mut StateMachine) -> Snapshot {
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap()
}

#[track_caller]
fn assert_retains(reader: &StateReader, revisions: RangeInclusive<u64>) {
    let mut found = vec![];
    let read = reader.changes(reader.status().change_log.horizon, &mut |set| {
        found.push(set.revision.get());
        true
    });
    read.unwrap().unwrap();
    assert_eq!(found, revisions.collect::<Vec<_>>());
}

fn list(dir: &Path) -> Vec<u64> {
    segments::list(&dir.join("s0")).unwrap()
}

fn segment(dir: &Path, number: u64) -> PathBuf {
    segments::path(&dir.join("s0"), number)
}

/// Opens a state in which revisions 1 to 10 are in segment 1 and are covered by a snapshot, and
/// revisions 11 to 20 are in segment 2.
async fn two_segments(dir: &Path) -> (StateMachine, StateReader) {
    let (mut machine, reader) = open_state(dir);
    write(&mut machine, 1..=10).await;
    snapshot(&mut machine).await;
    close_state(machine, reader).await;
    let (mut machine, reader) = open_state(dir);
    write(&mut machine, 11..=20).await;
    assert_eq!(list(dir), [1, 2]);
    (machine, reader)
}

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    bytes[40] ^= 1;
    fs::write(path, bytes).unwrap();
}

const CORRUPTIONS: [fn(&Path); 3] = [
    |path| fs::remove_file(path).unwrap(),
    |path| fs::write(path, &fs::read(path).unwrap()[..40]).unwrap(),
    flip,
];

#[test]
fn storage_changes_written_before_an_uncommitted_flush_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, _reader) = open_state(dir.path());
        write(&mut machine, 1..=10).await;
        let before = crashed_copy(dir.path());
        let committed = fs::read(segment(dir.path(), 1)).unwrap().len();
        write(&mut machine, 11..=20).await;
        let all = fs::read(segment(dir.path(), 1)).unwrap();
        for end in [committed, committed + 1, all.len() - 1, all.len()] {
            let crashed = crashed_copy(before.path());
            fs::write(segment(crashed.path(), 1), &all[..end]).unwrap();
            // Simulate a segment created by a flush or snapshot install just before the crash.
            fs::write(segment(crashed.path(), 2), &all[committed..end]).unwrap();
            let (mut machine, reader) = open_state(crashed.path());
            assert_eq!(list(crashed.path()), [1]);
            assert_retains(&reader, 1..=10);
            write(&mut machine, 11..=25).await;
            assert_retains(&reader, 1..=25);
            snapshot(&mut machine).await.snapshot.verify().unwrap();
        }
        let crashed = crashed_copy(dir.path());
        assert_retains(&open_state(crashed.path()).1, 1..=20);
    });
}

/// Applies enough puts to cause a spill. Then runs a vacuum without a flush, which waits for the
/// spill and deletes unused segments.
async fn spill(machine: &mut StateMachine, reader: &StateReader, indexes: RangeInclusive<u64>) {
    let value = "v".repeat(CHANGE_SPILL_BYTES / indexes.clone().count());
    apply(machine, indexes.map(|index| put(index, None, "k", &value)).collect()).await.unwrap();
    let (done, response) = tokio::sync::oneshot::channel();
    reader.requests.upgrade().unwrap().send(ApplyRequest::Vacuum { done }).await.ok().unwrap();
    response.await.unwrap().unwrap();
    assert!(!reader.shared.live.lock().spilled.is_empty());
}

#[test]
fn storage_spilled_changes_are_readable_and_are_indexed_by_the_next_flush() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        write(&mut machine, 1..=10).await;
        for first in [11, 21, 31, 41] {
            spill(&mut machine, &reader, first..=first + 9).await;
        }
        apply(&mut machine, vec![put(51, None, "k", "value")]).await.unwrap();
        assert_eq!(list(dir.path())[..2], [1, 2], "a segment with only spilled blocks is in use");
        let crashed = crashed_copy(dir.path());
        for _ in 0..2 {
            assert_retains(&reader, 1..=51);
            for revision in 1..=51 {
                let found = reader.revision_at(Timestamp::new(10 * revision)).unwrap();
                assert_eq!(found, Ok(Revision::new(revision)));
            }
            snapshot(&mut machine).await.snapshot.verify().unwrap();
        }
        let (mut machine, reader) = open_state(crashed.path());
        assert_retains(&reader, 1..=10);
        assert_eq!(list(crashed.path()), [1]);
        write(&mut machine, 11..=20).await;
        assert_retains(&reader, 1..=20);
    });
}

#[test]
fn storage_read_of_spilled_changes_overtaken_by_retention_reports_the_horizon() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        spill(&mut machine, &reader, 1..=10).await;
        let read = reader.changes(Revision::new(0), &mut |set| {
            if set.revision.get() == 1 {
                futures::executor::block_on(retain(&mut machine, 11, 1));
                assert!(list(dir.path()).is_empty());
            }
            true
        });
        assert_eq!(read.unwrap().unwrap_err().horizon.get(), 10);
        assert_eq!(reader.failed(), None);
    });
}

#[test]
fn storage_failure_to_write_a_segment_keeps_the_last_complete_flush() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (machine, reader) = two_segments(dir.path()).await;
        close_state(machine, reader).await;
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, vec![put(21, None, "k", "value")]).await.unwrap();
        // SQLite can still use its open files, but no segment can be created.
        fs::rename(dir.path().join("s0"), dir.path().join("away")).unwrap();
        let error = machine.flush().await.unwrap_err().to_string();
        assert!(error.contains("flush failed") && error.contains("os error 2"), "{error}");
        fs::rename(dir.path().join("away"), dir.path().join("s0")).unwrap();
        close_state(machine, reader).await;
        assert_retains(&open_state(dir.path()).1, 1..=20);
    });
}

#[test]
fn storage_retention_deletes_segments_even_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        retain(&mut machine, 0, 150).await;
        for first in [1, 11, 21] {
            write(&mut machine, first..=first + 9).await;
        }
        assert_eq!(list(dir.path()), [1, 2], "a segment is closed when it begins to expire");
        let expired = fs::read(segment(dir.path(), 1)).unwrap();
        write(&mut machine, 31..=40).await;
        assert_eq!(list(dir.path()), [2]);
        let crashed = crashed_copy(dir.path());
        fs::write(segment(crashed.path(), 1), expired).unwrap();
        assert_retains(&open_state(crashed.path()).1, 25..=40);
        assert_eq!(list(crashed.path()), [2]);
        retain(&mut machine, 41, 0).await;
        assert!(list(dir.path()).is_empty());
        retain(&mut machine, 42, 150).await;
        write(&mut machine, 43..=45).await;
        assert_retains(&reader, 41..=43);
    });
}

#[test]
fn storage_read_overtaken_by_retention_reports_the_horizon() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = two_segments(dir.path()).await;
        let read = reader.changes(Revision::new(0), &mut |set| {
            if set.revision.get() == 1 {
                futures::executor::block_on(retain(&mut machine, 21, 1));
                assert_eq!(list(dir.path()), [1]);
            }
            true
        });
        assert_eq!(read.unwrap().unwrap_err().horizon.get(), 20);
        assert_eq!(reader.failed(), None);
    });
}

#[test]
fn storage_large_change_log_stays_out_of_the_database_and_the_snapshot_file() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        let value = "v".repeat(100_000);
        let puts = (1..=100).map(|index| put(index, None, "k", &value));
        apply(&mut machine, puts.collect()).await.unwrap();
        let built = snapshot(&mut machine).await.snapshot;
        built.verify().unwrap();
        assert!((8..16).contains(&list(dir.path()).len()), "segments grow with their number");
        assert_retains(&reader, 1..=100);
        assert!(reader.shared.file_bytes() + reader.snapshot_bytes() < 1 << 20);
        assert!(built.bytes.min(reader.bytes()).min(reader.used_bytes()) > 16 << 20);
        retain(&mut machine, 101, 0).await;
        assert!(reader.has_outgrown_snapshot() && reader.bytes() > 16 << 20);
    });
}

#[test]
fn storage_reduced_retention_reclaims_most_of_a_small_change_log() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        let value = "v".repeat(100_000);
        let puts = (1..=30).map(|index| put(index, None, "k", &value));
        apply(&mut machine, puts.collect()).await.unwrap();
        machine.flush().await.unwrap();
        assert!(reader.bytes() > 5 << 20);
        retain_bytes(&mut machine, 31, 1 << 20).await;
        reader.vacuum().await;
        assert!(reader.bytes() < 3 << 20, "{}", reader.bytes());
    });
}

#[test]
fn storage_write_ahead_log_stays_small_under_the_space_alarm() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        reader.shared.throttle.space().set_alarm(true);
        for index in 1..=30 {
            let value = (index % 10).to_string().repeat(100_000);
            apply(&mut machine, vec![put(index, None, "k", &value)]).await.unwrap();
            machine.flush().await.unwrap();
        }
        assert!(reader.wal_bytes() < 1 << 20, "{}", reader.wal_bytes());
    });
}

#[test]
fn storage_snapshot_that_keeps_a_mostly_expired_segment_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        reader.shared.throttle.space().set_alarm(true);
        let value = "v".repeat(100_000);
        let puts = (1..=4).map(|index| put(index, None, "k", &value));
        apply(&mut machine, puts.collect()).await.unwrap();
        machine.flush().await.unwrap();
        retain_bytes(&mut machine, 5, 1).await;
        snapshot(&mut machine).await;
        assert!(!reader.has_outgrown_snapshot());
        retain(&mut machine, 6, 0).await;
        reader.vacuum().await;
        assert!(reader.has_outgrown_snapshot() && list(dir.path()) == [1]);
        snapshot(&mut machine).await;
        reader.vacuum().await;
        assert!(!reader.has_outgrown_snapshot() && list(dir.path()).is_empty());
    });
}

#[test]
fn storage_snapshot_keeps_expired_segments_until_it_has_been_sent() {
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    run(async {
        let (mut leader, leader_reader) = two_segments(from.path()).await;
        let sent = snapshot(&mut leader).await;
        write(&mut leader, 21..=30).await;
        retain(&mut leader, 31, 0).await;
        snapshot(&mut leader).await;
        leader_reader.vacuum().await;
        let (mut follower, reader) = open_state(to.path());
        write(&mut follower, 1..=3).await;
        let mut receiver =
            reader.receive_snapshot(sent.snapshot.bytes, sent.snapshot.checksum).unwrap();
        // Use chunks small enough that every header is split across chunks.
        for chunk in sent.snapshot.read_chunk(0, usize::MAX).unwrap().chunks(3) {
            receiver.write(receiver.received(), chunk).unwrap();
        }
        follower.install_snapshot(&sent.meta, receiver.finish().await.unwrap()).await.unwrap();
        write(&mut follower, 21..=25).await;
        assert_retains(&reader, 1..=25);
        assert_eq!(list(to.path()), [2, 3], "the segment of the replaced state is deleted");
        drop(sent);
        leader_reader.vacuum().await;
        assert!(list(from.path()).is_empty());
    });
}

#[test]
fn storage_lost_state_is_rebuilt_with_changes_that_it_had_expired() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = two_segments(dir.path()).await;
        retain(&mut machine, 21, 0).await;
        close_state(machine, reader).await;
        fs::remove_file(dir.path().join("s0/state-1.db")).unwrap();
        assert_retains(&open_state(dir.path()).1, 1..=10);
    });
}

#[test]
fn storage_corrupt_segment_is_neither_served_nor_accepted_by_a_replica() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = two_segments(dir.path()).await;
        flip(&segment(dir.path(), 2));
        let file = snapshot(&mut machine).await.snapshot;
        let error = chain(&reader.changes(Revision::new(0), &mut |_| true).unwrap_err());
        assert!(error.contains("checksum mismatch") && error.contains("changes-2.log"), "{error}");
        let error = send(&file, &reader, |_, _| {}).unwrap().finish().await.unwrap_err();
        assert!(matches!(error, StoreError::SnapshotCorrupt { .. }), "{error}");
    });
}

#[test]
fn storage_corrupt_segment_is_rebuilt_from_the_snapshot_or_the_log() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let _open = two_segments(dir.path()).await;
        for corrupt in CORRUPTIONS {
            for (number, purged) in [(1, None), (2, Some(log_id(1, 10)))] {
                let crashed = crashed_copy(dir.path());
                corrupt(&segment(crashed.path(), number));
                let files = examine(&crashed.path().join("s0"), ME, SHARD).unwrap();
                assert!(files.corruption[0].contains("changes-"), "{files:?}");
                assert_eq!((files.state, files.snapshot), (None, purged.map(|it| it.index)));
                let (mut machine, reader) = try_open_state(crashed.path(), purged).unwrap();
                assert_eq!(reader.status().applied, purged);
                write(&mut machine, reader.applied() + 1..=20).await;
                assert_retains(&reader, 1..=20);
            }
        }
    });
}

#[test]
fn storage_corrupt_segment_is_detected_by_the_scrub() {
    for corrupt in CORRUPTIONS {
        let dir = tempfile::tempdir().unwrap();
        run(async {
            let (machine, reader) = two_segments(dir.path()).await;
            close_state(machine, reader).await;
            corrupt(&segment(dir.path(), 2));
            let (machine, reader) = open_state(dir.path());
            assert!(scrub(&reader).is_err() && reader.is_corrupt());
            close_state(machine, reader).await;
            assert_retains(&open_state(dir.path()).1, 1..=10);
        });
    }
}

#[test]
fn storage_corrupt_shared_segment_loses_no_records_and_is_repaired_by_a_peer() {
    let dir = tempfile::tempdir().unwrap();
    let purged = Some(log_id(1, 10));
    run(async {
        let (mut peer, _reader) = two_segments(dir.path()).await;
        let Snapshot { meta, snapshot: file } = snapshot(&mut peer).await;
        for corrupt in CORRUPTIONS {
            let crashed = crashed_copy(dir.path());
            corrupt(&segment(crashed.path(), 1));
            let (machine, reader) = try_open_state(crashed.path(), purged).unwrap();
            scrub(&reader).unwrap_err();
            close_state(machine, reader).await;
            for _ in 0..2 {
                let error = try_open_state(crashed.path(), purged).err().unwrap();
                assert!(matches!(error, StoreError::ChangeLogLost { .. }), "{error}");
            }
            let copy = crashed_copy(crashed.path());
            let mut rescued = Replay::resume(config(copy.path(), purged)).unwrap();
            rescued.flush().unwrap();
            assert_eq!(rescued.applied(), Some(log_id(1, 20)));
            let inbox = Snapshots::open(&crashed.path().join("s0")).unwrap();
            inbox.adopt(Snapshot { meta: meta.clone(), snapshot: file.clone() }).unwrap();
            assert_retains(&try_open_state(crashed.path(), purged).unwrap().1, 1..=20);
        }
    });
}

#[test]
fn storage_only_replica_discards_the_changes_that_it_cannot_rebuild() {
    let purged = Some(log_id(1, 10));
    for corrupt in CORRUPTIONS {
        let dir = tempfile::tempdir().unwrap();
        run(async {
            let (machine, reader) = two_segments(dir.path()).await;
            corrupt(&segment(dir.path(), 1));
            reader.changes(Revision::new(0), &mut |_| true).unwrap_err();
            close_state(machine, reader).await;
            assert!(try_open_state(dir.path(), purged).is_err());
            crate::discard_corrupt_changes(&dir.path().join("s0")).unwrap();
            let (mut machine, reader) = try_open_state(dir.path(), purged).unwrap();
            machine.cover(purged).await.unwrap();
            write(&mut machine, 21..=22).await;
            let log = reader.changes(Revision::new(9), &mut |_| true).unwrap().unwrap_err();
            assert_eq!(log.horizon, Revision::new(10));
            assert!(reader.revision_at(Timestamp::new(99)).unwrap().is_err());
            assert_retains(&reader, 11..=22);
            scrub(&reader).unwrap();
            assert!(can_send(&reader));
        });
    }
}

/// Reads the current snapshot as two concurrent transfers would.
fn can_send(reader: &StateReader) -> bool {
    let file = reader.shared.snapshots.current().unwrap().snapshot;
    let mut offsets = (0..file.bytes).step_by(1000).flat_map(|offset| [offset; 2]);
    offsets.all(|offset| reader.snapshot_chunk(&file, offset, 1000).is_ok())
}

#[test]
fn storage_corrupt_segment_stops_the_replica_until_it_is_rebuilt() {
    for corrupt in CORRUPTIONS {
        for action in ["read", "send", "verify"] {
            let dir = tempfile::tempdir().unwrap();
            run(async {
                let (mut machine, reader) = two_segments(dir.path()).await;
                assert!(can_send(&reader));
                corrupt(&segment(dir.path(), 1));
                match action {
                    "read" => assert!(reader.changes(Revision::new(0), &mut |_| true).is_err()),
                    "send" => assert!(!can_send(&reader)),
                    _ => {
                        let verify = proposal(21, None, Command::Verify);
                        apply(&mut machine, vec![verify]).await.unwrap();
                        assert!(matches!(verified(&reader, 21).await, Verification::Failed { .. }));
                    }
                }
                assert!(reader.status().failed.is_some(), "{action}");
                close_state(machine, reader).await;
                let (mut machine, reader) = open_state(dir.path());
                write(&mut machine, 1..=20).await;
                assert_retains(&reader, 1..=20);
            });
        }
    }
}

#[test]
fn storage_corrupt_snapshot_of_an_intact_state_is_replaced_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let purged = Some(log_id(1, 10));
    run(async {
        let (mut machine, reader) = two_segments(dir.path()).await;
        retain(&mut machine, 21, 0).await;
        flip(&segment(dir.path(), 1));
        assert!(!can_send(&reader));
        close_state(machine, reader).await;
        let (mut machine, reader) = try_open_state(dir.path(), purged).unwrap();
        machine.cover(purged).await.unwrap();
        assert!(reader.applied() == 21 && can_send(&reader));
    });
}

/// A crash interrupts recovery after it has moved the database aside.
#[test]
fn storage_rebuilt_state_ignores_the_write_ahead_log_of_the_lost_one() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let _open = two_segments(dir.path()).await;
        let crashed = crashed_copy(dir.path());
        fs::remove_file(crashed.path().join("s0/state-1.db")).unwrap();
        assert_retains(&open_state(crashed.path()).1, 1..=10);
    });
}
