//! Tests for page checksums, the checkpoint marker and the scrub.

use std::fs;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, ErrorCode};
use tempfile::TempDir;

use super::{apply, close_state, connect, crashed_copy, log_id, open_state, put, run, scrub};
use crate::state::{self, SqliteState, StateFile, schema_tests};

const PAGE: usize = 4096;
const DATABASE: &str = "s0/state-1.db";
const WAL: &str = "s0/state-1.db-wal";

fn directory() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("s0")).unwrap();
    let path = dir.path().join(DATABASE);
    (dir, path)
}

/// Returns a state with a value of about 100 overflow pages, all of which are in the WAL.
fn with_large_value() -> (TempDir, Connection) {
    let (dir, path) = directory();
    state::create(&path, &schema_tests::OWNER, Default::default()).unwrap();
    let db = connect(&path);
    db.pragma_update(None, "journal_mode", "wal").unwrap();
    db.execute("INSERT INTO large VALUES (x'01', ?1)", [large(1)]).unwrap();
    (dir, db)
}

fn large(byte: u8) -> Vec<u8> {
    vec![byte; 100 * PAGE]
}

fn read(dir: &TempDir) -> Result<Vec<u8>, Option<ErrorCode>> {
    let db = connect(&dir.path().join(DATABASE));
    let value = db.query_row("SELECT value FROM large", [], |row| row.get(0));
    value.map_err(|error| error.sqlite_error_code())
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Changes to a database or a WAL that affect only the overflow pages of a large value.
const CORRUPTIONS: [fn(&mut Vec<u8>); 5] = [
    |bytes| bytes[50 * PAGE + 100] ^= 1,
    |bytes| *bytes.last_mut().unwrap() ^= 1,
    |bytes| bytes[50 * PAGE..51 * PAGE].fill(0),
    |bytes| bytes[50 * PAGE..52 * PAGE].rotate_left(PAGE),
    |bytes| bytes.truncate(bytes.len() - 100),
];

#[test]
fn storage_corrupt_overflow_page_is_detected_in_the_database_and_the_wal() {
    for (case, corrupt) in CORRUPTIONS.into_iter().enumerate() {
        for file in [DATABASE, WAL] {
            let (dir, db) = with_large_value();
            // Closing the last connection checkpoints.
            let _open = (file == WAL).then_some(db);
            assert!(read(&dir) == Ok(large(1)));
            edit(&dir.path().join(file), corrupt);
            assert_eq!(read(&dir).err(), Some(Some(ErrorCode::DatabaseCorrupt)), "{file} {case}");
        }
    }
}

/// A transaction that spills a page twice overwrites its frame. At commit, SQLite reads the frames
/// back to recompute their checksums.
#[test]
fn storage_wal_recovery_keeps_rewritten_frames_and_stops_at_a_corrupt_one() {
    let (dir, db) = with_large_value();
    assert!(read(&crashed_copy(dir.path())) == Ok(large(1)));
    let wal_bytes = || fs::metadata(dir.path().join(WAL)).unwrap().len() as usize;
    let first = wal_bytes();
    db.execute_batch("PRAGMA cache_size = 10; BEGIN").unwrap();
    for byte in 2..=5 {
        db.execute("UPDATE large SET value = ?1", [large(byte)]).unwrap();
    }
    assert!(wal_bytes() > first, "the cache has spilled");
    assert!(read(&crashed_copy(dir.path())) == Ok(large(1)));
    db.execute_batch("COMMIT").unwrap();
    assert!(wal_bytes() < 4 * first, "frames were overwritten");
    assert!(read(&crashed_copy(dir.path())) == Ok(large(5)));
    let crashed = crashed_copy(dir.path());
    edit(&crashed.path().join(WAL), |bytes| bytes[first + 100] ^= 1);
    assert!(read(&crashed) == Ok(large(1)));
}

#[test]
fn storage_wal_that_loses_frames_is_corrupt_only_during_a_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let open_copy = |change: fn(&mut Vec<u8>)| {
        let copy = crashed_copy(dir.path());
        edit(&copy.path().join(WAL), change);
        let state = SqliteState::open(&StateFile::new(&copy.path().join("s0"), 1), false);
        state.map(|it| it.progress.applied).map_err(|error| error.is_corruption())
    };
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, vec![put(1, None, "a", "1")]).await.unwrap();
        machine.flush().await.unwrap();
        let (view, gate) = reader.pin(false, |_| None::<()>).await.unwrap().unwrap();
        drop(gate);
        apply(&mut machine, vec![put(2, None, "b", &"2".repeat(1 << 20))]).await.unwrap();
        machine.flush().await.unwrap();
        assert_eq!(open_copy(CORRUPTIONS[0]), Ok(Some(log_id(1, 1))));
        // The view blocks the checkpoint after the first flush.
        reader.vacuum().await;
        assert_eq!(open_copy(|_| ()), Ok(Some(log_id(1, 2))));
        assert_eq!(CORRUPTIONS.map(open_copy), [Err(true); 5]);
        assert_eq!(open_copy(Vec::clear), Err(true));
        drop(view);
        reader.vacuum().await;
        assert_eq!(open_copy(Vec::clear), Ok(Some(log_id(1, 2))));
        assert!(!dir.path().join("s0/state-1.db-checkpoint").exists());
    });
}

#[test]
fn storage_scrub_finds_a_corrupt_page_that_startup_does_not_read() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        // The scrub needs several steps to reach the last value.
        let puts = (1..=9).map(|n| put(n, None, &n.to_string(), &n.to_string().repeat(100_000)));
        apply(&mut machine, puts.collect()).await.unwrap();
        machine.cover(Some(log_id(1, 9))).await.unwrap();
        scrub(&reader).unwrap();
        close_state(machine, reader).await;
        edit(&dir.path().join(DATABASE), |bytes| {
            let at = bytes.windows(100).rposition(|it| it == [b'9'; 100]).unwrap();
            bytes[at] ^= 1;
        });
        let (machine, reader) = open_state(dir.path());
        assert!(scrub(&reader).is_err() && reader.is_corrupt());
        close_state(machine, reader).await;
        let (_machine, reader) = open_state(dir.path());
        scrub(&reader).unwrap();
        assert!(reader.applied() == 9 && !dir.path().join("s0/state.suspect").exists());
    });
}

/// A wrong last entry would make recovery prefer the snapshot to an intact state, and then fail.
#[test]
fn storage_corrupt_snapshot_manifest_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, _reader) = open_state(dir.path());
        apply(&mut machine, vec![put(1, None, "a", "1")]).await.unwrap();
        machine.cover(Some(log_id(1, 1))).await.unwrap();
        let path = dir.path().join("s0/snapshot.meta");
        for at in 0..fs::read(&path).unwrap().len() {
            edit(&path, |bytes| bytes[at] ^= 2);
            assert!(crate::snapshot::read(&dir.path().join("s0")).is_err(), "byte {at}");
            edit(&path, |bytes| bytes[at] ^= 2);
        }
    });
}
