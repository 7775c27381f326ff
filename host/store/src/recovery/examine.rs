//! Checks a stopped replica's files and reports what the next startup would find.
//!
//! Reads the entire state and snapshot without modifying them. If either is corrupt, leaves a
//! marker file that forces a full check at the next startup. Out of scope: the log.

use std::path::Path;

use aspen_core::ids::{ShardId, Timestamp};

use super::divergence::recorded_divergence;
use super::install::foreign;
use super::recover::mark_suspect;
use crate::error::{Identity, StoreError, chain};
use crate::snapshot;
use crate::state::{self, Owner};
use crate::types::LogId;

/// The files of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaFiles {
    /// The state's last applied index, or `None` if the state is empty or unusable.
    pub state: Option<u64>,
    /// The entry time as of the state's last applied entry.
    pub time: Option<Timestamp>,
    /// The snapshot's last index, or `None` if there is no usable snapshot.
    pub snapshot: Option<u64>,
    /// Corrupt or diverged files, which the next startup will not use.
    pub corruption: Vec<String>,
    /// The reason the next startup would fail.
    pub refusal: Option<String>,
}

/// Checks the replica of `shard` in `dir`.
pub fn examine(dir: &Path, identity: Identity, shard: ShardId) -> Result<ReplicaFiles, StoreError> {
    let mut files = ReplicaFiles::default();
    let mut corruption = vec![];
    let index = |log_id: Option<LogId>| log_id.map(|log_id| log_id.index);
    let diverged = recorded_divergence(dir)?;
    corruption.extend(diverged.as_ref().map(ToString::to_string));
    if let Some(file) = state::find_newest(dir)? {
        let path = file.path.display();
        match state::examine(&file.path) {
            // A diverged replica's log entries are correct, but its state is not, so ignore the
            // state.
            Ok(_) if diverged.is_some() => {}
            Ok((owner, progress)) if owner == (Owner { identity, shard }) => {
                files.state = index(progress.applied);
                files.time = files.state.map(|_| progress.header.clock);
            }
            Ok((owner, _)) => {
                let foreign = foreign(&file.path, &Owner { identity, shard }, &owner);
                files.refusal = Some(foreign.to_string());
            }
            Err(error) if error.is_corruption() => {
                corruption.push(format!("state {path}: {}", chain(&error)));
            }
            Err(error) => files.refusal = Some(format!("state {path}: {}", chain(&error))),
        }
    }
    let snapshot = snapshot::read(dir).map_err(|reason| {
        corruption.push(format!("snapshot in {}: {reason}", dir.display()));
    });
    if let Ok(Some(snapshot)) = snapshot {
        let last = index(snapshot.meta.last_log_id);
        match snapshot.snapshot.verify() {
            Ok(()) if diverged.is_none_or(|diverged| last <= diverged.agreed) => {
                files.snapshot = last;
            }
            Ok(()) => {}
            Err(error) => corruption.push(chain(&error)),
        }
    }
    if !corruption.is_empty() {
        mark_suspect(dir)?;
    }
    Ok(ReplicaFiles { corruption, ..files })
}
