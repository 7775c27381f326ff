//! Rebuilds a shard's state at startup.
//!
//! ```text
//! state-3.db valid ------------------------------------------> use it
//! state-3.db corrupt --> set aside --> snapshot valid -------> state-4.db, a copy of it
//!                                  --> log complete ---------> state-4.db, empty; Raft reapplies
//!                                  --> neither --------------> StateLost: rejoin the node
//! ```
//!
//! A diverged replica's state (`divergence.rs`) is treated as corrupt, as is any snapshot taken
//! after the divergence. A state with a corrupt change log is set aside only if it can be rebuilt,
//! because the snapshot may share the corrupt segment. Otherwise the result is `ChangeLogLost`.
//!
//! Guarantees that the state covers at least the last purged log entry. After a power failure the
//! state may lag behind the committed entries, which Raft then reapplies. A state that belongs to
//! another node indicates operator error rather than corruption, and is rejected without being
//! modified.

use std::fs;
use std::path::Path;

use snafu::{ResultExt, ensure};

use super::divergence;
use super::install::{OpenState, create, foreign, install};
use crate::error::{ChangeLogLostSnafu, FileSnafu, StateLostSnafu, StateStorageSnafu, StoreError};
use crate::files;
use crate::snapshot::{Snapshot, Snapshots};
use crate::state::{Owner, SqliteState, StateFile, StateFileError, newest};
use crate::throttle::IoThrottle;
use crate::types::LogId;

/// A marker file that exists while a state is open. If it exists at startup, the previous shutdown
/// was unclean.
const OPEN_MARKER: &str = "state.open";

/// Opens or rebuilds the state in directory `dir`. `purged` is the last deleted entry of the log.
pub fn recover(
    dir: &Path,
    owner: &Owner,
    purged: Option<LogId>,
    snapshots: &Snapshots,
) -> Result<OpenState, StoreError> {
    recover_with(dir, owner, purged, snapshots, true)
}

/// Like [`recover`], for a caller that never reads the change log.
pub fn recover_records(
    dir: &Path,
    owner: &Owner,
    purged: Option<LogId>,
    snapshots: &Snapshots,
) -> Result<OpenState, StoreError> {
    recover_with(dir, owner, purged, snapshots, false)
}

fn recover_with(
    dir: &Path,
    owner: &Owner,
    purged: Option<LogId>,
    snapshots: &Snapshots,
    needs_changes: bool,
) -> Result<OpenState, StoreError> {
    divergence::discard_diverged(dir, owner.shard, snapshots, || match newest(dir)? {
        Some(file) => quarantine(&file),
        None => Ok(()),
    })?;
    let unclean = dir.join(OPEN_MARKER).exists();
    if unclean && needs_changes {
        // Check the snapshot even if the state is intact, because a corrupt snapshot may be what
        // stopped the replica.
        valid_snapshot(snapshots)?;
    }
    let opened = match newest(dir)? {
        Some(file) => open_or_quarantine(file, owner, unclean)?,
        None => Err(StateFile::new(dir, 0)),
    };
    let opened = match opened {
        Ok(opened) if needs_changes => check_changes(opened, owner, purged, snapshots)?,
        other => other,
    };
    let mut opened = match restore_if_behind(opened, owner, purged, snapshots)? {
        Ok(opened) => opened,
        Err(file) => create(file.next(), owner)?,
    };
    let applied = opened.state.applied();
    if let Some(purged) = purged {
        let covered = applied >= Some(purged);
        ensure!(covered, StateLostSnafu { shard: owner.shard, dir, applied, purged });
    }
    let path = &opened.file.path;
    opened.state.set_pins(snapshots.pins());
    let reclaimed = opened.state.reclaim_segments(&IoThrottle::unlimited());
    let what = "deleting unused segments";
    reclaimed.map_err(StateFileError::into_sqlite).context(StateStorageSnafu { what, path })?;
    // Raft may purge the log up to the reported applied entry, so the state must be durable.
    opened.state.checkpoint().context(StateStorageSnafu { what: "checkpointing", path })?;
    mark_unclean(dir)?;
    // An empty state also counts as rebuilt, because in that case the log still has every entry.
    divergence::remove_marker(dir)?;
    Ok(opened)
}

/// Makes the next startup check all files in `dir`, unless [`mark_closed`] is called first.
pub(super) fn mark_unclean(dir: &Path) -> Result<(), StoreError> {
    let mark = dir.join(OPEN_MARKER);
    // Do not overwrite an existing marker. It may be owned by another operating system user who
    // examined the directory.
    if !mark.exists() {
        fs::write(&mark, []).context(FileSnafu { what: "creating", path: &mark })?;
    }
    files::sync_directory(&mark)
}

/// Records that the state in `dir` was closed cleanly.
pub fn mark_closed(dir: &Path) -> Result<(), StoreError> {
    files::remove(&dir.join(OPEN_MARKER))
}

/// Opens `file`. A corrupt file is moved aside and returned in the `Err` variant.
fn open_or_quarantine(
    file: StateFile,
    owner: &Owner,
    unclean: bool,
) -> Result<Result<OpenState, StateFile>, StoreError> {
    match SqliteState::open(&file.path, unclean) {
        Ok((state, found)) => {
            if found == *owner {
                Ok(Ok(OpenState { state, file }))
            } else {
                Err(foreign(&file.path, owner, &found))
            }
        }
        Err(error) if error.is_corruption() => {
            tracing::warn!("state {} is corrupt: {error}; moving it aside", file.path.display());
            quarantine(&file)?;
            Ok(Err(file))
        }
        Err(error) => {
            let path = &file.path;
            Err(error.into_sqlite()).context(StateStorageSnafu { what: "opening", path })
        }
    }
}

/// Like [`open_or_quarantine`], for the change log of an open state.
fn check_changes(
    opened: OpenState,
    owner: &Owner,
    purged: Option<LogId>,
    snapshots: &Snapshots,
) -> Result<Result<OpenState, StateFile>, StoreError> {
    let Err(error) = opened.state.check_changes() else { return Ok(Ok(opened)) };
    let OpenState { state, file } = opened;
    drop(state);
    if !error.is_corruption() {
        let path = &file.path;
        return Err(error.into_sqlite()).context(StateStorageSnafu { what: "opening", path });
    }
    let (shard, reason) = (owner.shard, error.to_string());
    tracing::warn!("change log of {shard} is corrupt: {reason}");
    if let Some(purged) = purged {
        let last = valid_snapshot(snapshots)?.and_then(|snapshot| snapshot.meta.last_log_id);
        ensure!(last >= Some(purged), ChangeLogLostSnafu { shard, reason, purged });
    }
    quarantine(&file)?;
    Ok(Err(file))
}

/// Restores the state from the snapshot if the state is missing or ends before `purged`. The
/// snapshot is used only if it is valid and newer than the state.
fn restore_if_behind(
    opened: Result<OpenState, StateFile>,
    owner: &Owner,
    purged: Option<LogId>,
    snapshots: &Snapshots,
) -> Result<Result<OpenState, StateFile>, StoreError> {
    let reached = opened.as_ref().map_or(None, |opened| opened.state.applied());
    if (opened.is_err() || reached < purged)
        && let Some(snapshot) = valid_snapshot(snapshots)?
        && snapshot.meta.last_log_id >= reached.max(purged)
    {
        let file = match opened {
            Ok(OpenState { state, file }) => {
                drop(state);
                file
            }
            Err(file) => file,
        };
        tracing::info!("restoring {} from its snapshot", owner.shard);
        return Ok(Ok(install(&snapshot, owner, &file)?));
    }
    Ok(opened)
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
    if wal.exists() {
        files::publish(&wal, &files::with_suffix(&file.path, ".corrupt-wal"))?;
    }
    files::remove(&files::with_suffix(&file.path, "-shm"))
}

/// Returns the current snapshot if its checksum is valid, and discards it otherwise.
fn valid_snapshot(snapshots: &Snapshots) -> Result<Option<Snapshot>, StoreError> {
    let Some(snapshot) = snapshots.current() else { return Ok(None) };
    match snapshot.snapshot.verify() {
        Ok(()) => Ok(Some(snapshot)),
        Err(error @ StoreError::SnapshotCorrupt { .. }) => {
            tracing::warn!("{error}");
            snapshots.discard()?;
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
