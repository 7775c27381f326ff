//! Creates a state file, either empty or from a snapshot.
//!
//! Guarantees that a state file is complete and durable before it gets its final name, and that a
//! snapshot from another shard or cluster is rejected.

use std::path::Path;

use snafu::{ResultExt, ensure};

use crate::error::{SnapshotCorruptSnafu, StateStorageSnafu, StoreError};
use crate::files;
use crate::snapshot::Snapshot;
use crate::state::{self, Owner, SqliteState, StateFile, StateFileError, segments};

/// An open state and its file.
pub struct OpenState {
    pub state: SqliteState,
    pub file: StateFile,
}

/// Installs `snapshot` as the successor to `current`, which is left in place.
pub fn install(
    snapshot: &Snapshot,
    owner: &Owner,
    current: &StateFile,
) -> Result<OpenState, StoreError> {
    let file = current.next();
    let new = files::with_suffix(&file.path, ".new");
    files::remove_database(&new)?;
    let newest = segments::list(file.dir())?.pop();
    if let Err(error) = unpack(snapshot, owner, &new) {
        // Delete the new segments, so that failed attempts do not accumulate on a nearly full disk.
        for segment in segments::list(file.dir())?.into_iter().filter(|it| Some(*it) > newest) {
            files::remove(&segments::path(file.dir(), segment))?;
        }
        return Err(error);
    }
    publish(file, &new)
}

/// Copies a snapshot's database to `path` and its change log to new segments.
fn unpack(snapshot: &Snapshot, owner: &Owner, path: &Path) -> Result<(), StoreError> {
    let mut offset = snapshot.snapshot.database_bytes()?;
    snapshot.snapshot.copy_to(path, offset)?;
    let next_block = |block: &mut [u8]| {
        snapshot.snapshot.read(offset, block)?;
        offset += block.len() as u64;
        Ok(())
    };
    let check = || -> Result<(Owner, bool), StateFileError> {
        let (mut state, found) = SqliteState::open(path, false)?;
        let same = state.applied() == snapshot.meta.last_log_id
            && *state.membership() == snapshot.meta.last_membership;
        if same && found.shard == owner.shard {
            state.import(owner, next_block)?;
        }
        state.close()?;
        Ok((found, same))
    };
    let checked = check().map_err(StateFileError::into_sqlite);
    let (found, same) = checked.context(StateStorageSnafu { what: "opening a snapshot", path })?;
    let what = "contents do not match the metadata";
    ensure!(same, SnapshotCorruptSnafu { path: &snapshot.snapshot.path, what });
    let ours = (found.shard, found.identity.cluster) == (owner.shard, owner.identity.cluster);
    if ours { Ok(()) } else { Err(foreign(path, owner, &found)) }
}

/// Creates a state in the empty directory `dir`, from `snapshot` if one is given.
pub fn reinitialize(
    dir: &Path,
    owner: &Owner,
    snapshot: Option<&Snapshot>,
) -> Result<OpenState, StoreError> {
    let none = StateFile::new(dir, 0);
    match snapshot {
        Some(snapshot) => {
            snapshot.snapshot.verify()?;
            install(snapshot, owner, &none)
        }
        None => create(none.next(), owner),
    }
}

/// Creates an empty state.
pub(super) fn create(file: StateFile, owner: &Owner) -> Result<OpenState, StoreError> {
    let new = files::with_suffix(&file.path, ".new");
    files::remove_database(&new)?;
    let created = state::create(&new, owner).map_err(StateFileError::into_sqlite);
    created.context(StateStorageSnafu { what: "creating", path: &new })?;
    publish(file, &new)
}

/// Renames a complete, closed state file into place and opens it.
fn publish(file: StateFile, new: &Path) -> Result<OpenState, StoreError> {
    files::sync(new)?;
    files::publish(new, &file.path)?;
    let opened = SqliteState::open(&file.path, false).map_err(StateFileError::into_sqlite);
    let (state, _) = opened.context(StateStorageSnafu { what: "opening", path: &file.path })?;
    Ok(OpenState { state, file })
}

/// Returns the error for a state at `path` that belongs to `found` instead of `owner`.
pub(super) fn foreign(path: &Path, owner: &Owner, found: &Owner) -> StoreError {
    StoreError::ForeignState {
        path: path.to_path_buf(),
        expected: owner.identity,
        expected_shard: owner.shard,
        found: found.identity,
        found_shard: found.shard,
    }
}
