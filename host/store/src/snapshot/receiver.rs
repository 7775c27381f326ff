//! Receives a snapshot file from another node in chunks.
//!
//! Guarantees that a file is accepted only if it matches the sender's checksum. A partial file is
//! deleted on drop or at the next startup. Out of scope: the network layer, which delivers the
//! chunks.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use openraft::async_runtime::AsyncRuntime;
use snafu::{ResultExt, ensure};

use super::checksum::Checksum;
use super::file::SnapshotFile;
use crate::error::{FileSnafu, SnapshotCorruptSnafu, StoreError};
use crate::files;
use crate::limits::UNSYNCED_BYTES_MAX;
use crate::runtime::Runtime;
use crate::space::DiskSpace;

/// A snapshot that is being received.
#[derive(Debug)]
pub struct SnapshotReceiver {
    path: PathBuf,
    file: Option<File>,
    bytes: u64,
    checksum: [u8; 32],
    received: u64,
    synced: u64,
    hash: Checksum,
}

impl SnapshotReceiver {
    /// Starts receiving a snapshot of this length and checksum into file `path`.
    pub(crate) fn new(path: PathBuf, bytes: u64, checksum: [u8; 32]) -> Result<Self, StoreError> {
        // Installing the snapshot copies it. The sender retries, and the replica keeps running.
        let disk = DiskSpace::of(files::directory_of(&path));
        if disk.is_some_and(|disk| !disk.fits(bytes.saturating_mul(2))) {
            let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
            return Err(full).context(FileSnafu { what: "creating", path: &path });
        }
        let file = File::create(&path).context(FileSnafu { what: "creating", path: &path })?;
        let hash = Checksum::default();
        Ok(Self { path, file: Some(file), bytes, checksum, received: 0, synced: 0, hash })
    }

    /// Returns the number of bytes received so far, which is also the offset of the next chunk.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Returns the length of the whole file, as announced by the sender.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns true if the snapshot being received has this length and checksum.
    pub fn is_of(&self, bytes: u64, checksum: [u8; 32]) -> bool {
        (self.bytes, self.checksum) == (bytes, checksum)
    }

    /// Appends the next chunk. Duplicate chunks, which are sent when a reply is lost, are ignored.
    /// If a chunk leaves a gap or exceeds the announced length, the transfer must restart.
    pub fn write(&mut self, offset: u64, chunk: &[u8]) -> Result<(), StoreError> {
        if offset.saturating_add(chunk.len() as u64) <= self.received {
            return Ok(());
        }
        let path = &self.path;
        let what = "a chunk is missing";
        ensure!(offset == self.received, SnapshotCorruptSnafu { path, what });
        let received = self.received + chunk.len() as u64;
        let what = "file is longer than expected";
        ensure!(received <= self.bytes, SnapshotCorruptSnafu { path, what });
        if let Some(file) = &mut self.file {
            file.write_all(chunk).context(FileSnafu { what: "writing", path })?;
        }
        self.hash.update(chunk);
        self.received = received;
        Ok(())
    }

    /// Waits until almost all received bytes are on disk. This avoids writing the whole file in one
    /// burst at the end.
    pub async fn settle(&mut self) -> Result<(), StoreError> {
        if self.received - self.synced >= UNSYNCED_BYTES_MAX {
            self.sync().await?;
            self.synced = self.received;
        }
        Ok(())
    }

    async fn sync(&self) -> Result<(), StoreError> {
        let path = self.path.clone();
        let synced = Runtime::spawn_blocking(move || files::sync(&path)).await;
        synced.context(FileSnafu { what: "syncing", path: &self.path })?
    }

    /// Syncs and returns the file if it matches the announced length and checksum. Otherwise
    /// deletes it.
    pub async fn finish(mut self) -> Result<SnapshotFile, StoreError> {
        let path = self.path.clone();
        let what = "file is shorter than expected";
        ensure!(self.received == self.bytes, SnapshotCorruptSnafu { path, what });
        let found = std::mem::take(&mut self.hash).finish();
        let what = "checksum mismatch";
        ensure!(found == self.checksum, SnapshotCorruptSnafu { path, what });
        self.sync().await?;
        let file = SnapshotFile::open(&path, self.bytes, self.checksum, vec![])?;
        self.file = None;
        Ok(file)
    }
}

impl Drop for SnapshotReceiver {
    fn drop(&mut self) {
        // Once `finish` has been called, its caller owns the file. If deletion fails here, the file
        // is deleted at the next startup.
        if self.file.take().is_some() {
            let _: Result<(), StoreError> = files::remove(&self.path);
        }
    }
}
