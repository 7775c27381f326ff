//! Checks an entire state for corruption, before a repair or on request.

use std::path::Path;

use aspen_core::ids::ComponentHash;
use aspen_core::key::KeyRange;
use aspen_core::view::{Components, HostError, View};
use rusqlite::Connection;

use super::error::{CheckSnafu, StateFileError};
use super::meta::{OWNER, Owner, PROGRESS, Progress, get};
use super::resident_store::ResidentStore;
use super::schema;
use super::view::SqliteView;
use super::{change_index, checkpoint_marker};
use crate::files::directory_of;

/// Checks the file at `path` and its change log for corruption without modifying them. Returns its
/// owner and apply progress.
pub fn examine(path: &Path) -> Result<(Owner, Progress), StateFileError> {
    let db = schema::open_read_only(path)?;
    check(&db)?;
    change_index::check(&db, directory_of(path))?;
    let found: (Owner, Progress) = (get(&db, OWNER)?, get(&db, PROGRESS)?);
    checkpoint_marker::check(&db, path, found.1.applied)?;
    schema::close(db)?;
    Ok(found)
}

/// Scans the whole file for corrupt pages and rows. The change log is checked separately.
pub fn check(db: &Connection) -> Result<(), StateFileError> {
    schema::check_format(db)?;
    // Use `integrity_check` because, unlike `quick_check`, it compares indexes with their tables.
    let report: String = db.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0))?;
    if report != "ok" {
        return CheckSnafu { report }.fail();
    }
    let rows = SqliteView(db).scan(&KeyRange::stored(), false, &mut |_, _| true);
    rows.map_err(|fault| StateFileError::of_row(&fault))?;
    check_small_tables(db)
}

/// Reads everything except the records and the change log.
pub fn check_small_tables(db: &Connection) -> Result<(), StateFileError> {
    ResidentStore::load(db)?;
    let tombstones = SqliteView(db).scan_tombstones(&mut |_, _| true);
    tombstones.map_err(|fault| StateFileError::of_row(&fault))?;
    let read = SqliteView(db).aliases().and_then(|_| check_components(db));
    read.map_err(|fault| StateFileError::of_row(&fault))
}

/// Reads every component. Reading a component verifies its hash.
fn check_components(db: &Connection) -> Result<(), HostError> {
    let hashes = || -> Result<Vec<ComponentHash>, rusqlite::Error> {
        let mut statement = db.prepare("SELECT hash FROM component ORDER BY hash")?;
        let rows = statement.query_map([], |row| Ok(ComponentHash::new(row.get(0)?)))?;
        rows.collect()
    };
    let hashes = hashes().map_err(|error| HostError::new("listing components", error))?;
    hashes.iter().try_for_each(|hash| SqliteView(db).component(hash).map(|_| ()))
}
