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
use snafu::ResultExt;

use super::copy::copy;
use super::error::StateFileError;
use super::sqlite_state::SqliteState;
use super::state_file::StateFile;
use crate::error::{StateStorageSnafu, StoreError, chain};
use crate::files;
use crate::limits::{IDLE_WAL_BYTES_MAX, STATE_WASTE_BYTES_MAX};
use crate::throttle::IoThrottle;

/// A state that has been copied to a new file.
pub struct MovedState {
    pub state: SqliteState,
    pub file: StateFile,
}

/// Copies the state to a new file if `current` is mostly empty; otherwise truncates its WAL. Starts
/// no further steps once `is_interrupted` is true.
pub fn vacuum(
    state: &mut SqliteState,
    current: &StateFile,
    throttle: &IoThrottle,
    is_interrupted: &Arc<AtomicBool>,
) -> Result<Option<MovedState>, StoreError> {
    let reclaimed = state.reclaim_segments(throttle).map_err(StateFileError::into_sqlite);
    unless_interrupted(reclaimed, "deleting expired changes", &current.path)?;
    // Copy first, because a checkpoint would fill a file that is about to be deleted.
    let moved = move_if_mostly_empty(state, current, throttle, is_interrupted)?;
    let should_stop = || is_interrupted.load(Ordering::Relaxed);
    if moved.is_some() || should_stop() || state.wal_bytes() <= IDLE_WAL_BYTES_MAX {
        return Ok(moved);
    }
    state.prepare_checkpoint(throttle)?;
    unless_interrupted(state.checkpoint(), "checkpointing", &current.path)?;
    // Truncating the WAL may have freed enough disk space for the copy.
    if should_stop() {
        Ok(None)
    } else {
        move_if_mostly_empty(state, current, throttle, is_interrupted)
    }
}

fn unless_interrupted<T>(
    result: Result<T, rusqlite::Error>,
    what: &'static str,
    path: &Path,
) -> Result<Option<T>, StoreError> {
    match result {
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::OperationInterrupted) => {
            Ok(None)
        }
        result => result.map(Some).context(StateStorageSnafu { what, path }),
    }
}

fn move_if_mostly_empty(
    state: &mut SqliteState,
    current: &StateFile,
    throttle: &IoThrottle,
    is_interrupted: &Arc<AtomicBool>,
) -> Result<Option<MovedState>, StoreError> {
    let path = &current.path;
    let Some((used, free)) = unless_interrupted(state.page_bytes(), "counting pages", path)? else {
        return Ok(None);
    };
    if free <= STATE_WASTE_BYTES_MAX.max(used) || !files::has_capacity(path, used) {
        return Ok(None);
    }
    let file = current.next();
    let new = files::with_suffix(&file.path, ".new");
    files::remove_database(&new)?;
    let flag = is_interrupted.clone();
    if let Err(error) = copy(&mut state.db, &new, throttle, move || flag.load(Ordering::Relaxed)) {
        tracing::info!("skipping vacuum of {}: {}", path.display(), chain(&error));
        files::remove_database(&new)?;
        return Ok(None);
    }
    files::publish(&new, &file.path)?;
    let opened = state.switch_to(&file.path).map_err(StateFileError::into_sqlite);
    let state = opened.context(StateStorageSnafu { what: "opening", path: &file.path })?;
    Ok(Some(MovedState { state, file }))
}
