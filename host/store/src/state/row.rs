//! Row access, row checksums and integer encoding.
//!
//! SQLite detects malformed pages but not corrupt values. Every row therefore has a checksum
//! (`sum`) that is verified on each read, and a replica stops rather than use corrupt data.
//!
//! Unsigned 64-bit integers are bit-cast to SQLite's signed integers. No query depends on the order
//! of a value that may exceed 63 bits.

use aspen_core::view::Record;
use rusqlite::{Connection, Params, Row};
use snafu::ensure;

use super::error::{CheckSnafu, StateFileError};

/// Returns a row's checksum as stored in SQLite: seahash over the blob columns with their lengths,
/// then the integer columns. All integers are 8 bytes, little-endian.
pub fn sum(blobs: &[&[u8]], numbers: &[u64]) -> i64 {
    // Copying is faster than the streaming hasher, which is slow on unaligned input.
    let size = blobs.iter().map(|blob| 8 + blob.len()).sum::<usize>() + size_of_val(numbers);
    let mut bytes = Vec::with_capacity(size);
    for blob in blobs {
        bytes.extend((blob.len() as u64).to_le_bytes());
        bytes.extend_from_slice(blob);
    }
    numbers.iter().for_each(|number| bytes.extend(number.to_le_bytes()));
    seahash::hash(&bytes).cast_signed()
}

/// Returns the checksum of a key's row.
pub fn record_sum(key: &[u8], record: &Record) -> i64 {
    let Record { value, version, create_revision, mod_revision, lease } = record;
    let numbers = [version.get(), create_revision.get(), mod_revision.get(), lease.get()];
    sum(&[key, value.as_bytes()], &numbers)
}

/// Compares the checksum stored in column `at` with `sum`.
pub fn compare(row: &Row<'_>, at: usize, sum: &i64) -> Result<(), StateFileError> {
    ensure!(row.get::<_, i64>(at)? == *sum, CheckSnafu { report: "row checksum mismatch" });
    Ok(())
}

/// Reads an unsigned 64-bit integer that was stored as a signed one.
pub fn number(row: &Row<'_>, at: usize) -> Result<u64, rusqlite::Error> {
    Ok(row.get::<_, i64>(at)?.cast_unsigned())
}

/// Reads a blob or text column without copying it.
pub fn blob<'a>(row: &'a Row<'_>, at: usize) -> Result<&'a [u8], StateFileError> {
    row.get_ref(at)?.as_bytes().map_err(corrupt)
}

/// Creates the error for a column with invalid content.
pub fn corrupt(error: impl std::error::Error) -> StateFileError {
    StateFileError::Check { report: format!("invalid row: {error}") }
}

/// Runs a statement that returns no rows.
pub fn execute(db: &Connection, sql: &str, params: impl Params) -> Result<(), StateFileError> {
    Ok(db.prepare_cached(sql)?.execute(params).map(drop)?)
}

/// Decodes the first row of a query, if there is one.
pub fn first_row<T>(
    db: &Connection,
    sql: &str,
    params: impl Params,
    read: impl FnOnce(&Row<'_>) -> Result<T, StateFileError>,
) -> Result<Option<T>, StateFileError> {
    db.prepare_cached(sql)?.query(params)?.next()?.map(read).transpose()
}
