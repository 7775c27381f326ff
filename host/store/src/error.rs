//! Storage errors, each of which names the file and a remedy.
//!
//! These errors are returned when storage is opened. Later errors reach openraft as a
//! `std::io::Error` with the same message and stop the replica, because it is not safe to continue
//! on an unreliable disk.

use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};

use aspen_core::codec::FORMAT_REMEDY;
use aspen_core::ids::{NodeId, ShardId};
use serde::{Deserialize, Serialize};
use snafu::Snafu;

use crate::types::LogId;

/// The owner of a file, recorded when the file is created and checked whenever it is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The cluster id, generated randomly when the cluster was created.
    pub cluster: u128,
    /// The node that the file belongs to.
    pub node: NodeId,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of cluster {:032x}", self.node, self.cluster)
    }
}

/// The disk failed or contains unexpected data.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum StoreError {
    /// The log belongs to another node: the data directories were mixed up.
    #[snafu(display(
        "raft log {} belongs to {found}, but this is {expected}; use a separate data directory \
         for each node",
        path.display()
    ))]
    ForeignLog {
        /// Path to the log or to one of its files.
        path: PathBuf,
        /// The node that is opening the log.
        expected: Identity,
        /// The node that wrote the log.
        found: Identity,
    },
    /// The state belongs to another node or another shard: the data directories were mixed up.
    #[snafu(display(
        "state {} belongs to {found_shard} on {found}, but this is {expected_shard} on \
         {expected}; use a separate data directory for each node",
        path.display()
    ))]
    ForeignState {
        /// Path to the state file.
        path: PathBuf,
        /// The node that is opening the state.
        expected: Identity,
        /// The shard that is being opened.
        expected_shard: ShardId,
        /// The node that wrote the state.
        found: Identity,
        /// The shard that the state belongs to.
        found_shard: ShardId,
    },
    /// The log is corrupt. Other nodes rely on its votes and entries, so it is never repaired by
    /// discarding data.
    #[snafu(display(
        "raft log {} is corrupt ({source}): if the other nodes have a quorum, remove this node \
         from the cluster, delete its data directory, and rejoin; otherwise keep the directory and \
         restore a backup",
        path.display()
    ))]
    LogCorrupt {
        /// Path to the log or to one of its files.
        path: PathBuf,
        source: Box<dyn Error + Send + Sync>,
    },
    /// The log was written by a different version of Aspen.
    #[snafu(display(
        "raft log {} cannot be read by this binary ({source}): {FORMAT_REMEDY}",
        path.display()
    ))]
    LogFormat {
        /// Path to the log or to one of its files.
        path: PathBuf,
        /// The format found and the format that this binary supports.
        source: Box<dyn Error + Send + Sync>,
    },
    /// Log I/O failed because the disk is full or failing, or another process has the file open.
    #[snafu(display("raft log {}: {what} failed", path.display()))]
    LogStorage {
        /// The operation that failed.
        what: &'static str,
        /// Path to the log or to one of its files.
        path: PathBuf,
        source: Box<redb::Error>,
    },
    /// A file could not be read or written, or a worker could not be started.
    #[snafu(display("{what} {} failed", path.display()))]
    File {
        /// The operation that failed.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        source: std::io::Error,
    },
    /// A state file is unusable, or the disk is full or failing.
    #[snafu(display("state {}: {what} failed", path.display()))]
    StateStorage {
        /// The operation that failed.
        what: &'static str,
        /// The database.
        path: PathBuf,
        source: Box<dyn Error + Send + Sync>,
    },
    /// The state is lost and cannot be rebuilt locally, because the log was purged and no valid
    /// snapshot remains.
    #[snafu(display(
        "state of {shard} in {} cannot be recovered (last applied: {}): the log is purged through \
         entry {} and no valid snapshot covers the gap; if reads from the disk are failing, repair \
         it and restart the node; otherwise, if the other nodes have a quorum, remove this node \
         from the cluster, delete its data directory, and rejoin; without them, keep the directory \
         and restore a backup",
        dir.display(),
        applied.map_or("none".to_string(), |log_id| format!("entry {}", log_id.index)),
        purged.index
    ))]
    StateLost {
        /// The shard whose state is lost.
        shard: ShardId,
        /// The state's directory.
        dir: PathBuf,
        /// The last entry applied to the state.
        applied: Option<LogId>,
        /// The last purged log entry.
        purged: LogId,
    },
    /// The change log is corrupt and cannot be rebuilt locally. The state file is left in place,
    /// because it may hold the last copy of the records.
    #[snafu(display(
        "change log of {shard} is corrupt ({reason}) and cannot be rebuilt locally; if no other \
         replica is left, save the data with `aspen backup from-node` and restore that backup"
    ))]
    ChangeLogLost {
        shard: ShardId,
        /// A description of the corruption.
        reason: String,
        /// The last purged log entry.
        purged: LogId,
    },
    /// A snapshot does not match its checksum or metadata.
    #[snafu(display("snapshot {} is corrupt: {what}", path.display()))]
    SnapshotCorrupt {
        /// The snapshot's file.
        path: PathBuf,
        /// A description of the mismatch.
        what: &'static str,
    },
}

impl StoreError {
    /// Returns true if a file is missing or too short, or has an unreadable sector.
    pub(crate) fn is_missing_data(&self) -> bool {
        let kinds = [std::io::ErrorKind::NotFound, std::io::ErrorKind::UnexpectedEof];
        let Self::File { what, source, .. } = self else { return false };
        kinds.contains(&source.kind())
            || (what.starts_with("reading") && source.raw_os_error() == Some(libc::EIO))
    }
}

/// Returns a function that adds the operation and the state file's path to an error.
pub(crate) fn state_error<E: Error + Send + Sync + 'static>(
    what: &'static str,
    path: &Path,
) -> impl FnOnce(E) -> StoreError {
    move |error| StoreError::StateStorage { what, path: path.into(), source: error.into() }
}

/// Includes the full chain of causes in the message, because openraft keeps only the message.
impl From<StoreError> for std::io::Error {
    fn from(error: StoreError) -> std::io::Error {
        std::io::Error::other(chain(&error))
    }
}

/// Returns true if a failure message indicates a full disk. openraft returns only the text from
/// SQLite or the operating system. Code 4874 is `SQLITE_IOERR_SHMSIZE`, which means that SQLite's
/// shared-memory file cannot grow.
pub fn is_disk_full(reason: &str) -> bool {
    [
        "database or disk is full",
        "No space left on device",
        "Disk quota exceeded",
        "Error code 4874",
    ]
    .iter()
    .any(|words| reason.contains(words))
}

/// Returns true if a failure message indicates that a file operation failed for a reason other than
/// a full disk. The operation may succeed later, unlike one that met corrupt or unsupported data.
pub fn is_io_error(reason: &str) -> bool {
    let signs = [
        "(os error ",
        // redb, for every operation after the one that failed.
        "Previous I/O error",
        // SQLITE_IOERR, SQLITE_CANTOPEN and SQLITE_READONLY.
        "disk I/O error",
        "unable to open database file",
        "readonly database",
    ];
    signs.iter().any(|words| reason.contains(words)) && !is_disk_full(reason)
}

/// Returns an error and its causes in one line.
pub(crate) fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        // Some errors already include their cause in their message.
        if !text.ends_with(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        cause = error.source();
    }
    text
}
