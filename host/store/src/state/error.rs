//! Errors that make a state database unusable.
//!
//! Distinguishes corruption, which triggers a rebuild, from I/O failures and from files that this
//! binary must not modify.

use aspen_core::codec::{CodecError, FORMAT_REMEDY};
use aspen_core::view::HostError;
use rusqlite::ErrorCode;
use snafu::Snafu;

use crate::error::{StoreError, chain};

/// The reason why a database cannot be used.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum StateFileError {
    /// SQLite returned an error.
    #[snafu(display("{source}"), context(false))]
    Sqlite { source: rusqlite::Error },
    /// A change log segment could not be read or written.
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
        let report = std::error::Error::source(fault).map(ToString::to_string);
        Self::Check { report: report.unwrap_or_default() }
    }

    /// Returns true if the file is corrupt, as opposed to unreadable or incompatible.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Content { .. } | Self::Check { .. } => true,
            Self::Format { .. } | Self::RowFormat { .. } => false,
            Self::Segment { error } => error.is_missing_data(),
            Self::Sqlite { source } => {
                let code = source.sqlite_error_code();
                let corruption = [ErrorCode::DatabaseCorrupt, ErrorCode::NotADatabase];
                // An error without a code indicates a column type mismatch. `Unknown` indicates a
                // missing table or column.
                code.is_none_or(|code| corruption.contains(&code) || code == ErrorCode::Unknown)
            }
        }
    }
}
