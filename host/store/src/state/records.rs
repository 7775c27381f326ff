//! Writing the rows of keys, tombstones, components and aliases.
//!
//! Large values are stored in a separate table (`large`) instead of inline in `kv`. Out of scope:
//! the enclosing transaction (`sqlite_state.rs`) and memory-resident rows (`resident_store.rs`).
//! `view.rs` reads these rows.

use aspen_core::ids::ComponentHash;
use aspen_core::key::Key;
use aspen_core::state::Tombstones;
use aspen_core::view::Record;
use bytes::Bytes;
use rusqlite::{Connection, ToSql};

use super::error::StateFileError;
use super::row::{execute, first_row, number};
use crate::limits::{FLUSH_CHARGE_BYTES, INLINE_BYTES_MAX};
use crate::memtable::Memtables;
use crate::throttle::{IoThrottle, Yielder};

const SET: &str = "INSERT OR REPLACE INTO kv VALUES (?1, ?2, ?3, ?4, ?5, ?6)";

const SET_LARGE: &str = "INSERT INTO large VALUES (?1, ?2)
    ON CONFLICT (key) DO UPDATE SET value = excluded.value";

/// Stores records, and removes each key whose record is `None`. Each key may appear only once. A
/// key to be removed might be absent from the file if it was created since the last flush.
pub fn write<'a>(
    db: &Connection,
    records: impl Iterator<Item = (&'a Key, &'a Option<Record>)>,
    throttle: &IoThrottle,
) -> Result<(), StateFileError> {
    let mut set = db.prepare_cached(SET)?;
    let mut set_large = db.prepare_cached(SET_LARGE)?;
    let mut remove = db.prepare_cached("DELETE FROM kv WHERE key = ?1")?;
    let mut remove_large = db.prepare_cached("DELETE FROM large WHERE key = ?1")?;
    let had_large = db.prepare_cached("SELECT 1 FROM large")?.exists([])?;
    let mut uncharged = 0;
    let mut yielder = Yielder::new();
    for (key, record) in records {
        yielder.yield_if_due();
        let key = key.as_bytes();
        let value = record.as_ref().map_or(&[][..], |record| record.value.as_bytes());
        uncharged += value.len() as u64;
        if uncharged >= FLUSH_CHARGE_BYTES {
            throttle.acquire(std::mem::take(&mut uncharged));
        }
        let is_large = record.is_some() && key.len() + value.len() > INLINE_BYTES_MAX;
        if is_large {
            set_large.execute([key, value])?;
        } else if had_large {
            remove_large.execute([key])?;
        }
        match record {
            Some(record) => set.execute((
                key,
                (!is_large).then_some(value),
                record.version.get().cast_signed(),
                record.create_revision.get().cast_signed(),
                record.mod_revision.get().cast_signed(),
                record.lease.get().cast_signed(),
            ))?,
            None => remove.execute([key])?,
        };
    }
    throttle.acquire(uncharged);
    Ok(())
}

/// Appends the tombstones of `memtables`, and removes those that no replica reads any longer.
pub fn write_tombstones(db: &Connection, memtables: &Memtables) -> Result<(), StateFileError> {
    let count: usize = memtables.oldest_first().map(|memtable| memtable.tombstones.len()).sum();
    if count == 0 {
        return Ok(());
    }

    // Like the rest of a flush, this must be idempotent.
    let sql = "SELECT revision FROM tombstone ORDER BY id DESC LIMIT 1";
    let stored = first_row(db, sql, [], |row| Ok(number(row, 0)?))?.unwrap_or(0);

    let all = memtables.oldest_first().flat_map(|memtable| &memtable.tombstones);
    let mut append = db.prepare_cached("INSERT INTO tombstone (key, revision) VALUES (?1, ?2)")?;
    let mut yielder = Yielder::new();
    for (key, revision) in all.skip(count.saturating_sub(Tombstones::STORED)) {
        yielder.yield_if_due();
        if revision.get() > stored {
            append.execute((key.as_bytes(), revision.get().cast_signed()))?;
        }
    }

    // SQLite numbers the rows consecutively, because the last one is never deleted.
    let trim = "DELETE FROM tombstone WHERE id <= (SELECT max(id) FROM tombstone) - ?1";
    execute(db, trim, [Tombstones::STORED as i64])
}

/// Stores a component, or removes it.
pub fn write_component(
    db: &Connection,
    hash: &ComponentHash,
    bytes: Option<&Bytes>,
) -> Result<(), StateFileError> {
    let hash = hash.as_bytes();
    match bytes {
        Some(bytes) => {
            execute(db, "INSERT OR IGNORE INTO component VALUES (?1, ?2)", (hash, &bytes[..]))
        }
        None => execute(db, "DELETE FROM component WHERE hash = ?1", [hash]),
    }
}

/// Stores or deletes a row of a table whose columns are an id and a blob. `column`
/// is the name of the id column.
pub fn write_row(
    db: &Connection,
    table: &str,
    column: &str,
    id: impl ToSql,
    row: Option<Bytes>,
) -> Result<(), StateFileError> {
    let Some(row) = row else {
        return execute(db, &format!("DELETE FROM {table} WHERE {column} = ?1"), [&id]);
    };
    let sql = format!("INSERT OR REPLACE INTO {table} VALUES (?1, ?2)");
    execute(db, &sql, (&id, &row[..]))
}
