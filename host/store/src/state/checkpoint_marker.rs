//! Detects a write-ahead log that has lost frames that a checkpoint had begun to copy.
//!
//! SQLite discards a WAL from its first invalid frame on. That normally leaves an older state, from
//! which Raft continues. After an unfinished checkpoint, it leaves a mix of old and new pages, all
//! with valid checksums. Guarantees that such a state is reported as corrupt.

use std::path::Path;

use aspen_core::codec::{decode, encode};
use rusqlite::Connection;
use snafu::ensure;

use super::error::{CheckSnafu, StateFileError};
use crate::error::StoreError;
use crate::files::{self, CHECKPOINT_SUFFIX};
use crate::types::LogId;

/// Records that the synced WAL of `database` reaches `applied`, and whether all of it is durable in
/// the database. A disk without space for the marker still needs its checkpoints.
pub fn write(database: &Path, applied: Option<LogId>, is_copied: bool) -> Result<(), StoreError> {
    let path = files::with_suffix(database, CHECKPOINT_SUFFIX);
    let content = encode(&(applied.map(|it| it.index), is_copied));
    files::replace(&path, &content).or_else(|_| files::remove(&path))
}

/// Removes the marker once the WAL is empty.
pub fn remove(database: &Path) -> Result<(), StoreError> {
    files::remove(&files::with_suffix(database, CHECKPOINT_SUFFIX))
}

/// Checks a newly opened state, whose last entry is `applied`.
pub fn check(db: &Connection, path: &Path, applied: Option<LogId>) -> Result<(), StateFileError> {
    let Some((synced, is_copied)) = read(path)? else { return Ok(()) };
    let is_whole = applied.map(|it| it.index) >= synced && (is_copied || frames(db)?.0 > 0);
    ensure!(is_whole, CheckSnafu { report: "the write-ahead log has lost checkpointed frames" });
    Ok(())
}

/// Returns the number of committed frames in the WAL, and how many of them have been copied.
pub fn frames(db: &Connection) -> Result<(i64, i64), rusqlite::Error> {
    db.query_row("PRAGMA wal_checkpoint(NOOP)", [], |row| Ok((row.get(1)?, row.get(2)?)))
}

/// Returns true if SQLite would skip frames of an unfinished checkpoint, whose sync may have
/// failed. It forgets which frames it has copied once the database's last connection is closed.
pub fn skips_frames(db: &Connection, path: &Path) -> Result<bool, StateFileError> {
    let is_unfinished = matches!(read(path)?, Some((_, false)));
    Ok(is_unfinished && frames(db)?.1 > 0)
}

/// Returns the arguments of the last [`write`], with the entry as its index.
fn read(database: &Path) -> Result<Option<(Option<u64>, bool)>, StoreError> {
    let content = files::read_if_present(&files::with_suffix(database, CHECKPOINT_SUFFIX))?;
    Ok(content.and_then(|content| decode(&content).ok()))
}
