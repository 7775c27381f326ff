//! Tests for full state hashes: external changes on disk are detected, corruption stops the
//! replica, and each result identifies the entry at which the hash was computed. `equality.rs`
//! tests that the hash matches the model's after flushing, reopening and moving the state.

use std::path::Path;

use aspen_core::entry::Command;
use aspen_core::ids::LogIndex;
use aspen_core::limits::VERIFICATIONS_MAX;
use aspen_core::state::{StateHash, Verification};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use rusqlite::Connection;

use super::snapshot::send;
use super::{ME, SHARD, apply, close_state, open_state, proposal, put, run, value, verified};
use crate::limits::INLINE_BYTES_MAX;
use crate::types::RaftEntry;
use crate::{StateMachine, StateReader, examine};

fn puts(range: std::ops::RangeInclusive<u64>) -> Vec<RaftEntry> {
    range.map(|index| put(index, None, &format!("k{}", index % 40), &index.to_string())).collect()
}

fn verify(index: u64) -> RaftEntry {
    proposal(index, None, Command::Verify)
}

/// Applies an entry that requests a state hash, and waits for the result.
async fn hash(machine: &mut StateMachine, reader: &StateReader, index: u64) -> StateHash {
    apply(machine, vec![verify(index)]).await.unwrap();
    match verified(reader, index).await {
        Verification::Done(hash) => hash,
        other => panic!("{other:?}"),
    }
}

/// Opens a connection whose writes leave pages with wrong checksums.
fn file(dir: &Path) -> Connection {
    Connection::open(dir.join("s0/state-1.db")).unwrap()
}

#[test]
fn storage_altered_value_with_a_valid_checksum_changes_the_hash() {
    let good = tempfile::tempdir().unwrap();
    let bad = tempfile::tempdir().unwrap();
    run(async {
        let mut hashes = vec![];
        for dir in [&good, &bad] {
            let (mut machine, reader) = open_state(dir.path());
            apply(&mut machine, puts(1..=100)).await.unwrap();
            machine.flush().await.unwrap();
            if dir.path() == bad.path() {
                let db = super::connect(&dir.path().join("s0/state-1.db"));
                let sql = "UPDATE kv SET value = ?1 WHERE key = ?2";
                assert_eq!(db.execute(sql, [b"88", b"k7"]).unwrap(), 1);
            }
            // The digests still match, so only the full state hash detects the change.
            hashes.push((hash(&mut machine, &reader, 101).await, reader.status().header));
            close_state(machine, reader).await;
        }
        let [(good, good_header), (bad, bad_header)] = hashes[..] else { panic!("two") };
        assert_eq!((good.keys, good_header), (bad.keys, bad_header));
        assert_ne!(good.hash, bad.hash);
    });
}

#[test]
fn storage_corrupt_row_is_reported_and_stops_the_replica_until_it_is_rebuilt() {
    // Corrupt a key's row, and a resident row that was loaded on open.
    for (corruption, what) in [
        ("UPDATE kv SET value = x'00' WHERE key = x'6b37'", "scanning keys"),
        ("UPDATE large SET value = x'00' WHERE key = x'6c61726765'", "scanning keys"),
        ("UPDATE session SET used = used + 1", "loading the memory-resident state"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        run(async {
            let (mut machine, reader) = open_state(dir.path());
            let mut log = vec![proposal(1, None, Command::OpenSession)];
            log.extend(puts(2..=99));
            log.push(put(100, None, "large", &"l".repeat(INLINE_BYTES_MAX)));
            apply(&mut machine, log.clone()).await.unwrap();
            machine.flush().await.unwrap();
            assert!(file(dir.path()).execute(corruption, []).unwrap() > 0);
            log.push(verify(101));
            apply(&mut machine, vec![verify(101)]).await.unwrap();
            let Verification::Failed { reason } = verified(&reader, 101).await else {
                panic!("it is corrupt")
            };
            let expected = format!("verifying: {what} failed: ");
            assert!(reason.starts_with(&expected) && reason.contains("malformed"), "{reason}");
            assert!(reader.is_corrupt());
            assert_eq!(reader.status().failed, Some(reason.clone()));
            let error = apply(&mut machine, vec![put(102, None, "k", "v")]).await.unwrap_err();
            assert_eq!(error.to_string(), reason);
            close_state(machine, reader).await;
            let (mut machine, reader) = open_state(dir.path());
            assert_eq!(reader.status().applied, None, "set aside");
            apply(&mut machine, log).await.unwrap();
            assert!(matches!(verified(&reader, 101).await, Verification::Done(_)));
            assert_eq!(value(&reader, "k7").as_deref(), Some("87"));
            close_state(machine, reader).await;
        });
    }
}

#[test]
fn storage_recent_hashes_are_retained() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        let of = |index| reader.verification(LogIndex::new(index));
        apply(&mut machine, puts(1..=50)).await.unwrap();
        assert_eq!(of(50), Verification::Unknown);
        assert_eq!(of(51), Verification::Behind { applied: LogIndex::new(50) });
        // Use one batch, so that some requests arrive before earlier ones finish.
        let last = 50 + VERIFICATIONS_MAX as u64 + 3;
        apply(&mut machine, (51..=last).map(verify).collect()).await.unwrap();
        let kept = last - VERIFICATIONS_MAX as u64 + 1;
        for index in 51..=last {
            let found = verified(&reader, index).await;
            assert_eq!(matches!(found, Verification::Done(_)), index >= kept, "{index}: {found:?}");
            assert_eq!(found == Verification::Unknown, index < kept, "{index}: {found:?}");
        }
        assert_eq!(of(last + 1), Verification::Behind { applied: LogIndex::new(last) });
        close_state(machine, reader).await;
        let (machine, reader) = open_state(dir.path());
        assert_eq!(reader.verification(LogIndex::new(last)), Verification::Unknown);
        close_state(machine, reader).await;
    });
}

#[test]
fn storage_hash_is_unaffected_by_a_snapshot_install() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        let (mut ahead, ahead_reader) = open_state(other.path());
        let log = |range| [puts(range), vec![verify(101)]].concat();
        apply(&mut ahead, log(1..=100)).await.unwrap();
        let Verification::Done(at_101) = verified(&ahead_reader, 101).await else {
            panic!("nothing is wrong")
        };
        apply(&mut ahead, puts(102..=300)).await.unwrap();
        let mut builder = ahead.get_snapshot_builder().await;
        let built = builder.build_snapshot().await.unwrap();
        let file = send(&built.snapshot, &reader, |_, _| {}).unwrap().finish().await.unwrap();
        apply(&mut machine, log(1..=100)).await.unwrap();
        machine.install_snapshot(&built.meta, file).await.unwrap();
        assert_eq!(verified(&reader, 101).await, Verification::Done(at_101));
        // The state restored from the snapshot matches the original from that point on.
        let both =
            (hash(&mut machine, &reader, 301).await, hash(&mut ahead, &ahead_reader, 301).await);
        assert_eq!(both.0, both.1);
        drop(builder);
        close_state(machine, reader).await;
        close_state(ahead, ahead_reader).await;
    });
}

#[test]
fn storage_corrupt_row_found_after_a_clean_shutdown_is_repaired_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, puts(1..=10)).await.unwrap();
        close_state(machine, reader).await;
        file(dir.path()).execute("UPDATE kv SET value = x'00'", []).unwrap();
        assert_eq!(examine(&dir.path().join("s0"), ME, SHARD).unwrap().corruption.len(), 1);
        assert_eq!(open_state(dir.path()).1.status().applied, None, "set aside");
    });
}
