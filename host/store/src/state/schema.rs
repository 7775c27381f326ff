//! The SQLite database of a shard's state: its tables and its settings.
//!
//! Guarantees that a file is rejected unless it holds a complete state of this shard: files are
//! created under a temporary name and renamed when complete. Applying entries never calls fsync,
//! because the Raft log provides durability. Files that must be durable are synced explicitly (see
//! `sqlite_state.rs`).
//!
//! Out of scope: row contents (`meta.rs`, `records.rs`, `view.rs`, `resident_store.rs`).

use std::path::Path;

use aspen_core::ids::Revision;
use aspen_core::placement::ShardRouter;
use aspen_core::state::{ChangeLog, Header};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, FileControl, OpenFlags};

use super::error::StateFileError;
use super::meta::{CHANGE_LOG, HORIZON, MEMBERSHIP, OWNER, Owner, PROGRESS, Progress, put};
use super::vfs::{CHECKSUM_BYTES, PAGE_BYTES, checksum_vfs};
use crate::limits::STATE_LOCK_WAIT;
use crate::types::StoredMembership;

/// Prepared statement cache size per connection. Large enough for every statement.
const STATEMENTS_MAX: usize = 64;

/// "ASPN", which identifies the database to tools such as `file`.
const APPLICATION_ID: i32 = 0x4153_504e;

/// The schema's format version.
const FORMAT: i32 = 6;

/// Reads use the `record` view, which joins `kv` with the values in `large`.
const TABLES: &str = "
    CREATE TABLE kv (key BLOB PRIMARY KEY, value BLOB, version INTEGER NOT NULL,
        create_revision INTEGER NOT NULL, mod_revision INTEGER NOT NULL,
        lease INTEGER NOT NULL) STRICT, WITHOUT ROWID;
    CREATE TABLE large (key BLOB PRIMARY KEY, value BLOB NOT NULL) STRICT;
    CREATE VIEW record AS SELECT key,
        coalesce(value, (SELECT large.value FROM large WHERE large.key = kv.key)) AS value,
        version, create_revision, mod_revision, lease FROM kv;
    CREATE INDEX kv_lease ON kv (lease) WHERE lease != 0;
    CREATE TABLE lease (id INTEGER PRIMARY KEY, ttl_ms INTEGER NOT NULL, due INTEGER NOT NULL,
        is_private INTEGER NOT NULL, owner INTEGER NOT NULL, anchor INTEGER) STRICT;
    CREATE TABLE tombstone (id INTEGER PRIMARY KEY, key BLOB NOT NULL,
        revision INTEGER NOT NULL) STRICT;
    CREATE TABLE prepared (txn BLOB PRIMARY KEY, row BLOB NOT NULL) STRICT;
    CREATE TABLE decision (txn BLOB PRIMARY KEY, row BLOB NOT NULL) STRICT;
    CREATE TABLE upload (id BLOB PRIMARY KEY, row BLOB NOT NULL) STRICT;
    CREATE TABLE component (hash BLOB PRIMARY KEY, bytes BLOB NOT NULL) STRICT;
    CREATE TABLE alias (name TEXT PRIMARY KEY, row BLOB NOT NULL) STRICT, WITHOUT ROWID;
    CREATE TABLE session (id INTEGER PRIMARY KEY, caller BLOB NOT NULL, used INTEGER NOT NULL,
        floor INTEGER NOT NULL, owner INTEGER NOT NULL) STRICT;
    CREATE TABLE outcome (id INTEGER PRIMARY KEY, outcomes BLOB NOT NULL) STRICT;
    CREATE TABLE meta (name TEXT PRIMARY KEY, value BLOB NOT NULL) STRICT, WITHOUT ROWID;
    CREATE TABLE changes (last INTEGER PRIMARY KEY, time INTEGER NOT NULL,
        segment INTEGER NOT NULL, start INTEGER NOT NULL, bytes INTEGER NOT NULL,
        hash INTEGER NOT NULL) STRICT;
    CREATE TABLE quota (prefix BLOB PRIMARY KEY, row BLOB NOT NULL) STRICT;";

/// Creates an empty state at `path`, which must not exist.
pub fn create(path: &Path, owner: &Owner, router: ShardRouter) -> Result<(), StateFileError> {
    let db = connect(path, OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE)?;
    db.pragma_update(None, "page_size", PAGE_BYTES as i64)?;
    db.file_control(Some(c"main"), FileControl::ReserveBytes(&mut (CHECKSUM_BYTES as i32)))?;
    db.execute_batch("BEGIN")?;
    db.execute_batch(TABLES)?;
    db.pragma_update(None, "application_id", APPLICATION_ID)?;
    db.pragma_update(None, "user_version", stored_format(FORMAT))?;
    put(&db, OWNER, owner)?;
    put(
        &db,
        PROGRESS,
        &Progress { header: Header { router, ..Header::default() }, applied: None },
    )?;
    put(&db, MEMBERSHIP, &StoredMembership::default())?;
    put(&db, HORIZON, &Revision::default())?;
    put(&db, CHANGE_LOG, &ChangeLog::default())?;
    db.execute_batch("COMMIT")?;
    close(db)
}

/// Encodes a format version with its bitwise complement in the upper half. This distinguishes a
/// corrupt file from one written by another version, which this binary must not modify.
fn stored_format(format: i32) -> i32 {
    format | (!format & 0xffff) << 16
}

/// Opens a state for writing.
pub fn open(path: &Path) -> Result<Connection, StateFileError> {
    let db = connect(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    check_format(&db)?;
    db.pragma_update(None, "journal_mode", "wal")?;
    db.pragma_update(None, "synchronous", "normal")?;
    // On macOS, a plain fsync does not flush the drive's cache. Other systems ignore this setting.
    db.pragma_update(None, "fullfsync", true)?;
    db.pragma_update(None, "wal_autocheckpoint", 0)?;
    // Truncate the WAL after a checkpoint, so that its length reflects the amount of data not yet
    // checkpointed.
    db.pragma_update(None, "journal_size_limit", 0)?;
    // Every checkpoint needs a marker.
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    Ok(db)
}

/// Copies as much of the write-ahead log into the database as active readers allow, without
/// syncing. The caller must have the state open and must sync the database before the next write.
pub fn copy_wal_unsynced(path: &Path) -> Result<(), StateFileError> {
    let db = connect(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    db.pragma_update(None, "synchronous", "off")?;
    db.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(()))?;
    close(db)
}

/// Fails unless the state has the format that this binary reads.
pub fn check_format(db: &Connection) -> Result<(), StateFileError> {
    let stored: i32 = db.pragma_query_value(None, "user_version", |row| row.get(0))?;
    let format = stored & 0xffff;
    // SQLite treats a file as an empty database if it was emptied, or truncated and then extended.
    if format == 0 || stored != stored_format(format) {
        return Err(StateFileError::Content { what: "the format version" });
    }
    if format == FORMAT { Ok(()) } else { Err(StateFileError::Format { format, expected: FORMAT }) }
}

/// Limits a connection's page cache.
pub fn set_cache_size(db: &Connection, bytes: u64) -> Result<(), StateFileError> {
    Ok(db.pragma_update(None, "cache_size", -(bytes >> 10).cast_signed())?)
}

/// Opens a state for reading.
pub fn open_read_only(path: &Path) -> Result<Connection, StateFileError> {
    connect(path, OpenFlags::SQLITE_OPEN_READ_ONLY)
}

/// Closes a connection and returns any error.
pub fn close(db: Connection) -> Result<(), StateFileError> {
    db.flush_prepared_statement_cache();
    db.close().map_err(|(_, source)| StateFileError::Sqlite { source })
}

fn connect(path: &Path, flags: OpenFlags) -> Result<Connection, StateFileError> {
    // SQLite interprets a path that begins with `file:` as a URI.
    let path = Path::new(".").join(path);
    let flags = flags | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let db = Connection::open_with_flags_and_vfs(path, flags, checksum_vfs())?;
    db.busy_timeout(STATE_LOCK_WAIT)?;
    db.set_prepared_statement_cache_capacity(STATEMENTS_MAX);
    db.pragma_update(None, "temp_store", "memory")?;
    Ok(db)
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::state::meta::get;
    use crate::tests::{ME, SHARD};

    pub const OWNER: Owner = Owner { identity: ME, shard: SHARD };

    #[test]
    fn storage_state_from_a_newer_binary_is_not_reported_as_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        create(&path, &OWNER, Default::default()).unwrap();
        let db = open(&path).unwrap();
        assert_eq!(get::<Owner>(&db, super::OWNER).unwrap(), OWNER);
        let stored = |format: i32| db.pragma_update(None, "user_version", format).unwrap();
        for format in [FORMAT + 1, FORMAT + 2] {
            stored(stored_format(format));
            let error = open(&path).unwrap_err();
            assert!(
                matches!(error, StateFileError::Format { format: found, .. } if found == format)
            );
            assert!(!error.is_corruption());
        }
        for corrupt in [0, FORMAT, stored_format(FORMAT) ^ 0x55, stored_format(FORMAT) ^ 0x55_0000]
        {
            stored(corrupt);
            assert!(open(&path).unwrap_err().is_corruption(), "{corrupt:x}");
        }
    }
}
