//! Change sets on disk, stored in revision order in rows of a few tens of KiB.
//!
//! Each row stores the highest timestamp so far, so row timestamps are monotonic even if change set
//! timestamps are not. Guarantees that a corrupt row is detected on read. Out of scope: retention
//! (`aspen_core::state::ChangeLog`) and unflushed change sets (`memtable/change_tail.rs`).

use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::codec::decode;
use aspen_core::ids::{Revision, Timestamp};
use aspen_core::view::HostError;
use rusqlite::{Connection, OptionalExtension, Row};

use super::checksum::{compare, corrupt, sum};
use crate::limits::{CHANGE_ROW_BYTES, EXPIRED_CHANGE_ROWS_MAX};
use crate::memtable::ChangeBatch;
use crate::throttle::IoThrottle;

/// Appends change sets, which must directly follow those already in the file.
pub fn append(
    db: &Connection,
    batches: &[Arc<ChangeBatch>],
    throttle: &IoThrottle,
) -> Result<(), rusqlite::Error> {
    if batches.is_empty() {
        return Ok(());
    }
    let sql = "SELECT time FROM changes ORDER BY last DESC LIMIT 1";
    let latest: Option<i64> = db.prepare_cached(sql)?.query_row([], |row| row.get(0)).optional()?;
    let mut latest = Timestamp::new(latest.map_or(0, i64::cast_unsigned));
    let (mut row, mut bytes) = (vec![], 0);
    for batch in batches {
        bytes += batch.bytes();
        latest = latest.max(batch.latest);
        row.push(&**batch);
        if bytes >= CHANGE_ROW_BYTES {
            throttle.acquire(bytes as u64);
            write(db, &row, latest)?;
            (row, bytes) = (vec![], 0);
        }
    }
    write(db, &row, latest)
}

fn write(db: &Connection, row: &[&ChangeBatch], latest: Timestamp) -> Result<(), rusqlite::Error> {
    let Some(batch) = row.last() else { return Ok(()) };
    let (revision, time, sets) = (batch.last.get(), latest.get(), ChangeBatch::join(row));
    let sum = sum(&[&sets], &[revision, time]);
    let mut statement = db.prepare_cached("INSERT INTO changes VALUES (?1, ?2, ?3, ?4)")?;
    statement.execute((revision.cast_signed(), time.cast_signed(), sum, &sets[..])).map(|_| ())
}

/// Removes the oldest rows that contain only revisions up to `horizon`. Apply may be waiting for
/// the flush, so the number of rows is capped to keep the deletion within a few tens of
/// milliseconds.
pub fn forget(db: &Connection, horizon: Revision) -> Result<(), rusqlite::Error> {
    let horizon =
        if is_injected(Bug::PruneEarly) { Revision::new(horizon.get() + 100) } else { horizon };
    let sql = "DELETE FROM changes WHERE last IN
        (SELECT last FROM changes WHERE last <= ?1 ORDER BY last LIMIT ?2)";
    let mut statement = db.prepare_cached(sql)?;
    statement.execute((horizon.get().cast_signed(), EXPIRED_CHANGE_ROWS_MAX)).map(|_| ())
}

/// Returns the first stored revision with a timestamp after `time`, if any.
pub fn first_after(db: &Connection, time: Timestamp) -> Result<Option<Revision>, HostError> {
    let find = || -> Result<Option<i64>, rusqlite::Error> {
        let sql = "SELECT last FROM changes WHERE time <= ?1 ORDER BY last DESC LIMIT 1";
        let mut statement = db.prepare_cached(sql)?;
        statement.query_row([time.get().cast_signed()], |row| row.get(0)).optional()
    };
    let found =
        find().map_err(|error| HostError::new("looking up a revision by timestamp", error))?;
    let through = Revision::new(found.map_or(0, i64::cast_unsigned));
    let mut first = None;
    read(db, through, &mut |set| {
        first = (set.time > time).then_some(set.revision);
        first.is_none()
    })?;
    Ok(first)
}

/// Calls `visit` with the change sets after `revision`, oldest first, until it returns false. The
/// first few may belong to earlier revisions. Returns false if `visit` stopped the scan.
pub fn read(
    db: &Connection,
    revision: Revision,
    visit: &mut dyn FnMut(ChangeSet) -> bool,
) -> Result<bool, HostError> {
    let mut read = || -> Result<bool, rusqlite::Error> {
        let sql = "SELECT last, time, sum, sets FROM changes WHERE last > ?1 ORDER BY last";
        let mut statement = db.prepare_cached(sql)?;
        let mut rows = statement.query([revision.get().cast_signed()])?;
        while let Some(row) = rows.next()? {
            let sets: Vec<ChangeSet> = decode(content(row)?).map_err(|error| corrupt(3, error))?;
            for set in sets {
                if !visit(set) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    };
    read().map_err(|error| HostError::new("reading the change log", error))
}

/// Verifies the checksum of every row.
pub fn check(db: &Connection) -> Result<(), HostError> {
    let check = || -> Result<(), rusqlite::Error> {
        let mut statement = db.prepare("SELECT last, time, sum, sets FROM changes")?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            content(row)?;
        }
        Ok(())
    };
    check().map_err(|error| HostError::new("checking the change log", error))
}

/// Verifies a row's checksum and returns its encoded change sets.
fn content<'a>(row: &'a Row<'_>) -> Result<&'a [u8], rusqlite::Error> {
    let numbers = [row.get::<_, i64>(0)?.cast_unsigned(), row.get::<_, i64>(1)?.cast_unsigned()];
    let sets = row.get_ref(3)?.as_blob()?;
    compare(row, 2, &sum(&[sets], &numbers))?;
    Ok(sets)
}
