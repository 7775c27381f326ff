//! Errors that make a state database unusable.
//!
//! Distinguishes corruption, which triggers a rebuild, from I/O failures and from files that this
//! binary must not modify.

use std::error::Error;
use std::io;

use aspen_core::codec::{CodecError, FORMAT_REMEDY};
use aspen_core::view::HostError;
use rusqlite::ErrorCode;
use rusqlite::ffi::SQLITE_IOERR_READ;
use snafu::Snafu;

use crate::error::{StoreError, chain};

/// The reason why a database cannot be used.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum StateFileError {
    /// SQLite returned an error.
    #[snafu(display("{}{source}", page_fault(source).unwrap_or_default()))]
    #[snafu(context(false))]
    Sqlite { source: rusqlite::Error },
    /// A change log segment or a marker file could not be read or written.
    #[snafu(display("{}", chain(error)))]
    Segment { error: Box<StoreError> },
    /// SQLite returned bytes that Aspen did not write.
    #[snafu(display("{what} cannot be read"))]
    Content { what: &'static str },
    /// Pages or rows are corrupt.
    #[snafu(display("{report}"))]
    Check { report: String },
    /// A different version of Aspen wrote the file.
    #[snafu(display(
        "file has format {format}, but this binary supports format {expected}: {FORMAT_REMEDY}"
    ))]
    Format { format: i32, expected: i32 },
    /// A different version of Aspen wrote a row.
    #[snafu(display("{source}: {FORMAT_REMEDY}"))]
    RowFormat { source: CodecError },
}

impl From<StoreError> for StateFileError {
    fn from(error: StoreError) -> Self {
        Self::Segment { error: Box::new(error) }
    }
}

impl StateFileError {
    /// Creates a corruption error for an unreadable row.
    pub fn of_row(fault: &HostError) -> Self {
        let report = fault.source().map(ToString::to_string);
        Self::Check { report: report.unwrap_or_default() }
    }

    /// Returns true if the file is corrupt or has a sector that cannot be read.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Content { .. } | Self::Check { .. } => true,
            Self::Format { .. } | Self::RowFormat { .. } => false,
            Self::Segment { error } => error.is_missing_data(),
            Self::Sqlite { source } => {
                let code = source.sqlite_error_code();
                // An error without a code indicates a column type mismatch. `Unknown` indicates a
                // missing table or column.
                page_fault(source).is_some() || code.is_none_or(|code| code == ErrorCode::Unknown)
            }
        }
    }
}

/// Returns true if an error or one of its causes reports a corrupt state or snapshot.
pub fn is_corruption(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |it| (*it).source()).any(|it| {
        it.downcast_ref().and_then(page_fault).is_some()
            || matches!(it.downcast_ref(), Some(StoreError::SnapshotCorrupt { .. }))
            || it.downcast_ref().is_some_and(StoreError::is_missing_data)
            || it.downcast_ref().is_some_and(StateFileError::is_corruption)
            || it.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::InvalidData)
    })
}

/// Returns the prefix for the message of an error that one of a database's pages has caused.
fn page_fault(error: &rusqlite::Error) -> Option<&'static str> {
    let error = error.sqlite_error()?;
    match error.code {
        ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase => Some("a page is corrupt: "),
        _ if error.extended_code.get() == SQLITE_IOERR_READ => Some("a page cannot be read: "),
        _ => None,
    }
}

/// Converts an error for openraft, which keeps only the message. Preserves [`is_corruption`].
pub fn to_io_error(context: &str, error: &(dyn Error + 'static)) -> io::Error {
    let kind = if is_corruption(error) { io::ErrorKind::InvalidData } else { io::ErrorKind::Other };
    io::Error::new(kind, format!("{context}{}", chain(error)))
}
