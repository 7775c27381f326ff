//! Snapshot files.
//!
//! A snapshot's content is a SQLite database followed by the blocks of its change log. A received
//! snapshot stores both in one file. The file of a locally built snapshot has only the database,
//! and the blocks are read from the state's segments.
//!
//! Guarantees that the content remains readable during a transfer, even if a newer snapshot
//! replaces it, and that copies match the checksum. Out of scope: the network layer, which requests
//! chunks.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aspen_core::sync::Mutex;
use bytes::Bytes;
use openraft::alias;
use snafu::{ResultExt, ensure};

use super::checksum::{Checksum, DATABASE_HEADER_BYTES, database_bytes};
use crate::error::{FileSnafu, SnapshotCorruptSnafu, StoreError, state_error};
use crate::files;
use crate::limits::UNSYNCED_BYTES_MAX;
use crate::state;
use crate::state::segments::{self, Extent, SegmentPin};
use crate::throttle::IoThrottle;
use crate::types::TypeConfig;

/// The distance by which the chunks of a snapshot transfer may be read out of order, and still be
/// verified by the sender. It exceeds the data in flight.
const SNAPSHOT_REORDER_BYTES: u64 = 64 << 20;

/// Read size for copying or hashing a snapshot file.
const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

/// A snapshot's metadata and file.
pub type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// The immutable content of a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    /// The file's path. The file may since have been replaced by a newer snapshot.
    pub path: PathBuf,
    /// Length of the content.
    pub bytes: u64,
    /// Checksum of the content.
    pub checksum: [u8; 32],
    file: Arc<File>,
    pub(crate) file_bytes: u64,
    /// The ranges of change log segments that make up the rest of the content, after the file
    /// itself.
    pub(super) extents: Arc<[Extent]>,
    pub(super) pin: SegmentPin,
    /// The length and checksum of the content that [`Self::read_checked`] has seen so far.
    checked: Arc<Mutex<(u64, Checksum)>>,
}

impl SnapshotFile {
    /// Opens the snapshot at `path`, whose length and checksum are already known.
    pub(crate) fn open(
        path: &Path,
        bytes: u64,
        checksum: [u8; 32],
        extents: Vec<Extent>,
    ) -> Result<Self, StoreError> {
        let opened = Self::of(path, checksum, extents)?;
        ensure!(opened.bytes == bytes, SnapshotCorruptSnafu { path, what: "file size mismatch" });
        Ok(opened)
    }

    fn of(path: &Path, checksum: [u8; 32], extents: Vec<Extent>) -> Result<Self, StoreError> {
        let what = "opening snapshot";
        let file = Arc::new(files::open(path).context(FileSnafu { what, path })?);
        let file_bytes = file.metadata().context(FileSnafu { what, path })?.len();
        extents.iter().try_for_each(|extent| extent.check_present(files::directory_of(path)))?;
        let bytes = file_bytes + extents.iter().map(|extent| extent.bytes).sum::<u64>();
        let pin = Arc::new(segments::span(extents.first().copied(), extents.last().copied()));
        let path = path.to_path_buf();
        let extents = extents.into();
        Ok(Self { path, bytes, checksum, file, file_bytes, extents, pin, checked: Arc::default() })
    }

    /// Returns true if the snapshot keeps a segment that a change log starting at `first` does not.
    pub(crate) fn pins_before(&self, first: Option<u64>) -> bool {
        !self.pin.is_empty() && first.is_none_or(|first| self.pin.start < first)
    }

    /// Opens the newly synced database at `path` and computes the snapshot's checksum.
    pub(crate) fn seal(path: &Path, throttle: &IoThrottle) -> Result<Self, StoreError> {
        let mut checksum = Self::of(path, [0; 32], vec![])?.each_chunk(|chunk| {
            throttle.acquire(chunk.len() as u64);
            Ok(())
        })?;
        let extents = state::open_read_only(path)
            .and_then(|mut db| {
                state::change_extents(&*db.transaction()?, |hash| checksum.add_block(hash))
            })
            .map_err(state_error("reading the change log index", path))?;
        Self::of(path, checksum.finish(), extents)
    }

    /// Like [`Self::read_chunk`], but also computes a running checksum over consecutive chunks.
    /// Reading the final chunk fails if the result does not match the snapshot's checksum.
    /// Concurrent transfers share the same running checksum.
    pub(crate) fn read_checked(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StoreError> {
        let chunk = self.read_chunk(offset, bytes_max)?;
        let (length, checksum) = &mut *self.checked.lock();
        // Concurrent reads can finish out of order.
        while (1..=SNAPSHOT_REORDER_BYTES).contains(&offset.min(self.bytes).saturating_sub(*length))
        {
            let gap = SNAPSHOT_CHUNK_BYTES.min((offset - *length) as usize);
            let earlier = self.read_chunk(*length, gap)?;
            checksum.update(&earlier);
            *length += earlier.len() as u64;
        }
        if *length == offset {
            checksum.update(&chunk);
            *length += chunk.len() as u64;
        }
        if *length == self.bytes {
            *length = 0;
            self.expect(std::mem::take(checksum))?;
        }
        Ok(chunk)
    }

    /// Reads up to `bytes_max` bytes starting at `offset`. Returns an empty chunk at end of file.
    pub fn read_chunk(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StoreError> {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut chunk = vec![0; bytes_max.min(left)];
        self.read(offset, &mut chunk)?;
        Ok(chunk.into())
    }

    /// Fills `buffer` with the content at `offset`.
    pub(crate) fn read(&self, mut offset: u64, mut buffer: &mut [u8]) -> Result<(), StoreError> {
        let path = &self.path;
        for extent in std::iter::once(None).chain(self.extents.iter().map(Some)) {
            let bytes = extent.map_or(self.file_bytes, |extent| extent.bytes);
            let length = bytes.saturating_sub(offset).min(buffer.len() as u64);
            let part;
            (part, buffer) = buffer.split_at_mut(length as usize);
            match extent {
                _ if part.is_empty() => {}
                Some(extent) => extent.read(files::directory_of(path), offset, part)?,
                None => files::read_at(&self.file, path, part, offset)
                    .context(FileSnafu { what: "reading", path })?,
            }
            offset = offset.saturating_sub(bytes);
        }
        ensure!(buffer.is_empty(), SnapshotCorruptSnafu { path, what: "content is incomplete" });
        Ok(())
    }

    /// Returns the length of the database, which is the offset of the change log.
    pub(crate) fn database_bytes(&self) -> Result<u64, StoreError> {
        let mut header = [0; DATABASE_HEADER_BYTES];
        self.read(0, &mut header)?;
        Ok(database_bytes(&header))
    }

    /// Reads the whole content and compares it with the checksum.
    pub(crate) fn verify(&self) -> Result<(), StoreError> {
        let found = self.each_chunk(|_| Ok(()))?;
        self.expect(found)
    }

    /// Durably copies the first `bytes` bytes to the new file `to`, and verifies the whole content.
    pub(crate) fn copy_to(&self, to: &Path, mut bytes: u64) -> Result<(), StoreError> {
        let context = || FileSnafu { what: "writing", path: to };
        let mut copy = File::create(to).context(context())?;
        let mut unsynced = 0;
        let found = self.each_chunk(|chunk| {
            let chunk = &chunk[..bytes.min(chunk.len() as u64) as usize];
            bytes -= chunk.len() as u64;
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

    /// Returns a handle with its own running checksum.
    pub(crate) fn unchecked(self) -> Self {
        Self { checked: Arc::default(), ..self }
    }

    /// Returns the same file under a new name.
    pub(crate) fn moved_to(&self, path: PathBuf) -> Self {
        Self { path, ..self.clone() }
    }

    fn expect(&self, found: Checksum) -> Result<(), StoreError> {
        let path = &self.path;
        let what = "checksum mismatch";
        ensure!(found.finish() == self.checksum, SnapshotCorruptSnafu { path, what });
        Ok(())
    }

    fn each_chunk(
        &self,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<Checksum, StoreError> {
        let mut hash = Checksum::default();
        let mut offset = 0;
        while offset < self.bytes {
            let chunk = self.read_chunk(offset, SNAPSHOT_CHUNK_BYTES)?;
            hash.update(&chunk);
            take(&chunk).context(FileSnafu { what: "copying", path: &self.path })?;
            offset += chunk.len() as u64;
        }
        Ok(hash)
    }
}
