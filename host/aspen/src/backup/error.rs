//! The reasons why a backup is not made, not good, or not restored.

use std::path::PathBuf;

use aspen_client::{ConnectError, RequestError, Timestamp, WriteError};
use aspen_core::protocol::ErrorReply;
use snafu::Snafu;

use crate::print::exact_time;

/// A backup cannot be made, read or restored.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum BackupError {
    /// Reading or writing failed.
    #[snafu(display("cannot {what} {}: {source}", path.display()))]
    Io {
        /// The action that failed.
        what: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// The folder for a new backup has other files.
    #[snafu(display("{} is not empty: give a new folder for each backup", path.display()))]
    NotEmpty { path: PathBuf },
    /// The folder has the beginning of a backup of another cluster.
    #[snafu(display("{} is a backup of another cluster: give a new directory", path.display()))]
    OtherCluster { path: PathBuf },
    /// The backup was begun with other encryption.
    #[snafu(display(
        "{} is {}: omit --recipient to continue it, or give a new directory",
        path.display(),
        match recipients.is_empty() {
            true => "not encrypted".into(),
            false => format!("encrypted for {}", recipients.join(" and ")),
        }
    ))]
    OtherRecipients { path: PathBuf, recipients: Vec<String> },
    /// A file is missing or corrupt, but some points in time do not need it.
    #[snafu(display("{source}; `aspen restore --to` can still restore {}", moments(ranges)))]
    Partly { source: Box<BackupError>, ranges: Vec<(Timestamp, Timestamp)> },
    /// The snapshot read of a cluster without a change log has ended early.
    #[snafu(display(
        "{source}; a backup of this size needs the change log: see `aspen retention`"
    ))]
    NoHistory { source: RequestError },
    /// A file was given, such as the stream of a backup.
    #[snafu(display("{} is no folder: unpack the archive first, `tar xf ARCHIVE -C FOLDER`", path.display()))]
    Archive { path: PathBuf },
    /// The folder has no manifest.
    #[snafu(display("{} is no complete backup: manifest.json is missing; `aspen backup` goes on with one that it began", path.display()))]
    Incomplete { path: PathBuf },
    /// A file of a backup is not there.
    #[snafu(display("{} is missing", path.display()))]
    Missing { path: PathBuf },
    /// The moment cannot be restored.
    #[snafu(display(
        "{} has no moment {}: it has {}", path.display(), exact_time(*time), moments(ranges)
    ))]
    NoMoment { path: PathBuf, time: Timestamp, ranges: Vec<(Timestamp, Timestamp)> },
    /// A folder for a followed backup has other files.
    #[snafu(display("{} is no followed backup: give a new folder, or that of an earlier `aspen backup follow`", path.display()))]
    NotFollowed { path: PathBuf },
    /// Another process writes the backup.
    #[snafu(display("another `aspen backup` writes {}", path.display()))]
    InUse { path: PathBuf },
    /// A file is encrypted, and no key was given.
    #[snafu(display("{} is encrypted: give the file with the secret key, `--key-file`", path.display()))]
    Encrypted { path: PathBuf },
    /// A file cannot be decrypted.
    #[snafu(display("cannot decrypt {}: {source}", path.display()))]
    Decrypt { path: PathBuf, source: age::DecryptError },
    /// The manifest cannot be read.
    #[snafu(display("{} is damaged: {source}", path.display()))]
    Manifest { path: PathBuf, source: serde_json::Error },
    /// Another version of the program wrote the backup.
    #[snafu(display("{} has form {form}, this program reads form {expected}: use a newer version of Aspen", path.display()))]
    Form { path: PathBuf, form: u32, expected: u32 },
    /// A file differs from what the manifest says.
    #[snafu(display("{} is damaged: {reason}", path.display()))]
    Damaged { path: PathBuf, reason: String },
    /// The cluster does not answer, or refuses.
    #[snafu(display("{source}"), context(false))]
    Request { source: RequestError },
    /// The cluster refuses a component or a name.
    #[snafu(display("restoring {what}: {source}"))]
    Write { what: String, source: WriteError },
    /// The schedules do not fit the shards of the new cluster.
    #[snafu(display(
        "a shard would have {count} schedules; the limit is {}: restore with {shards} shards, as \
         before",
        aspen_core::limits::SCHEDULES_MAX
    ))]
    TooManySchedules { count: usize, shards: u16 },
    /// The new node has no client.
    #[snafu(display("{source}"), context(false))]
    Connect { source: ConnectError },
    /// The new node refuses a part.
    #[snafu(display("the new node refuses a part of the backup: {refused}"))]
    Refused { refused: ErrorReply },
    /// The new node does not read what it was given.
    #[snafu(display(
        "the new node has other records than the backup: check its disk, and restore again"
    ))]
    Differs,
    /// The new node has fewer or more keys than the backup.
    #[snafu(display("the new node has {found} keys, the backup has {expected}"))]
    Keys { found: u64, expected: u64 },
}

/// Returns times as text: `every moment from A to B, C`.
pub fn moments(ranges: &[(Timestamp, Timestamp)]) -> String {
    let range = |(first, last): &(Timestamp, Timestamp)| match first == last {
        true => exact_time(*first),
        false => format!("every moment from {} to {}", exact_time(*first), exact_time(*last)),
    };
    ranges.iter().map(range).collect::<Vec<_>>().join(", ")
}
