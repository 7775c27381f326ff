//! Tests that a log uses about as much disk space as its entries, and that unused space is
//! reclaimed online.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use aspen_core::entry::Command;
use aspen_core::key::Key;
use aspen_core::transaction::{Transact, WriteOp};
use openraft::storage::{RaftLogReader, RaftLogStorage};

use super::{
    ME, SHARD, append, apply, close_state, crashed_copy, entry, log_id, open_log, open_state,
    proposal, put, read, run, value, without_changes,
};
use crate::log::LogFiles;
use crate::types::RaftEntry;
use crate::{Log, ShardLog};

/// Entry sizes close to the capacity of one page or of several consecutive pages.
const SIZES: [usize; 9] =
    [0, 2_000, 4_030, 4_040, 5_000, 64 << 10, (64 << 10) + 1, 1 << 20, (1 << 20) + 99_999];

async fn all(log: &mut ShardLog) -> Vec<RaftEntry> {
    log.try_get_log_entries(0..u64::MAX).await.unwrap()
}

fn entries(sizes: &[usize]) -> Vec<RaftEntry> {
    let sized = sizes.iter().enumerate();
    sized.map(|(index, bytes)| entry(1, index as u64 + 1, *bytes)).collect()
}

#[test]
fn storage_log_size_is_proportional_to_its_entries() {
    for bytes in [5_000, 64 << 10, 100_000, 1 << 20] {
        let dir = tempfile::tempdir().unwrap();
        let count = (16 << 20) / bytes;
        run(async {
            let log = open_log(dir.path()).unwrap();
            let flushed = append(&mut log.shard(SHARD), entries(&vec![bytes; count])).await;
            flushed.await.unwrap().unwrap();
            log.close().await.unwrap();
        });
        let db = redb::Database::open(dir.path().join("00000001.redb")).unwrap();
        let stats = db.begin_write().unwrap().stats().unwrap();
        let taken = stats.allocated_pages() as usize * stats.page_size();
        let sent = bytes * count;
        assert!(taken < sent + sent / 4, "{count} entries of {bytes} bytes take {taken}");
    }
}

/// Entries are appended, replaced and deleted while a segment is rewritten.
#[test]
fn storage_log_reclaims_the_space_of_deleted_entries() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("next.tmp"), "half a segment").unwrap();
    let (last, vote) = run(async {
        let log = Log::open_in(Arc::new(LogFiles(dir.path().into())), ME, 4 << 20).unwrap();
        assert!(!dir.path().join("next.tmp").exists());
        let mut shard = log.shard(SHARD);
        let mut other = log.shard(aspen_core::ids::ShardId::new(7));
        append(&mut other, entries(&SIZES)).await.await.unwrap().unwrap();
        let large = (1..=80).map(|index| entry(1, index, 512 << 10)).collect();
        append(&mut shard, large).await.await.unwrap().unwrap();
        assert!(log.disk_bytes() > 40 << 20);
        shard.purge(log_id(1, 78)).await.unwrap();
        let mut next = 81;
        let mut term = 1;
        for _ in 0..20 {
            append(&mut shard, vec![entry(term, next, 3_000), entry(term, next + 1, 9_000)]).await;
            term += 1;
            shard.truncate_after(Some(log_id(term - 1, next))).await.unwrap();
            append(&mut shard, vec![entry(term, next + 1, 100)]).await.await.unwrap().unwrap();
            next += 2;
        }
        // Do not append while waiting. Otherwise, if the cleaner is slow, the log could exceed the
        // limit permanently.
        while log.disk_bytes() > 12 << 20 {
            std::thread::yield_now();
        }
        let vote = openraft::impls::Vote::new(term + 1, 1);
        shard.save_vote(&vote).await.unwrap();
        let found = all(&mut shard).await;
        let is_next = |pair: &[RaftEntry]| pair[0].log_id.index + 1 == pair[1].log_id.index;
        assert!(found.windows(2).all(is_next), "without a gap");
        assert_eq!(found.first().unwrap().log_id, log_id(1, 79));
        assert_eq!(found.last().unwrap().log_id, log_id(term, next - 1));
        log.close().await.unwrap();
        (found, vote)
    });
    run(async {
        let log = open_log(dir.path()).unwrap();
        assert_eq!(all(&mut log.shard(SHARD)).await, last);
        assert_eq!(log.shard(SHARD).read_vote().await.unwrap(), Some(vote));
        let mut other = log.shard(aspen_core::ids::ShardId::new(7));
        assert_eq!(all(&mut other).await, entries(&SIZES));
    });
}

fn delete(index: u64, key: &str) -> RaftEntry {
    let key = Key::try_from(key).unwrap();
    proposal(index, None, Command::Transact(Transact::writes([WriteOp::Delete { key }])))
}

/// Returns the lengths of a state's database file and write-ahead log.
fn lengths(dir: &Path) -> (u64, u64) {
    let mut database = 0;
    let mut log = 0;
    for file in fs::read_dir(dir.join("s0")).unwrap().map(Result::unwrap) {
        let name = file.file_name().into_string().unwrap();
        let bytes = file.metadata().unwrap().len();
        match () {
            () if name.starts_with("state-") && name.ends_with(".db") => database += bytes,
            () if name.ends_with("-wal") => log += bytes,
            () => {}
        }
    }
    (database, log)
}

#[test]
fn storage_state_reclaims_the_space_of_deleted_rows() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        let text = "x".repeat(1 << 20);
        apply(&mut machine, vec![without_changes()]).await.unwrap();
        let puts = (1..=20).map(|index| put(index, None, &format!("k{index}"), &text));
        apply(&mut machine, puts.collect()).await.unwrap();
        reader.vacuum().await;
        assert!(lengths(dir.path()).0 > 20 << 20);
        apply(&mut machine, vec![put(21, None, "stays", "here")]).await.unwrap();
        // The view still reads the old file and keeps that file's write-ahead log alive.
        let (view, gate) = reader.pin(false, |_| None::<()>).await.unwrap().unwrap();
        drop(gate);
        apply(&mut machine, (22..=40).map(|at| delete(at, &format!("k{}", at - 20))).collect())
            .await
            .unwrap();
        reader.vacuum().await;
        let (database, log) = lengths(dir.path());
        assert!(database < 4 << 20 && log < 2 << 20, "{database} and {log} bytes");
        assert!(reader.used_bytes() <= database);
        let key = Key::try_from("k7").unwrap();
        let old = view.read(|view, _| view.get(&key)).unwrap().unwrap();
        assert_eq!(old.value.as_bytes().len(), 1 << 20, "the view is as it was");
        drop(view);
        assert_eq!((value(&reader, "stays").as_deref(), read(&reader, "k7")), (Some("here"), None));
        apply(&mut machine, vec![put(41, None, "later", "on")]).await.unwrap();
        assert_eq!(value(&reader, "later").as_deref(), Some("on"));
        let crashed = crashed_copy(dir.path());
        let status = reader.status();
        close_state(machine, reader).await;
        let (_machine, reader) = open_state(dir.path());
        assert_eq!(reader.status(), status);
        assert_eq!(read(&reader, "k1").map(|record| record.value.as_bytes().len()), Some(1 << 20));
        let (mut machine, reader) = open_state(crashed.path());
        assert_eq!(reader.status().applied, Some(log_id(1, 40)), "all but the last write is there");
        apply(&mut machine, vec![put(41, None, "later", "on")]).await.unwrap();
        assert_eq!(reader.status(), status);
    });
}

#[test]
fn storage_write_ahead_log_is_truncated_when_a_view_is_released() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, vec![put(1, None, "k", "first")]).await.unwrap();
        machine.flush().await.unwrap();
        let (view, gate) = reader.pin(false, |_| None::<()>).await.unwrap().unwrap();
        drop(gate);
        let text = "x".repeat(1 << 20);
        apply(&mut machine, (2..=9).map(|index| put(index, None, "k", &text)).collect())
            .await
            .unwrap();
        reader.vacuum().await;
        assert!(lengths(dir.path()).1 > 1 << 20, "the view needs it");
        drop(view);
        reader.vacuum().await;
        assert_eq!(lengths(dir.path()).1, 0);
    });
}
