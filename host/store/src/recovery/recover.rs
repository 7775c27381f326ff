//! Rebuilds a shard's state when it is opened.
//!
//! ```text
//! state-3.db valid ----> use it
//! state-3.db corrupt --> snapshot valid --> state-4.db, a copy of it ----> set the old one aside
//!                    --> log complete ----> state-4.db, empty -----------> set the old one aside
//!                    --> neither ---------> StateLost
//! ```
//!
//! A diverged replica's state (`divergence.rs`) is treated as corrupt, as is any snapshot taken
//! after the divergence. If only the change log is corrupt and the snapshot shares the corrupt
//! segment, the result is `ChangeLogLost`.
//!
//! A failed read counts as corruption, because a bad sector never heals. A disk may also fail for
//! only a moment, so no corrupt file is moved or deleted before a usable state is in place.
//!
//! Guarantees that the state covers at least the last purged log entry. After a power failure the
//! state may lag behind the committed entries, which Raft then reapplies. A state that belongs to
//! another node indicates operator error rather than corruption, and is rejected without being
//! modified.

use std::fs;
use std::path::Path;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::ShardId;
use aspen_core::placement::ShardRouter;
use snafu::{ResultExt, ensure};

use super::divergence;
use super::install::{create, foreign, install};
use crate::error::{ChangeLogLostSnafu, FileSnafu, StateLostSnafu, StoreError, state_error};
use crate::files;
use crate::snapshot::{Snapshot, Snapshots};
use crate::space::DiskSpace;
use crate::state::{Owner, SqliteState, StateFile, is_corruption, newest, sync};
use crate::throttle::IoThrottle;
use crate::types::LogId;

/// A marker file that records detected corruption, and makes the next open check all files.
const SUSPECT_MARKER: &str = "state.suspect";

/// Opens or rebuilds the state in directory `dir`. `purged` is the last deleted entry of the log.
/// The change log may be corrupt unless `needs_changes` is true. An empty state begins with the
/// layout `first`.
pub fn recover(
    dir: &Path,
    owner: &Owner,
    first: ShardRouter,
    purged: Option<LogId>,
    snapshots: &Snapshots,
    needs_changes: bool,
) -> Result<SqliteState, StoreError> {
    divergence::discard_diverged(dir, owner.shard, snapshots, || match newest(dir)? {
        Some(file) => quarantine(&file),
        None => Ok(()),
    })?;
    let shard = owner.shard;
    if is_suspect(dir) {
        tracing::info!("checking the files of {shard} for corruption");
    }
    // The system group is small, and a node cannot start without it.
    let is_checked = is_suspect(dir) || shard == ShardId::SYSTEM || !needs_changes;
    if is_checked && needs_changes {
        // Check the snapshot even if the state is intact, because a corrupt snapshot may be what
        // stopped the replica.
        valid_snapshot(snapshots)?;
    }
    let existing = newest(dir)?;
    let mut opened = match &existing {
        Some(file) => open_unless_corrupt(file, owner, is_checked)?,
        None => None,
    };
    let file = existing.clone().unwrap_or_else(|| StateFile::new(dir, 0));
    if is_checked
        && needs_changes
        && let Some(Err(error)) = opened.as_ref().map(SqliteState::check_changes)
    {
        opened = None;
        if !error.is_corruption() {
            return Err(state_error("opening", &file.path)(error));
        }
        let reason = error.to_string();
        tracing::warn!("change log of {shard} is corrupt: {reason}");
        if let Some(purged) = purged {
            let last = valid_snapshot(snapshots)?.and_then(|snapshot| snapshot.meta.last_log_id);
            ensure!(last >= Some(purged), ChangeLogLostSnafu { shard, reason, purged });
        }
    }
    let corrupt = existing.filter(|_| opened.is_none());

    // Use the snapshot if the state is missing or too old. SQLite silently rolls back to an older
    // state if its write-ahead log is corrupt.
    let needed = purged.max(snapshots.last());
    let mut state = if opened.as_ref().is_none_or(|state| state.progress.applied < needed)
        && let Some(snapshot) = valid_snapshot(snapshots)?
        && snapshot.meta.last_log_id >= purged
    {
        drop(opened);
        tracing::info!("restoring {} from its snapshot", owner.shard);
        install(&snapshot, owner, &file)?
    } else {
        let applied = opened.as_ref().and_then(|state| state.progress.applied);
        if let Some(purged) = purged {
            ensure!(applied >= Some(purged), StateLostSnafu { shard, dir, applied, purged });
        }
        opened.map_or_else(|| create(file.next(), owner, first), Ok)?
    };

    if let Some(file) = corrupt {
        tracing::warn!("moving {} aside", file.path.display());
        quarantine(&file)?;
    }
    snapshots.remove_ignored()?;
    state.pins = snapshots.pins();
    let reclaimed = state.reclaim_segments(&IoThrottle::unlimited());
    reclaimed.map_err(state_error("deleting unused segments", &state.file.path))?;
    // A flush that filled the disk leaves a WAL of uncommitted frames.
    if state.wal_bytes() > 0
        && DiskSpace::of(dir).is_some_and(|it| !it.fits(state.wal_bytes()))
        && state.can_checkpoint()
    {
        state.checkpoint().map_err(state_error("checkpointing", &state.file.path))?;
    }
    // Raft may purge the log up to the reported applied entry, so the state must be durable.
    sync(&state.file.path, &IoThrottle::unlimited())?;
    #[cfg(madsim)]
    files::sim_files::database_synced(&state.file.path).expect("cannot copy the simulated files");
    files::remove(&dir.join(SUSPECT_MARKER))?;
    // An empty state also counts as rebuilt, because in that case the log still has every entry.
    divergence::remove_marker(dir)?;
    Ok(state)
}

/// Resolves [`StoreError::ChangeLogLost`] for a shard's only replica, which must be closed. The
/// changes up to the last corrupt block are discarded as if they had expired.
pub fn discard_corrupt_changes(dir: &Path) -> Result<(), StoreError> {
    let Some(file) = newest(dir)? else { return Ok(()) };
    SqliteState::open(&file, false)
        .and_then(SqliteState::discard_corrupt_changes)
        .map_err(state_error("discarding corrupt changes", &file.path))
}

/// Makes the next open check all files in `dir`.
pub fn mark_suspect(dir: &Path) -> Result<(), StoreError> {
    let mark = dir.join(SUSPECT_MARKER);
    // Do not overwrite an existing marker. It may be owned by another operating system user who
    // examined the directory.
    if !mark.exists() {
        fs::write(&mark, []).context(FileSnafu { what: "creating", path: &mark })?;
    }
    files::sync_directory(&mark)
}

/// Returns true if the replica in `dir` has met corruption that has not been repaired.
fn is_suspect(dir: &Path) -> bool {
    dir.join(SUSPECT_MARKER).exists()
}

/// Opens `file`, or returns `None` if it is corrupt.
fn open_unless_corrupt(
    file: &StateFile,
    owner: &Owner,
    is_checked: bool,
) -> Result<Option<SqliteState>, StoreError> {
    // The last run may have ended with a failed sync. The database needs no rewrite, because SQLite
    // keeps the WAL until a checkpoint has succeeded, and the next one copies all of it again.
    if !is_injected(Bug::TrustPageCache) {
        files::rewrite_if_present(&files::with_suffix(&file.path, "-wal"))?;
    }
    match SqliteState::open(file, is_checked) {
        Ok(state) if state.owner == *owner => state.ensure_reset().map(|()| Some(state)),
        Ok(state) => Err(foreign(&file.path, owner, &state.owner)),
        Err(error) if error.is_corruption() => {
            tracing::warn!("database file {} is corrupt: {error}", file.path.display());
            Ok(None)
        }
        Err(error) => Err(state_error("opening", &file.path)(error)),
    }
}

/// Keeps a corrupt file for inspection, replacing any previous one.
fn quarantine(file: &StateFile) -> Result<(), StoreError> {
    let dir = file.dir();
    for name in files::names(dir)? {
        if name.contains(".corrupt") {
            files::remove(&dir.join(name))?;
        }
    }
    // Move the database first. Without its WAL, it could be mistaken for a valid state after a
    // crash.
    files::publish(&file.path, &files::with_suffix(&file.path, ".corrupt"))?;
    let wal = files::with_suffix(&file.path, "-wal");
    if wal.metadata().is_ok_and(|it| it.len() > 0) {
        files::publish(&wal, &files::with_suffix(&file.path, ".corrupt-wal"))?;
    }
    files::remove_database(&file.path)
}

/// Returns the current snapshot if its checksum is valid, and ignores it otherwise.
fn valid_snapshot(snapshots: &Snapshots) -> Result<Option<Snapshot>, StoreError> {
    let Some(snapshot) = snapshots.current() else { return Ok(None) };
    match snapshot.snapshot.verify() {
        Ok(()) => Ok(Some(snapshot)),
        Err(error) if is_corruption(&error) => {
            tracing::warn!("{error}");
            snapshots.ignore();
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
