//! Tests for the Raft log on a real file.

use std::fs;
use std::io::{Seek, SeekFrom, Write};

use aspen_core::ids::{LayoutId, NodeId, ShardId};
use futures::StreamExt;
use openraft::impls::Vote;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use redb::ReadableTable;

use super::{ME, SHARD, append, entry, log_id, open_log, run};
use crate::log::{BLOCKS, ENTRIES, HEADER, Tail};
use crate::types::RaftEntry;
use crate::{Identity, Log, ShardLog, StoreError};

async fn all(log: &mut ShardLog) -> Vec<RaftEntry> {
    log.try_get_log_entries(0..u64::MAX).await.unwrap()
}

#[test]
fn storage_log_acknowledges_and_persists_all_shards() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let log = open_log(dir.path()).unwrap();
        let mut flushed = vec![];
        for round in 1..=20 {
            for shard in 0..5 {
                let mut log = log.shard(ShardId::new(shard));
                flushed.push(append(&mut log, vec![entry(1, round, 100)]).await);
                let readable = all(&mut log).await;
                assert_eq!(readable.len() as u64, round, "readable before it is on disk");
            }
        }
        for flushed in flushed {
            flushed.await.unwrap().unwrap();
        }
        let mut vote = log.shard(ShardId::new(3));
        vote.save_vote(&Vote::new(9, 1)).await.unwrap();
    });
    // Acknowledged entries survive when the log is dropped without being closed.
    run(async {
        let log = open_log(dir.path()).unwrap();
        assert_eq!(log.shards().len(), 5);
        for shard in 0..5 {
            let mut log = log.shard(ShardId::new(shard));
            let want: Vec<RaftEntry> = (1..=20).map(|index| entry(1, index, 100)).collect();
            assert_eq!(all(&mut log).await, want);
            let vote = log.read_vote().await.unwrap();
            assert_eq!(vote, (shard == 3).then(|| Vote::new(9, 1)));
        }
    });
}

#[test]
fn storage_log_truncates_replaces_and_purges_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let want: Vec<RaftEntry> =
        (4..=6).map(|index| entry(1, index, 10)).chain([entry(2, 7, 10)]).collect();
    run(async {
        let log = open_log(dir.path()).unwrap();
        let mut shard = log.shard(SHARD);
        let first = append(&mut shard, (1..=9).map(|index| entry(1, index, 10)).collect()).await;
        shard.truncate_after(Some(log_id(1, 6))).await.unwrap();
        let second = append(&mut shard, vec![entry(2, 7, 10)]).await;
        shard.purge(log_id(1, 3)).await.unwrap();
        shard.save_committed(Some(log_id(1, 6))).await.unwrap();
        assert_eq!(all(&mut shard).await, want);
        log.close().await.unwrap();
        assert!(first.await.unwrap().is_ok() && second.await.unwrap().is_ok());
        let error = shard.save_vote(&Vote::new(1, 1)).await.unwrap_err();
        assert_eq!(error.to_string(), "the raft log is closed");
    });
    run(async {
        let mut shard = open_log(dir.path()).unwrap().shard(SHARD);
        assert_eq!(all(&mut shard).await, want);
        assert_eq!(shard.read_committed().await.unwrap(), Some(log_id(1, 6)));
        let state = shard.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(log_id(1, 3)));
        assert_eq!(state.last_log_id, Some(log_id(2, 7)));
    });
}

/// If a missing entry were reported as committed, startup would fail when it tried to read that
/// entry.
#[test]
fn storage_log_never_reports_a_missing_entry_as_committed() {
    let mut tail = Tail::default();
    let first = tail.append(&[entry(1, 1, 10)]);
    let second = tail.append(&[entry(1, 2, 10)]);
    tail.committed = Some(log_id(1, 2));
    assert!(!tail.is_committed_written(first));
    assert!(tail.is_committed_written(second));
    tail.committed = Some(log_id(1, 1));
    assert!(tail.is_committed_written(first));
    tail.committed = Some(log_id(1, 2));
    tail.flushed(second);
    assert!(tail.is_committed_written(0));
}

#[test]
fn storage_long_log_stays_purged_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let log = open_log(dir.path()).unwrap();
        let mut shard = log.shard(SHARD);
        for start in 0..20 {
            let range = start * 500..(start + 1) * 500;
            append(&mut shard, range.map(|index| entry(1, index, 1)).collect()).await;
        }
        shard.purge(log_id(1, 9_989)).await.unwrap();
        assert_eq!(all(&mut shard).await.len(), 10);
        log.close().await.unwrap();
    });
    run(async {
        let mut shard = open_log(dir.path()).unwrap().shard(SHARD);
        assert_eq!(all(&mut shard).await.first().unwrap().log_id, log_id(1, 9_990));
    });
}

#[test]
fn storage_log_streams_entries_evicted_from_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let mut shard = open_log(dir.path()).unwrap().shard(SHARD);
        for index in 0..40 {
            let flushed = append(&mut shard, vec![entry(1, index, 500_000)]).await;
            flushed.await.unwrap().unwrap();
        }
        let chunk = shard.limited_get_log_entries(0, 40).await.unwrap();
        assert!(chunk.len() < 10, "a chunk is bounded");
        let entries: Vec<_> = shard.entries_stream(..).await.collect().await;
        for (index, got) in entries.iter().enumerate() {
            assert_eq!(*got.as_ref().unwrap(), entry(1, index as u64, 500_000));
        }
        assert_eq!(entries.len(), 40);
    });
}

#[test]
fn storage_log_never_skips_entries_for_apply_or_replication() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let mut shard = open_log(dir.path()).unwrap().shard(SHARD);
        let entries = (0..9).map(|index| entry(1, index, 1)).collect();
        append(&mut shard, entries).await.await.unwrap().unwrap();
        shard.purge(log_id(1, 4)).await.unwrap();
        assert!(shard.limited_get_log_entries(3, 9).await.unwrap().is_empty());
        for end in [4, 9] {
            let read: Vec<_> = shard.entries_stream(3..end).await.collect().await;
            assert_eq!(
                read[0].as_ref().unwrap_err().to_string(),
                "the raft log is missing entry 3"
            );
        }
    });
}

#[test]
fn storage_log_of_another_node_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    run(async { Log::open(&path, ME).unwrap().close().await.unwrap() });
    let other = Identity { cluster: 7, node: NodeId::new(2) };
    let error = run(async { Log::open(&path, other).err().unwrap() });
    assert!(matches!(error, StoreError::ForeignLog { expected, found, .. }
        if expected == other && found == ME));
}

#[test]
fn storage_log_cannot_be_opened_twice() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let _log = open_log(dir.path()).unwrap();
        let error = open_log(dir.path()).err().unwrap();
        assert!(matches!(error, StoreError::LogStorage { what: "opening", .. }), "{error}");
    });
}

/// Whichever byte is corrupted, either the log reports an error that suggests a remedy or no data
/// is lost.
#[test]
fn storage_log_never_returns_corrupt_entries() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("00000001.redb");
    let want: Vec<RaftEntry> = (0..50).map(|index| entry(1, index, 2_000)).collect();
    run(async {
        let log = open_log(dir.path()).unwrap();
        let flushed = append(&mut log.shard(SHARD), want.clone()).await;
        log.close().await.unwrap();
        flushed.await.unwrap().unwrap();
    });
    let good = fs::read(&path).unwrap();
    let mut reported = 0;
    let used = good.iter().rposition(|byte| *byte != 0).unwrap();
    for at in (0..used).step_by(used / 40) {
        let mut file = fs::File::create(&path).unwrap();
        file.write_all(&good).unwrap();
        file.seek(SeekFrom::Start(at as u64)).unwrap();
        let end = good.len().min(at + 64);
        file.write_all(&good[at..end].iter().map(|byte| !byte).collect::<Vec<_>>()).unwrap();
        let opened = run(async {
            let log = open_log(dir.path())?;
            assert_eq!(all(&mut log.shard(SHARD)).await, want);
            Ok::<_, StoreError>(())
        });
        if let Err(error) = opened {
            reported += 1;
            let text = error.to_string();
            assert!(matches!(error, StoreError::LogCorrupt { .. }), "{at}: {text}");
            assert!(text.contains("00000001.redb") && text.contains("and rejoin"), "{text}");
        }
    }
    assert!(reported > 10, "{reported}");
    for content in [&good[..good.len() / 2], b"not a database"] {
        fs::write(&path, content).unwrap();
        let error = run(async { open_log(dir.path()).err().unwrap() });
        assert!(matches!(error, StoreError::LogCorrupt { .. }), "{error}");
    }
}

/// A newer format is not corruption, so the error must not suggest deleting the directory.
#[test]
fn storage_log_of_another_format_is_refused_with_the_remedy() {
    let refused = |change: &dyn Fn(&redb::WriteTransaction)| {
        let dir = tempfile::tempdir().unwrap();
        run(async {
            let log = open_log(dir.path()).unwrap();
            append(&mut log.shard(SHARD), vec![entry(1, 1, 10)]).await.await.unwrap().unwrap();
            log.close().await.unwrap();
        });
        let db = redb::Database::open(dir.path().join("00000001.redb")).unwrap();
        let transaction = db.begin_write().unwrap();
        change(&transaction);
        transaction.commit().unwrap();
        drop(db);
        let error = run(async { open_log(dir.path()).err().unwrap() });
        assert!(matches!(error, StoreError::LogFormat { .. }), "{error}");
        error.to_string()
    };
    let identity = refused(&|transaction| {
        let mut meta = transaction.open_table(HEADER).unwrap();
        let stored = meta.get(()).unwrap().unwrap().value().to_vec();
        meta.insert((), &[&[77], &stored[1..]].concat()[..]).unwrap();
    });
    let entry = refused(&|transaction| {
        let mut blocks = transaction.open_table(BLOCKS).unwrap();
        let bytes = [&[77], &blocks.get(0).unwrap().unwrap().value()[1..]].concat();
        blocks.insert(0, &bytes[..]).unwrap();
        let row = (0, bytes.len() as u32, seahash::hash(&bytes));
        transaction.open_table(ENTRIES).unwrap().insert((SHARD.get(), 1), row).unwrap();
    });
    for text in [identity, entry] {
        assert!(text.contains("00000001.redb cannot be read by this binary"), "{text}");
        assert!(text.contains("has format 77") && text.contains("this binary supports"), "{text}");
        assert!(text.ends_with(aspen_core::codec::FORMAT_REMEDY), "{text}");
    }
}

#[test]
fn storage_rolled_back_log_keeps_its_promised_id_until_it_catches_up() {
    let dir = tempfile::tempdir().unwrap();
    let acknowledged_after = async |index, acknowledged| {
        let log = open_log(dir.path()).unwrap();
        let mut shard = log.shard(SHARD);
        append(&mut shard, vec![entry(1, index, 10)]).await.await.unwrap().unwrap();
        shard.record_acknowledged(log_id(1, acknowledged)).await.unwrap();
        let acknowledged = shard.acknowledged();
        log.close().await.unwrap();
        acknowledged
    };
    run(async {
        assert_eq!(acknowledged_after(1, 1).await, None);
        assert_eq!(acknowledged_after(2, 4).await, Some(log_id(1, 4)));
        assert_eq!(acknowledged_after(3, 1).await, Some(log_id(1, 4)));
        assert_eq!(acknowledged_after(4, 1).await, None);
    });
}

/// A removed replica leaves only its vote and last log position. If the replica is added again, it
/// starts with an empty log. Other shards are unaffected.
#[test]
fn storage_log_of_a_new_generation_has_no_promises() {
    let dir = tempfile::tempdir().unwrap();
    let generation = LayoutId::new(3);
    run(async {
        let log = open_log(dir.path()).unwrap();
        let mut shard = log.shard(SHARD);
        append(&mut shard, vec![entry(7, 1, 10)]).await.await.unwrap().unwrap();
        shard.save_vote(&Vote::new(7, 1)).await.unwrap();
        shard.clear().await.unwrap();
        shard.reset(generation).await.unwrap();
        assert_eq!((shard.read_vote().await.unwrap(), shard.acknowledged()), (None, None));
        // Deleting a replica of the new group keeps the generation.
        shard.clear().await.unwrap();
        assert_eq!(shard.generation(), generation);
        log.close().await.unwrap();

        let mut shard = open_log(dir.path()).unwrap().shard(SHARD);
        assert_eq!((shard.read_vote().await.unwrap(), shard.acknowledged()), (None, None));
        assert_eq!(shard.generation(), generation);
    });
}

#[test]
fn storage_log_reset_keeps_only_its_promises() {
    let dir = tempfile::tempdir().unwrap();
    let other = ShardId::new(1);
    run(async {
        let log = open_log(dir.path()).unwrap();
        let mut gone = log.shard(SHARD);
        let mut stays = log.shard(other);
        for log in [&mut gone, &mut stays] {
            append(log, (1..=9000).map(|index| entry(1, index, 10)).collect()).await;
            log.save_vote(&Vote::new(7, 1)).await.unwrap();
            log.save_committed(Some(log_id(1, 8000))).await.unwrap();
        }
        gone.clear().await.unwrap();
        let state = gone.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (None, None));
        assert_eq!(gone.read_vote().await.unwrap(), Some(Vote::new(7, 1)));
        assert_eq!((gone.acknowledged(), stays.acknowledged()), (Some(log_id(1, 9000)), None));
        log.close().await.unwrap();
    });
    run(async {
        let log = open_log(dir.path()).unwrap();
        let mut gone = log.shard(SHARD);
        let mut stays = log.shard(other);
        assert_eq!((all(&mut gone).await.len(), all(&mut stays).await.len()), (0, 9000));
        assert_eq!((gone.purged(), gone.read_committed().await.unwrap()), (None, None));
        assert_eq!(gone.read_vote().await.unwrap(), Some(Vote::new(7, 1)));
        // The replica is removed again before it catches up, so the original position is kept.
        append(&mut gone, vec![entry(1, 1, 10), entry(1, 2, 10)]).await.await.unwrap().unwrap();
        assert_eq!(gone.acknowledged(), Some(log_id(1, 9000)));
        gone.clear().await.unwrap();
        assert_eq!(gone.acknowledged(), Some(log_id(1, 9000)));
        append(&mut gone, vec![entry(1, 1, 10)]).await.await.unwrap().unwrap();
        log.close().await.unwrap();
        let log = open_log(dir.path()).unwrap();
        let mut gone = log.shard(SHARD);
        assert_eq!((all(&mut gone).await.len(), gone.acknowledged()), (1, Some(log_id(1, 9000))));
        // An entry from a later term counts as catching up, regardless of its index.
        append(&mut gone, vec![entry(8, 2, 10)]).await.await.unwrap().unwrap();
        assert_eq!(gone.acknowledged(), None);
        log.close().await.unwrap();
        let log = open_log(dir.path()).unwrap();
        let mut gone = log.shard(SHARD);
        assert_eq!((all(&mut gone).await.len(), gone.acknowledged()), (2, None));
        // A snapshot that covers the saved log position also counts as catching up.
        gone.clear().await.unwrap();
        gone.purge(log_id(8, 1)).await.unwrap();
        append(&mut gone, vec![]).await.await.unwrap().unwrap();
        assert_eq!(gone.acknowledged(), Some(log_id(8, 2)));
        gone.purge(log_id(8, 2)).await.unwrap();
        append(&mut gone, vec![]).await.await.unwrap().unwrap();
        assert_eq!(gone.acknowledged(), None);
        log.close().await.unwrap();
        let log = open_log(dir.path()).unwrap();
        assert_eq!(log.shard(SHARD).acknowledged(), None);
    });
}
