//! [`RecoverySource`]: the log and shard states of one stopped node.
//!
//! Guarantees that the node's directory is never modified, so recovery is safe on the last
//! remaining copy and works on a read-only mount. Opening a log or a state can write repairs to it,
//! so both are copied first.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use aspen_core::entry::decode_batch;
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::placement::ShardRouter;
use aspen_store::{Log, RaftEntry, ShardLog};
use openraft::{EntryPayload, RaftLogReader};
use snafu::{OptionExt, ResultExt, ensure};

use crate::config::directory::{Directory, Identity, shard_directory};
use crate::error::{
    DirectoryError, EmptySnafu, InUseSnafu, IoSnafu, NodeError, RaftSnafu, SourcesSnafu,
};

/// Number of entries read at a time. Also limits how far back to search for a timestamp, which
/// Raft's internal entries do not have.
const READ_ENTRIES: u64 = 64;

/// The data of a stopped node.
pub struct RecoverySource {
    pub identity: Identity,
    pub log: Log,
    /// The parent of the shard directories.
    states: PathBuf,
    /// Prevents the node from starting during recovery.
    _lock: Option<File>,
}

/// The end of a shard's log on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub shard: ShardId,
    /// Term and index of the last entry; `None` if the node has no replica.
    pub last: Option<(u64, u64)>,
    /// The timestamp of the last proposed entry, if that entry is among the last 64 in the log.
    pub time: Option<Timestamp>,
}

impl std::fmt::Debug for RecoverySource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} in {}", self.identity.node, self.states.display())
    }
}

impl RecoverySource {
    /// Opens a data directory and copies its log to the new directory `scratch`.
    ///
    /// # Errors
    /// Fails if the node is running, or if the directory has no node or no readable log.
    pub fn open(data: &Path, scratch: &Path) -> Result<RecoverySource, NodeError> {
        let lock = lock(data)?;
        copy_files(data, scratch)?;
        if data.join("log").exists() {
            copy_files(&data.join("log"), &scratch.join("log"))?;
        }
        let copy = Directory::open_existing(scratch)?;
        let source = RecoverySource::new(copy.identity()?, copy.open_log()?, data.into());
        source.log.verify()?;
        Ok(RecoverySource { _lock: lock, ..source })
    }

    /// Creates a source from an open log and the shard states under `states`.
    pub fn new(identity: Identity, log: Log, states: PathBuf) -> RecoverySource {
        RecoverySource { identity, log, states, _lock: None }
    }

    /// Returns the number of data shards that this node knows to have had a Raft group.
    pub(super) fn groups(&self) -> u16 {
        let logged = self.log.shards().into_iter().filter(|it| *it != ShardId::SYSTEM);
        let logged = logged.filter(|shard| self.log.shard(*shard).last().is_some());
        logged.map(|shard| shard.get() + 1).fold(self.identity.shards, u16::max)
    }

    /// Returns the end of each shard's log.
    pub async fn log_ends(&self) -> Result<Vec<LogEnd>, NodeError> {
        let mut ends = vec![];
        for shard in (0..self.groups()).map(ShardId::new) {
            let mut log = self.log.shard(shard);
            let mut time = None;
            let last = log.last().map(|last| (last.leader_id.term, last.index));
            let first = last.map_or(0, |(_, index)| index.saturating_sub(READ_ENTRIES - 1));
            let read = for_each_entry(&mut log, first..u64::MAX, |entry| {
                time = time.max(proposals(&entry).iter().map(|it| it.stamp).max());
                Ok(())
            });
            read.await.boxed().context(RaftSnafu { what: "cannot read the log" })?;
            ends.push(LogEnd { shard, last, time });
        }
        Ok(ends)
    }

    /// Returns the id and the first layout of the cluster to which all sources belong.
    pub(super) fn cluster_of(all: &[RecoverySource]) -> Result<(u128, ShardRouter), NodeError> {
        let first = all.first().context(SourcesSnafu { reason: "no directory was specified" })?;
        for (at, source) in all.iter().enumerate() {
            let reason = format!("{source:?} belongs to a different cluster than {first:?}");
            ensure!(source.identity.cluster == first.identity.cluster, SourcesSnafu { reason });
            if let Some(twin) = all[..at].iter().find(|it| it.identity.node == source.identity.node)
            {
                let reason = format!(
                    "{twin:?} and {source:?} belong to the same node; use the newer directory"
                );
                return SourcesSnafu { reason }.fail();
            }
        }
        let shards = first.identity.shards;
        let router = ShardRouter::new(shards).map_err(|_| NodeError::Shards { shards })?;
        Ok((first.identity.cluster, router))
    }

    /// Copies the files of a replica to the new directory `to`.
    pub(super) fn copy_state(&self, shard: ShardId, to: &Path) -> Result<(), DirectoryError> {
        let from = shard_directory(&self.states, shard);
        if from.exists() {
            return copy_files(&from, to);
        }
        // The state can be rebuilt from a complete log alone.
        std::fs::create_dir_all(to).context(IoSnafu { what: "create", path: to })
    }
}

/// Calls `visit` for each entry that the log has at one of `indexes`.
pub(super) async fn for_each_entry(
    log: &mut ShardLog,
    indexes: Range<u64>,
    mut visit: impl FnMut(RaftEntry) -> io::Result<()>,
) -> io::Result<()> {
    let first = indexes.start.max(log.purged().map_or(0, |purged| purged.index + 1));
    let end = indexes.end.min(log.last().map_or(0, |last| last.index + 1));
    for from in (first..end).step_by(READ_ENTRIES as usize) {
        let entries = log.try_get_log_entries(from..end.min(from + READ_ENTRIES)).await?;
        entries.into_iter().try_for_each(&mut visit)?;
    }
    Ok(())
}

/// Returns the proposals in a Raft entry. Only applying a malformed entry reports that error.
pub(super) fn proposals(entry: &RaftEntry) -> Vec<aspen_core::entry::Entry> {
    match &entry.payload {
        EntryPayload::Normal(proposal) => decode_batch(&proposal.0).unwrap_or_default(),
        EntryPayload::Blank | EntryPayload::Membership(_) => vec![],
    }
}

fn lock(data: &Path) -> Result<Option<File>, DirectoryError> {
    ensure!(data.join("node.json").exists(), EmptySnafu { path: data });
    let Ok(lock) = File::open(data.join("lock")) else { return Ok(None) };
    ensure!(lock.try_lock_shared().is_ok(), InUseSnafu { path: data });
    Ok(Some(lock))
}

/// Copies the files in a directory, skipping subdirectories and secrets.
fn copy_files(from: &Path, to: &Path) -> Result<(), DirectoryError> {
    std::fs::create_dir_all(to).context(IoSnafu { what: "create", path: to })?;
    for file in from.read_dir().context(IoSnafu { what: "read", path: from })? {
        let file = file.context(IoSnafu { what: "read", path: from })?;
        let path = file.path();
        let copy = to.join(file.file_name());
        let is_skipped = ["lock", "node.key", "ticket"].iter().any(|it| file.file_name() == *it);
        if is_skipped || !path.is_file() {
            continue;
        }
        std::fs::copy(&path, &copy).context(IoSnafu { what: "copy", path: &path })?;
        // Make the copy writable, because the original may be read-only.
        let writable = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        let made = std::fs::set_permissions(&copy, writable);
        made.context(IoSnafu { what: "set permissions on", path: &copy })?;
    }
    Ok(())
}
