//! Reclaims disk space by deleting unused change log segments, truncating the WAL and rewriting the
//! file without its free pages.
//!
//! SQLite keeps the pages of deleted rows for reuse, and the WAL grows while a reader holds an old
//! view. Guarantees that a new file is complete and durable before it is renamed into place. The
//! old file remains in use if pending writes interrupt the copy or the disk is full. Out of scope:
//! scheduling (`apply/worker.rs`).

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::ErrorCode;

use super::copy::copy;
use super::error::{StateFileError, is_corruption};
use super::sqlite_state::{RemoveOldFile, SqliteState};
use crate::error::{StoreError, chain, state_error};
use crate::files;
use crate::throttle::IoThrottle;

/// Maximum size of a write-ahead log that a vacuum leaves untruncated. Reclaiming so little space
/// is not worth an fsync.
const IDLE_WAL_BYTES_MAX: u64 = 1 << 20;

/// Copies the state to a new file if its file is mostly empty; otherwise truncates its WAL. Starts
/// no further steps once `is_interrupted` is true.
pub fn vacuum(
    state: &mut SqliteState,
    throttle: &IoThrottle,
    is_interrupted: &Arc<AtomicBool>,
) -> Result<Option<RemoveOldFile>, StoreError> {
    let reclaimed = state.reclaim_segments(throttle);
    unless_interrupted(reclaimed, "deleting expired changes", &state.file.path)?;
    // Copy first, because a checkpoint would fill a file that is about to be deleted.
    let moved = move_if_mostly_empty(state, throttle, is_interrupted)?;
    let should_stop = || is_interrupted.load(Ordering::Relaxed);
    if moved.is_some() || should_stop() || state.wal_bytes() <= IDLE_WAL_BYTES_MAX {
        return Ok(moved);
    }
    if !state.can_checkpoint() {
        throttle.space().defer();
        return Ok(None);
    }
    state.prepare_checkpoint(throttle)?;
    unless_interrupted(state.checkpoint(), "checkpointing", &state.file.path)?;
    // Truncating the WAL may have freed enough disk space for the copy.
    if should_stop() { Ok(None) } else { move_if_mostly_empty(state, throttle, is_interrupted) }
}

fn unless_interrupted<T>(
    result: Result<T, impl Into<StateFileError>>,
    what: &'static str,
    path: &Path,
) -> Result<Option<T>, StoreError> {
    match result.map_err(Into::into) {
        Err(StateFileError::Sqlite { source })
            if source.sqlite_error_code() == Some(ErrorCode::OperationInterrupted) =>
        {
            Ok(None)
        }
        result => result.map(Some).map_err(state_error(what, path)),
    }
}

fn move_if_mostly_empty(
    state: &mut SqliteState,
    throttle: &IoThrottle,
    is_interrupted: &Arc<AtomicBool>,
) -> Result<Option<RemoveOldFile>, StoreError> {
    let path = &state.file.path;
    let Some((used, free)) = unless_interrupted(state.page_bytes(), "counting pages", path)? else {
        return Ok(None);
    };
    if free <= throttle.space().waste_max(used) {
        return Ok(None);
    }
    let Some(_claim) = throttle.space().claim(path, used) else { return Ok(None) };
    let file = state.file.next();
    let new = file.temporary()?.path;
    let flag = is_interrupted.clone();
    if let Err(error) = copy(&mut state.db, &new, throttle, move || flag.load(Ordering::Relaxed)) {
        tracing::info!("skipping vacuum of {}: {}", path.display(), chain(&error));
        files::remove_database(&new)?;
        return if is_corruption(&error) { Err(error) } else { Ok(None) };
    }
    files::publish(&new, &file.path)?;
    state.switch_to(file).map(Some)
}
