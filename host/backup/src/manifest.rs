//! The manifest of a backup: what it holds, and the checksum of each file.

use std::collections::BTreeMap;

use aspen_core::ids::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use snafu::{OptionExt, ResultExt, ensure};

use super::error::*;
use super::files::Files;
use super::metadata::Metadata;

/// The backup format version that this binary reads and writes.
pub const FORMAT: u32 = 7;

/// The name of the manifest.
const COMPLETE: &str = "manifest.json";

/// The name of the manifest while the backup is in progress.
const PENDING: &str = "begun.json";

/// The name of the file that marks a directory whose files are to be discarded by the next backup.
const ABANDONED: &str = "begun.abandoned";

/// The strings surrounding the 64-digit hex checksum in a manifest's last JSON field.
const CHECKSUM: (&str, &str) = (",\n  \"checksum\": \"", "\"\n}\n");

/// The content of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    /// The version of Aspen that made the backup.
    pub version: String,
    /// The cluster ID, as 32 hex digits.
    pub cluster: String,
    /// The backup's timestamp: commit time in milliseconds since 1970.
    pub time: u64,
    /// The number of shards of the cluster.
    pub shards: u16,
    /// The highest revision of any shard at about the backup's timestamp.
    pub last_revision: u64,
    /// The highest lease number of any shard then, including the leases that had ended.
    pub last_lease: u64,
    /// The public keys for which the backup is encrypted, in sorted order.
    pub recipients: Vec<String>,
    /// The content of each shard, keyed by shard number.
    pub content: BTreeMap<u16, ShardContent>,
    #[serde(flatten)]
    pub metadata: Metadata,
}

/// The content of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardContent {
    /// The revision of the shard.
    pub revision: u64,
    /// The record files, in key order.
    pub records: Vec<Part>,
    /// The records hash of the shard, 64 hex digits.
    pub hash: String,
    /// The lease file.
    pub leases: Option<Part>,
}

/// A file of a backup, with its size and checksum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub file: String,
    /// The number of records or leases.
    pub entries: u64,
    /// Uncompressed size in bytes.
    pub bytes: u64,
    /// The SHA-256 of the uncompressed content, 64 hex digits.
    pub sha256: String,
    /// The size of the file.
    pub file_bytes: u64,
}

/// The size of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub keys: u64,
    /// Uncompressed size in bytes.
    pub bytes: u64,
}

impl Manifest {
    /// The subdirectory for temporary files of an unfinished backup.
    pub const SCRATCH: &str = "begun.scratch";

    /// Creates an empty manifest.
    pub fn new(files: &Files, cluster: u128, shards: u16, time: Timestamp) -> Manifest {
        Manifest {
            format: FORMAT,
            version: env!("CARGO_PKG_VERSION").into(),
            cluster: format!("{cluster:032x}"),
            time: time.get(),
            shards,
            last_revision: 0,
            last_lease: 0,
            recipients: files.recipients(),
            content: BTreeMap::new(),
            metadata: Metadata::default(),
        }
    }

    /// Prepares a directory for a new backup. The directory must be empty or contain an unfinished
    /// backup, which is discarded.
    pub fn claim(files: &Files) -> Result<(), BackupError> {
        let path = files.directory();
        let list = || -> std::io::Result<Vec<_>> { path.read_dir()?.collect() };
        let found = std::fs::create_dir_all(path).and_then(|()| list());
        let mut found = found.context(IoSnafu { what: "read", path })?;
        found.retain(|file| !is_lost_and_found(file));
        let has = |starts: &[&str], file: &std::fs::DirEntry| {
            starts.iter().any(|start| file.file_name().to_string_lossy().starts_with(start))
        };
        let is_ours = |file| has(&["begun.", "shard-", "component-", "metadata.json"], file);
        let is_started = found.iter().any(|file| has(&["begun."], file));
        ensure!(
            found.is_empty() || is_started && found.iter().all(is_ours),
            NotEmptySnafu { path }
        );
        // Write the marker first, so that a crash cannot leave a valid manifest that refers to
        // deleted files.
        files.replace(ABANDONED, &[])?;
        match Manifest::read_pending(files) {
            // If this attempt fails too, the next one must still know whom to encrypt for.
            Ok(Some(started)) => {
                let (content, metadata) = Default::default();
                write(files, PENDING, &Manifest { content, metadata, ..started })?;
            }
            Ok(None) | Err(_) => files.remove(PENDING)?,
        }
        found.retain(|file| file.file_name() != ABANDONED && file.file_name() != PENDING);
        for file in &found {
            if file.path().is_dir() {
                std::fs::remove_dir_all(file.path())
                    .context(IoSnafu { what: "remove", path: file.path() })?
            } else {
                files.remove(&file.file_name().to_string_lossy())?
            }
        }
        Ok(())
    }

    /// Reads the manifest of a completed backup, if there is one.
    pub fn find(files: &Files) -> Result<Option<Manifest>, BackupError> {
        let manifest: Option<Manifest> = read(files, COMPLETE)?;
        if let Some(shard) = manifest.as_ref().and_then(|it| it.missing_shards().pop()) {
            let reason = format!("shard {shard} is missing");
            return CorruptSnafu { path: files.directory().join(COMPLETE), reason }.fail();
        }
        Ok(manifest)
    }

    /// Reads the manifest of an unfinished backup in this directory, if there is one.
    pub fn read_pending(files: &Files) -> Result<Option<Manifest>, BackupError> {
        read(files, PENDING)
    }

    /// Adds the records of a shard whose leases are already in the manifest.
    pub fn add(&mut self, shard: u16, records: ShardContent) {
        let content = self.content.entry(shard).or_default();
        *content = ShardContent { leases: content.leases.take(), ..records };
    }

    /// Saves the progress so far.
    pub fn save_pending(&self, files: &Files) -> Result<(), BackupError> {
        write(files, PENDING, self)?;
        files.remove(ABANDONED)
    }

    /// Marks the backup as complete.
    pub fn complete(&self, files: &Files) -> Result<(), BackupError> {
        self.save_pending(files)?;
        let started = files.directory().join(PENDING);
        let path = files.directory().join(COMPLETE);
        let rename = || {
            std::fs::rename(started, &path)?;
            std::fs::File::open(files.directory())?.sync_all()
        };
        rename().context(IoSnafu { what: "write", path: files.directory().join(COMPLETE) })?;
        files.move_to_stream(COMPLETE)
    }

    /// Removes a full backup, even if some of its files are missing.
    pub fn remove(files: &Files) -> Result<(), BackupError> {
        let path = files.directory();
        // Remove the manifest first so that a crash cannot leave a backup that looks complete.
        files.remove(COMPLETE)?;
        std::fs::remove_dir_all(path).context(IoSnafu { what: "remove", path })
    }

    /// Returns the shards that have not been copied yet. Every copied shard has at least one file,
    /// even if the shard is empty.
    pub fn missing_shards(&self) -> Vec<u16> {
        (0..self.shards)
            .filter(|shard| self.content.get(shard).is_none_or(|it| it.records.is_empty()))
            .collect()
    }

    /// Returns the size of the records.
    pub fn totals(&self) -> Totals {
        let parts = self.content.values().flat_map(|shard| &shard.records);
        parts.fold(Totals::default(), |Totals { keys, bytes }, part| Totals {
            keys: keys + part.entries,
            bytes: bytes + part.bytes,
        })
    }
}

impl ShardContent {
    /// Returns the files of the shard.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.records.iter().chain(&self.leases)
    }
}

impl Part {
    /// Checks that the file exists with the expected size. Does not read the content, so no
    /// decryption key is needed.
    pub fn ensure_exists(&self, files: &Files) -> Result<(), BackupError> {
        let path = files.directory().join(&self.file);
        let size = path.metadata().ok().context(MissingSnafu { path: &path })?.len();
        let reason = format!("file is {size} bytes; expected {}", self.file_bytes);
        ensure!(size == self.file_bytes, CorruptSnafu { path, reason });
        Ok(())
    }
}

/// Reads a manifest in the current format, or returns `None` if it does not exist.
pub fn read<T: DeserializeOwned>(files: &Files, name: &str) -> Result<Option<T>, BackupError> {
    /// The only field common to all format versions.
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let Some(text) = files.manifest(name)? else { return Ok(None) };
    let path = files.directory().join(name);
    let Format { format } = serde_json::from_slice(&text).context(ManifestSnafu { path: &path })?;
    ensure!(format == FORMAT, FormatSnafu { path, format, expected: FORMAT });
    let covered = text.len().saturating_sub(64 + CHECKSUM.1.len());
    let reason = "checksum mismatch";
    ensure!(
        text[covered..] == *checksum(&text[..covered]).as_bytes(),
        CorruptSnafu { path, reason }
    );
    serde_json::from_slice(&text).map(Some).context(ManifestSnafu { path })
}

/// Writes a manifest.
pub fn write<T: Serialize>(files: &Files, name: &str, manifest: &T) -> Result<(), BackupError> {
    let text = serde_json::to_string_pretty(manifest);
    let text = text.context(ManifestSnafu { path: files.directory().join(name) })?;
    let covered = text.strip_suffix("\n}").unwrap_or(&text).to_string() + CHECKSUM.0;
    let end = checksum(covered.as_bytes());
    files.replace(name, (covered + &end).as_bytes())
}

/// Returns the trailer that follows `covered` in a manifest: the SHA-256 of `covered` and the
/// closing brace.
fn checksum(covered: &[u8]) -> String {
    hex(&Sha256::digest(covered)) + CHECKSUM.1
}

/// Returns true for `lost+found`, which exists at the root of a new file system.
pub fn is_lost_and_found(file: &std::fs::DirEntry) -> bool {
    file.file_name() == "lost+found"
}

/// Returns bytes as hex digits.
pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// Decodes hex digits into bytes.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER.decode(text.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::super::files::Keys;
    use super::*;

    #[test]
    fn discarded_backup_keeps_its_recipients() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::new(directory.path(), Keys::default());
        let mut started = Manifest::new(&files, 1, 1, Timestamp::new(1));
        started.recipients = vec!["a public key".into()];
        started.add(0, ShardContent::default());
        started.save_pending(&files).unwrap();

        Manifest::claim(&files).unwrap();
        let pending = Manifest::read_pending(&files).unwrap().unwrap();
        assert_eq!(pending.recipients, started.recipients);
        assert!(pending.content.is_empty(), "it must not be resumed");
    }
}
