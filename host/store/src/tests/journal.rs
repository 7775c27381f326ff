//! Tests that the journal in front of redb keeps acknowledged writes and detects corruption.

use std::path::Path;

use aspen_core::ids::ShardId;
use openraft::impls::Vote;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::disk::Disks;
use super::{SHARD, append, entry, log_id, open_log, run};
use crate::error::chain;
use crate::limits::{JOURNAL_BLOCK_BYTES, JOURNAL_BYTES};
use crate::types::RaftEntry;
use crate::{Log, StoreError};

const RECORDS: usize = JOURNAL_BYTES / JOURNAL_BLOCK_BYTES;

async fn entries(log: &Log, shard: ShardId) -> Vec<RaftEntry> {
    log.shard(shard).try_get_log_entries(..).await.unwrap()
}

async fn write(log: &Log, entry: RaftEntry) {
    append(&mut log.shard(SHARD), vec![entry]).await.await.unwrap().unwrap();
}

/// Copies the files of an open log, as a crash at this moment would leave them.
fn crashed(dir: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for name in ["00000001.redb", "journal"] {
        std::fs::copy(dir.join(name), copy.path().join(name)).unwrap();
    }
    copy
}

fn must_be_refused(dir: &Path, reason: &str) {
    let error = open_log(dir).err().unwrap();
    assert!(matches!(error, StoreError::LogCorrupt { .. }), "{error}");
    assert!(chain(&error).contains(reason), "{}", chain(&error));
}

/// The power fails while writing a record, or while committing a full journal to redb.
#[test]
fn storage_acknowledged_journal_writes_survive_power_failure() {
    for seed in 0..20 {
        run(async {
            let mut rng = SmallRng::seed_from_u64(seed);
            let disks = Disks::default();
            let mut responded: [Vec<RaftEntry>; 2] = Default::default();
            for term in 1..=4 {
                let log = disks.open();
                for (shard, responded) in (0..).map(ShardId::new).zip(&responded) {
                    assert!(entries(&log, shard).await.starts_with(responded), "seed {seed}");
                    let last = responded.last().map(|entry| entry.log_id);
                    log.shard(shard).truncate_after(last).await.unwrap();
                }
                let (disk, most) =
                    if rng.random() { (&disks.journal, 3 * RECORDS) } else { (&disks.log, 200) };
                disk.lock().budget = Some(rng.random_range(1..most as u32));
                loop {
                    let shard = rng.random_range(0..2);
                    let index = responded[shard].len() as u64 + 1;
                    let bytes = rng.random_range(0..9_000);
                    let mut of_shard = log.shard(ShardId::new(shard as u16));
                    let new = entry(term, index, bytes);
                    match append(&mut of_shard, vec![new.clone()]).await.await {
                        Ok(Ok(())) => responded[shard].push(new),
                        _ => break,
                    }
                }
                disks.crash(&mut rng);
            }
        });
    }
}

#[test]
fn storage_journal_absorbs_syncs_until_it_is_full() {
    run(async {
        let disks = Disks::default();
        let log = disks.open();
        let syncs =
            || [&disks.log, &disks.journal].map(|disk| std::mem::take(&mut disk.lock().syncs));
        syncs();
        for index in 1..=RECORDS as u64 {
            write(&log, entry(1, index, 100)).await;
        }
        assert_eq!(syncs(), [0, RECORDS as u32]);
        write(&log, entry(1, RECORDS as u64 + 1, 100)).await;
        assert!(matches!(syncs(), [(1..), 0]));
        write(&log, entry(1, RECORDS as u64 + 2, 100)).await;
        assert_eq!(syncs(), [0, 1]);
    });
}

/// Stale records remain in the file, first from an older generation and then from an earlier run.
#[test]
fn storage_journal_does_not_resurrect_replaced_entries() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let log = open_log(dir.path()).unwrap();
        for index in 1..=3 {
            write(&log, entry(1, index, 100)).await;
        }
        log.shard(SHARD).truncate_after(Some(log_id(1, 1))).await.unwrap();
        let first = crashed(dir.path());
        let again = open_log(first.path()).unwrap();
        assert_eq!(entries(&again, SHARD).await, [entry(1, 1, 100)]);
        write(&again, entry(2, 2, 100)).await;
        let second = crashed(first.path());
        let found = entries(&open_log(second.path()).unwrap(), SHARD).await;
        assert_eq!(found, [entry(1, 1, 100), entry(2, 2, 100)]);
    });
}

#[test]
fn storage_journal_that_is_corrupt_missing_or_newer_than_its_log_is_refused() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let log = open_log(dir.path()).unwrap();
        for index in 1..=3 {
            write(&log, entry(1, index, 100)).await;
        }
        // Corrupt the checksum, generation, length, shard and entry fields in each of the first two
        // records.
        for at in [0, 8, 16, 19, 20, 140].into_iter().flat_map(|at| [at, JOURNAL_BLOCK_BYTES + at])
        {
            let copy = crashed(dir.path());
            let mut bytes = std::fs::read(copy.path().join("journal")).unwrap();
            bytes[at] ^= 1;
            std::fs::write(copy.path().join("journal"), bytes).unwrap();
            must_be_refused(copy.path(), "checksum mismatch in a journal record");
        }
        let copy = crashed(dir.path());
        std::fs::remove_file(copy.path().join("journal")).unwrap();
        must_be_refused(copy.path(), "the journal file is missing");
        must_be_refused(copy.path(), "the journal file is missing");

        let old = crashed(dir.path());
        log.shard(SHARD).save_vote(&Vote::new(2, 1)).await.unwrap();
        write(&log, entry(2, 4, 100)).await;
        std::fs::copy(dir.path().join("journal"), old.path().join("journal")).unwrap();
        must_be_refused(old.path(), "older than its journal");
    });
}

/// Without the journal, entries would be missing after a crash, but not after a clean shutdown.
#[test]
fn storage_journal_is_needed_only_until_the_log_is_closed() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let log = open_log(dir.path()).unwrap();
        write(&log, entry(1, 1, 100)).await;
        for (name, reason) in [("journal", "journal file is"), ("00000001.redb", "segment is")] {
            let copy = crashed(dir.path());
            std::fs::remove_file(copy.path().join(name)).unwrap();
            must_be_refused(copy.path(), &format!("{reason} missing"));
        }
        log.close().await.unwrap();
        assert!(!dir.path().join("journal").exists());
        assert_eq!(entries(&open_log(dir.path()).unwrap(), SHARD).await, [entry(1, 1, 100)]);
    });
}

/// Regression test: if a bootstrap node was killed soon after other nodes joined, it lost track of
/// their membership and rejected their connections permanently.
#[test]
fn storage_next_write_stores_what_the_system_group_has_committed() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let log = open_log(dir.path()).unwrap();
        let mut system = log.shard(ShardId::SYSTEM);
        append(&mut system, vec![entry(1, 1, 100)]).await.await.unwrap().unwrap();
        system.save_committed(Some(log_id(1, 1))).await.unwrap();
        write(&log, entry(1, 1, 100)).await;
        let copy = crashed(dir.path());
        let found = open_log(copy.path()).unwrap().shard(ShardId::SYSTEM).read_committed().await;
        assert_eq!(found.unwrap(), Some(log_id(1, 1)));
    });
}
