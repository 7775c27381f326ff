//! Errors from creating, verifying and restoring backups.

use std::path::PathBuf;

use aspen_client::{Error, Timestamp};
use aspen_protocol::ErrorReply;
use snafu::Snafu;

use aspen_protocol::exact_time;

/// A backup cannot be created, read or restored.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum BackupError {
    #[snafu(display(
        "the cluster was resharded after the latest full backup, so their records cannot be \
         compared: wait for the next full backup"
    ))]
    Resharded,
    /// Reading or writing failed.
    #[snafu(display("cannot {what} {}: {source}", path.display()))]
    Io {
        /// The action that failed.
        what: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// A continuous backup has run out of disk space.
    #[snafu(display(
        "the backup's disk is full: {source}; free up space, or restart with a shorter --keep"
    ))]
    DiskFull { source: Box<BackupError> },
    /// The directory for a new backup is not empty.
    #[snafu(display("{} is not empty: use a new directory for each backup", path.display()))]
    NotEmpty { path: PathBuf },
    /// The directory contains a partial backup of another cluster.
    #[snafu(display("{} is a backup of a different cluster: use a new directory", path.display()))]
    OtherCluster { path: PathBuf },
    /// The backup was started with different encryption settings.
    #[snafu(display(
        "{} is {}: omit --recipient to resume it, or use a new directory",
        path.display(),
        if recipients.is_empty() {
            "not encrypted".into()
        } else {
            format!("encrypted for {}", recipients.join(" and "))
        }
    ))]
    OtherRecipients { path: PathBuf, recipients: Vec<String> },
    /// A file is missing or corrupt, but some points in time can be restored without it.
    #[snafu(display(
        "{source}; `aspen backup restore --to` can still restore {}",
        format_ranges(ranges)
    ))]
    PartiallyRestorable { source: Box<BackupError>, ranges: Vec<(Timestamp, Timestamp)> },
    /// The snapshot read ended prematurely, and a historical read was not possible.
    #[snafu(display(
        "{source}; a backup of this size requires a change log that covers it (see `aspen cluster \
         retention`) and shards whose times are within ten seconds of each other"
    ))]
    NoHistory { source: Error },
    /// The path is a file, such as a streamed backup, rather than a directory.
    #[snafu(display("{} is not a directory: extract the archive first with `tar xf ARCHIVE -C \
        DIRECTORY`", path.display()))]
    Archive { path: PathBuf },
    /// The directory has no manifest.
    #[snafu(display("{} is not a complete backup: manifest.json is missing; wait for a running \
        backup, or repeat the command of an interrupted one", path.display()))]
    Incomplete { path: PathBuf },
    /// A backup file is missing.
    #[snafu(display("{} is missing", path.display()))]
    Missing { path: PathBuf },
    /// The requested point in time cannot be restored.
    #[snafu(display(
        "{} cannot be restored to {}: it covers {}",
        path.display(), exact_time(*time), format_ranges(ranges)
    ))]
    NoRestorePoint { path: PathBuf, time: Timestamp, ranges: Vec<(Timestamp, Timestamp)> },
    /// The chain of segments has restarted, and its first full backup is not complete.
    #[snafu(display(
        "{} has a gap after {}, its latest restore point; later changes need a new full backup",
        path.display(), exact_time(*latest)
    ))]
    Gap { path: PathBuf, latest: Timestamp },
    /// The directory for a continuous backup contains unrelated files.
    #[snafu(display("{} is not a continuous backup: use a new directory or one created by `aspen \
        backup follow`", path.display()))]
    NotFollowed { path: PathBuf },
    /// Another process is writing the backup.
    #[snafu(display("another `aspen backup` process is writing to {}", path.display()))]
    InUse { path: PathBuf },
    /// A file is encrypted, and no key was given.
    #[snafu(display("{} is encrypted: specify the secret key with `--key-file`", path.display()))]
    Encrypted { path: PathBuf },
    /// A file cannot be decrypted.
    #[snafu(display("cannot decrypt {}: {source}", path.display()))]
    Decrypt { path: PathBuf, source: age::DecryptError },
    /// The manifest cannot be read.
    #[snafu(display("{} is corrupt: {source}", path.display()))]
    Manifest { path: PathBuf, source: serde_json::Error },
    /// The backup was written by a different version of Aspen.
    #[snafu(display("{} has format {format}, but this binary supports format {expected}: use the \
        version of Aspen that wrote it", path.display()))]
    Format { path: PathBuf, format: u32, expected: u32 },
    /// A file does not match the manifest.
    #[snafu(display("{} is corrupt: {reason}", path.display()))]
    Corrupt { path: PathBuf, reason: String },
    /// The cluster did not respond or rejected a request.
    #[snafu(display("{source}"), context(false))]
    Request { source: Error },
    /// The cluster rejected a component or alias.
    #[snafu(display("restoring {what}: {source}"))]
    Write { what: String, source: Error },

    /// The new node rejected a batch of restored data.
    #[snafu(display("the new node rejected part of the backup: {refused}"))]
    Refused { refused: ErrorReply },
    /// The records read back from the new node differ from the backup.
    #[snafu(display("restored data does not match the backup: check the disk and restore again"))]
    Differs,
    /// The new node's key count differs from the backup's.
    #[snafu(display("restored {found} keys, but the backup contains {expected}"))]
    Keys { found: u64, expected: u64 },
}

impl BackupError {
    /// Returns true if a write failed for lack of disk space.
    pub fn is_disk_full(&self) -> bool {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        self.io_errors().any(|error| matches!(error.kind(), StorageFull | QuotaExceeded))
    }

    /// Returns true if a system call failed, as opposed to a file having the wrong contents.
    pub(crate) fn is_from_os(&self) -> bool {
        self.io_errors().any(|error| error.raw_os_error().is_some())
    }

    fn io_errors(&self) -> impl Iterator<Item = &std::io::Error> {
        std::iter::successors(std::error::Error::source(self), |&error| error.source())
            .filter_map(|error| error.downcast_ref())
    }
}

/// Formats the restorable time ranges for display.
pub fn format_ranges(ranges: &[(Timestamp, Timestamp)]) -> String {
    let range = |(first, last): &(Timestamp, Timestamp)| {
        if first == last {
            exact_time(*first)
        } else {
            format!("any time from {} to {}", exact_time(*first), exact_time(*last))
        }
    };
    ranges.iter().map(range).collect::<Vec<_>>().join(", ")
}
