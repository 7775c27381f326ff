//! Failures of the log.
//!
//! Guarantees that an unsupported format or a full disk is never reported as corruption, because
//! the remedy for corruption is to delete the node's data. Also guarantees that nothing is written
//! after the first failure.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use aspen_core::codec::CodecError;

use super::entry_codec::EntryError;
use crate::error::{StoreError, chain};

/// The reason that the log failed. It is unset until a failure occurs.
pub type Failure = Arc<OnceLock<String>>;

/// Runs `work` unless the log has already failed. Any failure is permanent.
pub fn guarded(
    failure: &Failure,
    work: impl FnOnce() -> Result<(), StoreError>,
) -> Result<(), String> {
    if let Some(failure) = failure.get() {
        return Err(failure.clone());
    }
    let Err(error) = work().map_err(|error| chain(&error)) else { return Ok(()) };
    let error = format!("{error}; the log will reject writes until this node restarts");
    tracing::error!("{error}");
    Err(failure.get_or_init(|| error).clone())
}

/// Classifies a failure of the log as an unsupported format, corruption or an I/O error.
pub fn log_error(
    what: &'static str,
    path: impl Into<PathBuf>,
    error: impl Into<redb::Error>,
) -> StoreError {
    use redb::Error::{Corrupted, Io, TableDoesNotExist, UpgradeRequired};
    let is_format = |error: &io::Error| {
        error.get_ref().is_some_and(|cause| {
            matches!(cause.downcast_ref(), Some(CodecError::Format { .. }))
                || matches!(cause.downcast_ref(), Some(EntryError::Format { .. }))
        })
    };
    let path = path.into();
    match error.into() {
        Io(error) if is_format(&error) => StoreError::LogFormat { path, source: error.into() },
        error @ UpgradeRequired(_) => StoreError::LogFormat { path, source: error.into() },
        Io(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
            StoreError::LogCorrupt { path, source: error.into() }
        }
        error @ (Corrupted(_) | TableDoesNotExist(_)) => {
            StoreError::LogCorrupt { path, source: error.into() }
        }
        error => StoreError::LogStorage { what, path, source: Box::new(error) },
    }
}

/// Returns the error for stored data that is invalid.
pub fn corrupt(what: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}
