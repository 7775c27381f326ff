//! The marker file for a replica whose state has diverged from the quorum's.
//!
//! ```text
//! detected       marker written and synced                 --> the replica stops
//! next startup   state set aside, tainted snapshot deleted --> marker updated
//!                state rebuilt and durable (`recover.rs`)  --> marker deleted
//! ```
//!
//! Guarantees that no state computed at or after the divergence is reused, even after a crash at
//! any point. The log and vote are left intact, since only the computed state is in doubt. The
//! local snapshot is used only if it predates the divergence. Otherwise, if the log has been
//! purged, a snapshot is requested from another replica.

use std::fmt;
use std::path::{Path, PathBuf};

use aspen_core::digest::Digest;
use aspen_core::ids::ShardId;
use serde::{Deserialize, Serialize};

use crate::error::StoreError;
use crate::files;
use crate::snapshot::Snapshots;

const MARK: &str = "diverged";

/// The log position at which a replica diverged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// The first entry at which the digests are known to differ.
    pub index: u64,
    /// The last entry at which the digests are known to match. If it immediately precedes `index`,
    /// the divergence is exactly at `index`; otherwise the digests in between were no longer
    /// available.
    pub agreed: Option<u64>,
    /// This replica's digest at `index`.
    pub own: Digest,
    /// The digest of the other replicas at `index`.
    pub theirs: Digest,
    /// Number of voters whose digest is `theirs`.
    pub others: u64,
    /// Total number of voters.
    pub voters: u64,
    /// Addresses of the shard's other members, which can supply a snapshot.
    pub members: Vec<String>,
}

impl Divergence {
    /// Returns true if `index` is the exact point of divergence.
    pub fn is_exact(&self) -> bool {
        self.agreed.is_some_and(|agreed| agreed + 1 == self.index)
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, own, theirs, others, voters, .. } = self;
        let at = if self.is_exact() { "at" } else { "at or before" };
        write!(
            f,
            "diverged {at} entry {index}: its digest is {own}, but {others} of {voters} replicas \
             have {theirs}; investigate the cause, then restart the node to rebuild its state"
        )
    }
}

impl std::error::Error for Divergence {}

/// The contents of the marker file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DivergenceMarker {
    divergence: Divergence,
    /// True if the diverged files have been discarded but the state has not yet been rebuilt.
    cleansed: bool,
}

/// Durably records that the replica in `dir` has diverged.
pub fn mark(dir: &Path, divergence: &Divergence) -> Result<(), StoreError> {
    write(dir, &DivergenceMarker { divergence: divergence.clone(), cleansed: false })
}

/// Returns the divergence recorded for the replica in `dir`, if any. The record is kept until the
/// state is rebuilt.
pub fn recorded_divergence(dir: &Path) -> Result<Option<Divergence>, StoreError> {
    Ok(read(dir)?.map(|mark| mark.divergence))
}

/// Discards the files affected by a divergence. The state is moved aside with `quarantine`, and any
/// snapshot newer than the last known good entry is deleted.
pub fn discard_diverged(
    dir: &Path,
    shard: ShardId,
    snapshots: &Snapshots,
    quarantine: impl FnOnce() -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let Some(mut mark) = read(dir)?.filter(|mark| !mark.cleansed) else { return Ok(()) };
    tracing::warn!("{shard} {}; discarding its state", mark.divergence);
    quarantine()?;
    let is_good = |index| mark.divergence.agreed.is_some_and(|agreed| index <= agreed);
    // A snapshot that cannot be read now may be readable later.
    if snapshots.last().is_none_or(|last| !is_good(last.index)) {
        snapshots.discard()?;
    }
    mark.cleansed = true;
    write(dir, &mark)
}

/// Deletes the marker once the rebuilt state is durable.
pub fn remove_marker(dir: &Path) -> Result<(), StoreError> {
    let path = dir.join(MARK);
    if path.exists() {
        files::remove(&path)?;
        files::sync_directory(&path)?;
    }
    Ok(())
}

fn write(dir: &Path, mark: &DivergenceMarker) -> Result<(), StoreError> {
    files::replace(&dir.join(MARK), &aspen_core::codec::encode(mark))
}

/// Reads the marker. An unreadable marker is treated as a divergence with no known good entry.
fn read(dir: &Path) -> Result<Option<DivergenceMarker>, StoreError> {
    let path: PathBuf = dir.join(MARK);
    let Some(bytes) = files::read_if_present(&path)? else { return Ok(None) };
    Ok(Some(aspen_core::codec::decode(&bytes).unwrap_or_default()))
}
