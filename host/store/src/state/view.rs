//! Reading a shard's state through one SQLite connection.
//!
//! Guarantees the same order and content as [`aspen_core::state::Model`]. The connection's owner
//! holds a transaction, so all reads see one revision. `records.rs` writes these rows.

use std::ops::Range;
use std::sync::Arc;

use aspen_core::codec::decode;
use aspen_core::ids::{ComponentHash, LeaseId, Name, Revision, Version};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::view::{Alias, Components, HostError, Record, View};
use bytes::Bytes;
use rusqlite::{Connection, Row};

use super::error::StateFileError;
use super::row::{blob, corrupt, first_row, number};

const GET: &str = "SELECT key, value, version, create_revision, mod_revision, lease FROM \
    record WHERE key = ?1";

/// Returns the key or its successor, whose value is not read.
const SEEK: &str = "SELECT key, CASE WHEN key = ?1 THEN value END, version, create_revision, \
    mod_revision, lease FROM record WHERE key >= ?1 ORDER BY key LIMIT 1";

/// Every key sorts after the empty key, so the empty key serves as the start of a range with no
/// lower bound.
const SCANS: [&str; 2] = [
    "SELECT key, value, version, create_revision, mod_revision, lease FROM record
     WHERE key >= ?1 AND key < ?2 ORDER BY key",
    "SELECT key, value, version, create_revision, mod_revision, lease FROM record
     WHERE key >= ?1 AND key < ?2 ORDER BY key DESC",
];

const KEY_SCANS: [&str; 2] = [
    "SELECT key FROM kv WHERE key >= ?1 AND key < ?2 ORDER BY key",
    "SELECT key FROM kv WHERE key >= ?1 AND key < ?2 ORDER BY key DESC",
];

/// A view that reads from a SQLite connection.
pub struct SqliteView<'a>(pub &'a Connection);

type RowResult<T> = Result<T, StateFileError>;

impl SqliteView<'_> {
    /// Returns a key's record or, if the key is absent, the next key.
    pub fn seek(&self, key: &Key) -> Result<Result<Record, Option<Key>>, HostError> {
        let found = first_row(self.0, SEEK, [key.as_bytes()], |row| match blob(row, 0)? {
            found if found == key.as_bytes() => record(row).map(Ok),
            next => Ok(Err(Some(Key::new(next).map_err(corrupt)?))),
        });
        Ok(found.map_err(|error| HostError::new("reading a key", error))?.unwrap_or(Err(None)))
    }
}

impl View for SqliteView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        first_row(self.0, GET, [key.as_bytes()], record)
            .map_err(|error| HostError::new("reading a key", error))
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        let mut scan = || -> RowResult<()> {
            let mut statement = self.0.prepare_cached(SCANS[usize::from(reverse)])?;
            let mut rows = statement.query((&range.start[..], range.limit()))?;
            while let Some(row) = rows.next()? {
                let record = record(row)?;
                if !visit(blob(row, 0)?, record) {
                    break;
                }
            }
            Ok(())
        };
        scan().map_err(|error| HostError::new("scanning keys", error))
    }

    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        let mut scan = || -> RowResult<()> {
            let mut statement = self.0.prepare_cached(KEY_SCANS[usize::from(reverse)])?;
            let mut rows = statement.query((&range.start[..], range.limit()))?;
            while let Some(row) = rows.next()? {
                if !visit(blob(row, 0)?) {
                    break;
                }
            }
            Ok(())
        };
        scan().map_err(|error| HostError::new("scanning keys", error))
    }

    fn scan_tombstones(
        &self,
        visit: &mut dyn FnMut(&[u8], Revision) -> bool,
    ) -> Result<(), HostError> {
        let mut scan = || -> RowResult<()> {
            let sql = "SELECT key, revision FROM tombstone ORDER BY id DESC";
            let mut statement = self.0.prepare_cached(sql)?;
            let mut rows = statement.query([])?;
            while let Some(row) = rows.next()? {
                if !visit(blob(row, 0)?, Revision::new(number(row, 1)?)) {
                    break;
                }
            }
            Ok(())
        };
        scan().map_err(|error| HostError::new("reading tombstones", error))
    }

    fn components(&self) -> &dyn Components {
        self
    }
}

impl Components for SqliteView<'_> {
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError> {
        let sql = "SELECT bytes FROM component WHERE hash = ?1";
        let bytes = first_row(self.0, sql, [hash.as_bytes()], |row| Ok(blob(row, 0)?.to_vec()))
            .map_err(|error| HostError::new("reading a component", error))?;
        match bytes.map(Bytes::from) {
            // A component's hash also serves as its checksum.
            Some(bytes) if ComponentHash::of(&bytes) != *hash => {
                let report = "content hash mismatch".into();
                Err(HostError::new("reading a component", StateFileError::Check { report }))
            }
            bytes => Ok(bytes),
        }
    }

    fn component_size(&self, hash: &ComponentHash) -> Result<Option<usize>, HostError> {
        // SQLite takes the length of a blob from the row's header.
        let sql = "SELECT length(bytes) FROM component WHERE hash = ?1";
        first_row(self.0, sql, [hash.as_bytes()], |row| Ok(row.get::<_, u32>(0)? as usize))
            .map_err(|error| HostError::new("looking up a component", error))
    }

    fn component_part(
        &self,
        hash: &ComponentHash,
        range: Range<usize>,
    ) -> Result<Option<Bytes>, HostError> {
        let sql = "SELECT substr(bytes, ?2 + 1, ?3) FROM component WHERE hash = ?1";
        // No component is this large.
        let [start, length] = [range.start, range.len()].map(|it| it.min(1 << 30) as u32);
        let part = |row: &Row<'_>| Ok(Bytes::copy_from_slice(blob(row, 0)?));
        first_row(self.0, sql, (hash.as_bytes(), start, length), part)
            .map_err(|error| HostError::new("reading a component", error))
    }

    fn alias(&self, name: &Name) -> Result<Option<Arc<Alias>>, HostError> {
        let sql = "SELECT name, row FROM alias WHERE name = ?1";
        first_row(self.0, sql, [name.as_str()], |row| Ok(alias(row)?.1))
            .map_err(|error| HostError::new("reading an alias", error))
    }

    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError> {
        let list = || -> RowResult<Vec<(Name, Arc<Alias>)>> {
            let sql = "SELECT name, row FROM alias ORDER BY name";
            self.0.prepare_cached(sql)?.query_and_then([], alias)?.collect()
        };
        list().map_err(|error| HostError::new("listing aliases", error))
    }
}

/// Decodes a row returned by [`GET`] or [`SCANS`], excluding its key.
fn record(row: &Row<'_>) -> RowResult<Record> {
    let value = blob(row, 1)?;
    Ok(Record {
        value: Value::new(value).map_err(corrupt)?,
        version: Version::new(number(row, 2)?),
        create_revision: Revision::new(number(row, 3)?),
        mod_revision: Revision::new(number(row, 4)?),
        lease: LeaseId::new(number(row, 5)?),
    })
}

fn alias(row: &Row<'_>) -> RowResult<(Name, Arc<Alias>)> {
    let (name, bytes): (String, Vec<u8>) = (row.get(0)?, row.get(1)?);
    let alias = decode(&bytes).map_err(corrupt)?;
    Ok((Name::new(name).map_err(corrupt)?, Arc::new(alias)))
}
