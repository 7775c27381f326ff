//! Row access and integer encoding.
//!
//! Unsigned 64-bit integers are bit-cast to SQLite's signed integers. No query depends on the order
//! of a value that may exceed 63 bits.

use rusqlite::{Connection, Params, Row};

use super::error::StateFileError;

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
