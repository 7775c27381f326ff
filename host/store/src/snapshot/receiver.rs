//! Receives a snapshot file from another node in chunks.
//!
//! Guarantees that a file is accepted only if it matches the sender's checksum. A partial file is
//! deleted on drop or at the next startup. Out of scope: the network layer, which delivers the
//! chunks.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use openraft::async_runtime::AsyncRuntime;
use snafu::{ResultExt, ensure};
use tokio::sync::Mutex;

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
    bytes: u64,
    checksum: [u8; 32],
    received: u64,
    /// Chunks that have been accepted but not yet written.
    unwritten: Vec<u8>,
    /// The lock keeps writes in order, even if a caller stops waiting for one.
    output: Arc<Mutex<Output>>,
    is_finished: bool,
}

/// The part of a receiver that a blocking task uses.
#[derive(Debug)]
struct Output {
    path: PathBuf,
    file: File,
    hash: Checksum,
    unsynced: u64,
    /// A later sync would succeed without writing the pages that the failed one covered.
    has_failed_sync: bool,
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
        let output = Output {
            path: path.clone(),
            file,
            hash: Checksum::default(),
            unsynced: 0,
            has_failed_sync: false,
        };
        let output = Arc::new(Mutex::new(output));
        Ok(Self {
            path,
            bytes,
            checksum,
            received: 0,
            unwritten: vec![],
            output,
            is_finished: false,
        })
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

    /// Accepts the next chunk, and holds it until [`Self::settle`]. Duplicate chunks, which are
    /// sent when a reply is lost, are ignored. If a chunk leaves a gap or exceeds the announced
    /// length, the transfer must restart.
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
        self.unwritten.extend_from_slice(chunk);
        self.received = received;
        Ok(())
    }

    /// Writes the accepted chunks, and waits until almost all of the file is on disk. This avoids
    /// syncing the whole file in one burst at the end.
    pub async fn settle(&mut self) -> Result<(), StoreError> {
        self.store(|output| {
            if output.unsynced >= UNSYNCED_BYTES_MAX {
                output.sync()?;
            }
            Ok(())
        })
        .await
    }

    /// Syncs and returns the file if it matches the announced length and checksum. Otherwise
    /// deletes it.
    pub async fn finish(mut self) -> Result<SnapshotFile, StoreError> {
        let what = "file is shorter than expected";
        ensure!(self.received == self.bytes, SnapshotCorruptSnafu { path: &self.path, what });
        let Self { bytes, checksum, .. } = self;
        let file = self.store(move |output| {
            let found = std::mem::take(&mut output.hash).finish();
            let what = "checksum mismatch";
            ensure!(found == checksum, SnapshotCorruptSnafu { path: &output.path, what });
            output.sync()?;
            SnapshotFile::open(&output.path, bytes, checksum, vec![])
        });
        let file = file.await?;
        self.is_finished = true;
        Ok(file)
    }

    /// Writes the accepted chunks and then runs `then`, both off the network threads.
    async fn store<T: Send + 'static>(
        &mut self,
        then: impl FnOnce(&mut Output) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let mut output = self.output.clone().lock_owned().await;
        let chunks = std::mem::take(&mut self.unwritten);
        let stored = Runtime::spawn_blocking(move || {
            output.write(&chunks)?;
            then(&mut output)
        });
        stored.await.context(FileSnafu { what: "writing", path: &self.path })?
    }
}

impl Output {
    fn write(&mut self, chunks: &[u8]) -> Result<(), StoreError> {
        self.file.write_all(chunks).context(FileSnafu { what: "writing", path: &self.path })?;
        // Only written bytes are hashed, so an error that nobody awaits still fails the transfer.
        self.hash.update(chunks);
        self.unsynced += chunks.len() as u64;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        // The caller of the failed sync may have stopped waiting for its result.
        let what = "an earlier sync has failed";
        ensure!(!self.has_failed_sync, SnapshotCorruptSnafu { path: &self.path, what });
        self.unsynced = 0;
        let synced = files::sync(&self.path);
        self.has_failed_sync = synced.is_err();
        synced
    }
}

impl Drop for SnapshotReceiver {
    fn drop(&mut self) {
        // Once `finish` has been called, its caller owns the file. If deletion fails here, the file
        // is deleted at the next startup.
        if !self.is_finished {
            let _: Result<(), StoreError> = files::remove(&self.path);
        }
    }
}
