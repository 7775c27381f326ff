//! Snapshot files.
//!
//! Guarantees that a file remains readable during a transfer, even if a newer snapshot replaces it,
//! and that copies match the checksum. Out of scope: the network layer, which requests chunks.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use openraft::alias;
use sha2::{Digest, Sha256};
use snafu::{ResultExt, ensure};

use crate::error::{FileSnafu, SnapshotCorruptSnafu, StoreError};
use crate::files;
use crate::limits::{SNAPSHOT_CHUNK_BYTES, UNSYNCED_BYTES_MAX};
use crate::throttle::IoThrottle;
use crate::types::TypeConfig;

/// A snapshot's metadata and file.
pub type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// A snapshot file: a complete, immutable SQLite database.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    /// The file's path. A newer snapshot may have replaced the file.
    pub path: PathBuf,
    /// Length of the file.
    pub bytes: u64,
    /// SHA-256 of the content.
    pub checksum: [u8; 32],
    file: Arc<File>,
}

impl SnapshotFile {
    /// Opens the file at `path`, whose length and checksum are already known.
    pub(crate) fn open(path: &Path, bytes: u64, checksum: [u8; 32]) -> Result<Self, StoreError> {
        let what = "opening snapshot";
        let file = File::open(path).context(FileSnafu { what, path })?;
        let found = file.metadata().context(FileSnafu { what, path })?.len();
        ensure!(found == bytes, SnapshotCorruptSnafu { path, what: "file size mismatch" });
        Ok(Self { path: path.to_path_buf(), bytes, checksum, file: Arc::new(file) })
    }

    /// Opens the newly synced file at `path` and computes its checksum.
    pub(crate) fn seal(path: &Path, throttle: &IoThrottle) -> Result<Self, StoreError> {
        let what = "reading snapshot";
        let file = File::open(path).context(FileSnafu { what, path })?;
        let bytes = file.metadata().context(FileSnafu { what, path })?.len();
        let path = path.to_path_buf();
        let mut sealed = Self { path, bytes, checksum: [0; 32], file: Arc::new(file) };
        sealed.checksum = sealed.each_chunk(|chunk| {
            throttle.acquire(chunk.len() as u64);
            Ok(())
        })?;
        Ok(sealed)
    }

    /// Reads up to `bytes_max` bytes starting at `offset`. Returns an empty chunk at end of file.
    pub fn read_chunk(&self, offset: u64, bytes_max: usize) -> io::Result<Bytes> {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut chunk = vec![0; bytes_max.min(left)];
        self.file.read_exact_at(&mut chunk, offset)?;
        Ok(chunk.into())
    }

    /// Reads the whole content and compares it with the checksum.
    pub(crate) fn verify(&self) -> Result<(), StoreError> {
        let found = self.each_chunk(|_| Ok(()))?;
        self.expect(found)
    }

    /// Copies the content to the new file `to`, verifies the checksum and syncs the copy.
    pub(crate) fn copy_to(&self, to: &Path) -> Result<(), StoreError> {
        let context = || FileSnafu { what: "writing", path: to };
        let mut copy = File::create(to).context(context())?;
        let mut unsynced = 0;
        let found = self.each_chunk(|chunk| {
            copy.write_all(chunk)?;
            unsynced += chunk.len() as u64;
            if unsynced >= UNSYNCED_BYTES_MAX {
                copy.sync_data()?;
                unsynced = 0;
            }
            Ok(())
        })?;
        self.expect(found)?;
        files::sync(to)
    }

    /// Returns the same file under a new name.
    pub(crate) fn moved_to(&self, path: PathBuf) -> Self {
        Self { path, ..self.clone() }
    }

    fn expect(&self, found: [u8; 32]) -> Result<(), StoreError> {
        let (path, what) = (&self.path, "checksum mismatch");
        ensure!(found == self.checksum, SnapshotCorruptSnafu { path, what });
        Ok(())
    }

    fn each_chunk(
        &self,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<[u8; 32], StoreError> {
        let mut hash = Sha256::new();
        let mut offset = 0;
        while offset < self.bytes {
            let chunk = self.read_chunk(offset, SNAPSHOT_CHUNK_BYTES);
            let chunk = chunk.context(FileSnafu { what: "reading", path: &self.path })?;
            hash.update(&chunk);
            take(&chunk).context(FileSnafu { what: "copying", path: &self.path })?;
            offset += chunk.len() as u64;
        }
        Ok(hash.finalize().into())
    }
}
