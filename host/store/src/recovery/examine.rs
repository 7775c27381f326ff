//! The check of a replica's files while its node does not run: what the next start would find.
//!
//! Reads all of the state and of the snapshot, and changes nothing that the node wrote. Leaves out the log.

use std::path::Path;

use aspen_core::ids::{ShardId, Timestamp};

use super::divergence::recorded_divergence;
use super::install::foreign;
use crate::error::{Identity, StoreError, chain};
use crate::snapshot;
use crate::state::{self, Owner};
use crate::types::LogId;

/// The files of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaFiles {
    /// Index of the last entry that the state has; `None` for an empty state, and for one that cannot be used.
    pub state: Option<u64>,
    /// Entry time of that state.
    pub time: Option<Timestamp>,
    /// Index of the last entry that the kept snapshot has; `None` without one that can be used.
    pub snapshot: Option<u64>,
    /// Files that are damaged, or were computed wrongly: the next start does not use them.
    pub damage: Vec<String>,
    /// The reason why the next start would be refused.
    pub refusal: Option<String>,
}

/// Checks the files in folder `dir` of a replica of `shard`.
pub fn examine(dir: &Path, identity: Identity, shard: ShardId) -> Result<ReplicaFiles, StoreError> {
    let (mut files, mut damage) = (ReplicaFiles::default(), vec![]);
    let index = |log_id: Option<LogId>| log_id.map(|log_id| log_id.index);
    let diverged = recorded_divergence(dir)?;
    damage.extend(diverged.as_ref().map(ToString::to_string));
    if let Some(file) = state::find_newest(dir)? {
        let path = file.path.display();
        match state::examine(&file.path) {
            // Its entries are right, its state is not.
            Ok(_) if diverged.is_some() => {}
            Ok((owner, progress)) if owner == (Owner { identity, shard }) => {
                files.state = index(progress.applied);
                files.time = files.state.map(|_| progress.header.clock);
            }
            Ok((owner, _)) => {
                let foreign = foreign(&file.path, &Owner { identity, shard }, &owner);
                files.refusal = Some(foreign.to_string());
            }
            Err(error) if error.is_damage() => {
                damage.push(format!("state {path}: {}", chain(&error)));
            }
            Err(error) => files.refusal = Some(format!("state {path}: {}", chain(&error))),
        }
    }
    let snapshot = snapshot::read(dir).map_err(|reason| {
        damage.push(format!("snapshot in {}: {reason}", dir.display()));
    });
    if let Ok(Some(snapshot)) = snapshot {
        let last = index(snapshot.meta.last_log_id);
        match snapshot.snapshot.verify() {
            Ok(()) if diverged.is_none_or(|diverged| last <= diverged.agreed) => {
                files.snapshot = last;
            }
            Ok(()) => {}
            Err(error) => damage.push(chain(&error)),
        }
    }
    Ok(ReplicaFiles { damage, ..files })
}
