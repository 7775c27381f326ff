//! Creates a state file, either empty or from a snapshot.
//!
//! Guarantees that a state file is complete and durable before it gets its final name, and that a
//! snapshot from another shard or cluster is rejected.

use std::path::Path;

use aspen_core::placement::ShardRouter;
use snafu::ensure;

use crate::error::{SnapshotCorruptSnafu, StoreError, state_error};
use crate::files;
use crate::snapshot::Snapshot;
use crate::state::{self, Owner, SqliteState, StateFile, StateFileError, segments};

/// Installs `snapshot` as the successor to `current`, which is left in place.
pub fn install(
    snapshot: &Snapshot,
    owner: &Owner,
    current: &StateFile,
) -> Result<SqliteState, StoreError> {
    let file = current.next();
    let new = file.temporary()?;
    let newest = segments::list(file.dir())?.pop();
    if let Err(error) = unpack(snapshot, owner, &new) {
        // Delete the new segments, so that failed attempts do not accumulate on a nearly full disk.
        for segment in segments::list(file.dir())?.into_iter().filter(|it| Some(*it) > newest) {
            files::remove(&segments::path(file.dir(), segment))?;
        }
        return Err(error);
    }
    publish(file, &new.path)
}

/// Copies a snapshot's database to `file` and its change log to new segments.
fn unpack(snapshot: &Snapshot, owner: &Owner, file: &StateFile) -> Result<(), StoreError> {
    let path = &file.path;
    let mut offset = snapshot.snapshot.database_bytes()?;
    snapshot.snapshot.copy_to(path, offset)?;
    let next_block = |block: &mut [u8]| {
        snapshot.snapshot.read(offset, block)?;
        offset += block.len() as u64;
        Ok(())
    };
    let check = || -> Result<(Owner, bool), StateFileError> {
        let mut state = SqliteState::open(file, false)?;
        let found = state.owner;
        let same = state.progress.applied == snapshot.meta.last_log_id
            && state.membership == snapshot.meta.last_membership;
        if same && found.shard == owner.shard {
            state.import(owner, next_block)?;
        }
        state.close()?;
        Ok((found, same))
    };
    let (found, same) = check().map_err(state_error("opening a snapshot", path))?;
    let what = "contents do not match the metadata";
    ensure!(same, SnapshotCorruptSnafu { path: &snapshot.snapshot.path, what });
    let ours = (found.shard, found.identity.cluster) == (owner.shard, owner.identity.cluster);
    if ours { Ok(()) } else { Err(foreign(path, owner, &found)) }
}

/// Creates an empty state.
pub fn create(
    file: StateFile,
    owner: &Owner,
    router: ShardRouter,
) -> Result<SqliteState, StoreError> {
    let new = file.temporary()?;
    state::create(&new.path, owner, router).map_err(state_error("creating", &new.path))?;
    publish(file, &new.path)
}

/// Renames a complete, closed state file into place and opens it.
fn publish(file: StateFile, new: &Path) -> Result<SqliteState, StoreError> {
    files::sync(new)?;
    files::publish(new, &file.path)?;
    SqliteState::open(&file, false).map_err(state_error("opening", &file.path))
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
