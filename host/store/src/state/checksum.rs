//! Row checksums and integer encoding.
//!
//! SQLite detects malformed pages but not corrupt values. Every row therefore has a checksum
//! (`sum`) that is verified on each read, and a replica stops rather than use corrupt data.
//!
//! Unsigned 64-bit integers are bit-cast to SQLite's signed integers. No query depends on the order
//! of a value that may exceed 63 bits.

use std::hash::Hasher;

use aspen_core::view::Record;
use rusqlite::Row;
use seahash::SeaHasher;
use snafu::Snafu;

/// Returns a row's checksum as stored in SQLite: seahash over the blob columns with their lengths,
/// then the integer columns. All integers are 8 bytes, little-endian.
pub fn sum(blobs: &[&[u8]], numbers: &[u64]) -> i64 {
    let mut hasher = SeaHasher::default();
    for blob in blobs {
        hasher.write_u64(blob.len() as u64);
        hasher.write(blob);
    }
    numbers.iter().for_each(|number| hasher.write_u64(*number));
    hasher.finish().cast_signed()
}

/// Returns the checksum of a key's row.
pub fn record_sum(key: &[u8], record: &Record) -> i64 {
    let Record { value, version, create_revision, mod_revision, lease } = record;
    let numbers = [version.get(), create_revision.get(), mod_revision.get(), lease.get()];
    sum(&[key, value.as_bytes()], &numbers)
}

/// Compares the checksum stored in column `at` with `sum`.
pub fn compare(row: &Row<'_>, at: usize, sum: &i64) -> Result<(), rusqlite::Error> {
    if row.get::<_, i64>(at)? == *sum { Ok(()) } else { Err(corrupt(at, SumError)) }
}

/// Reads an unsigned 64-bit integer that was stored as a signed one.
pub fn number(row: &Row<'_>, at: usize) -> Result<u64, rusqlite::Error> {
    Ok(row.get::<_, i64>(at)?.cast_unsigned())
}

/// Creates the error for a column with invalid content.
pub fn corrupt(
    at: usize,
    error: impl std::error::Error + Send + Sync + 'static,
) -> rusqlite::Error {
    let kind = rusqlite::types::Type::Blob;
    rusqlite::Error::FromSqlConversionFailure(at, kind, Box::new(error))
}

/// The row does not match its checksum.
#[derive(Debug, Snafu)]
#[snafu(display("row checksum mismatch"))]
struct SumError;
