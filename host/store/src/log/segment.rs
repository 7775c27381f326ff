//! One segment of the log: a redb database from which nothing is ever deleted.
//!
//! ```text
//! header      ()              -> owner, number, size, journal marker, whether it is sealed
//! manifests   shard           -> vote, bounds and extents; used only in the active segment
//! entries     (shard, index)  -> offset, length and checksum of the entry in the byte stream
//! blocks      offset          -> the next part of the byte stream of encoded entries
//! ```
//!
//! redb rounds the space for a row up to a power of two, so entries are concatenated and the result
//! is cut into blocks that fill their pages exactly.
//!
//! Guarantees that an entry is read back intact or rejected with an error that suggests a remedy,
//! and that a sealed segment uses a file descriptor and a page cache only during a read.
//! A segment from an earlier run is verified in full before its first read.
//! Out of scope: which entries are still part of the log (`manifest.rs`).

use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::{decode, encode};
use aspen_core::ids::ShardId;
use aspen_core::panic::contain;
use aspen_core::sync::{Mutex, RwLock};
use redb::DatabaseError::{RepairAborted, Storage};
use redb::{
    AccessGuard, Builder, Database, ReadTransaction, ReadableDatabase, ReadableTable, StorageError,
    Table, TableDefinition, WriteTransaction,
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::directory::{LogDirectory, segment_name};
use super::entry_codec::{decode_entry, encode_entry};
use super::failure::{corrupt, log_error};
use super::journal::JournalMarker;
use super::manifest::ShardManifest;
use crate::error::{ForeignLogSnafu, Identity, StoreError};
use crate::limits::LOG_CHUNK_BYTES_MAX;
use crate::types::RaftEntry;

/// Size of redb's page cache for each open log segment. It is used mainly by the log writer,
/// because each shard has its own cache for reading recent entries.
const LOG_PAGE_CACHE_BYTES: usize = 4 << 20;

pub const HEADER: TableDefinition<(), &[u8]> = TableDefinition::new("header");
pub const MANIFESTS: TableDefinition<u16, &[u8]> = TableDefinition::new("manifests");
pub const ENTRIES: TableDefinition<(u16, u64), (u64, u32, u64)> = TableDefinition::new("entries");
pub const BLOCKS: TableDefinition<u64, &[u8]> = TableDefinition::new("blocks");

/// redb's page size, which is not configurable.
const PAGE_BYTES: usize = 4 << 10;
/// Maximum total size of the pages that one block occupies. Reading an entry loads its blocks in
/// full.
const BLOCK_BYTES_MAX: usize = 64 << 10;
/// redb's storage overhead for a block that does not share its pages with another block: 8 bytes
/// for the page and 8 for the key.
const BLOCK_OVERHEAD_BYTES: usize = 16;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct SegmentHeader {
    pub identity: Identity,
    pub number: u64,
    /// Length of the byte stream formed by concatenating the segment's entries.
    pub end: u64,
    /// The total size of all entries ever written to this segment, measured in the same way as the
    /// size of an extent.
    pub bytes: u64,
    /// Identifies the journal records to replay at startup, or `None` if the log was closed
    /// cleanly.
    pub journal: Option<JournalMarker>,
    /// True once a later segment exists.
    pub is_sealed: bool,
}

/// A segment, shared by the writer and readers.
pub struct Segment {
    directory: Arc<dyn LogDirectory>,
    name: String,
    pub number: u64,
    /// The expected owner, until the file has been verified.
    unverified: Mutex<Option<Identity>>,
    /// Set once the cleaner has been asked to verify the file, and once it has tried.
    is_queued: AtomicBool,
    is_examined: AtomicBool,
    /// The open database, or `None` if the file is not open for writing.
    db: RwLock<Option<Database>>,
    /// Once this is set, the file is deleted after its last reader has finished.
    pub obsolete: OnceLock<mpsc::UnboundedSender<Cleanup>>,
}

/// Slow file operations, which run in the background. Each operation occurs once per segment.
pub enum Cleanup {
    Seal(Arc<Segment>),
    Verify(Arc<Segment>),
    Remove(String),
}

impl Segment {
    pub fn new(directory: &Arc<dyn LogDirectory>, number: u64, db: Option<Database>) -> Arc<Self> {
        Arc::new(Self {
            directory: directory.clone(),
            name: segment_name(number),
            number,
            unverified: Mutex::new(None),
            is_queued: AtomicBool::new(false),
            is_examined: AtomicBool::new(true),
            db: RwLock::new(db),
            obsolete: OnceLock::new(),
        })
    }

    /// Returns a segment other than the last, without reading its file.
    pub fn unverified(
        directory: &Arc<dyn LogDirectory>,
        number: u64,
        owner: Identity,
    ) -> Arc<Self> {
        let segment = Self::new(directory, number, None);
        *segment.unverified.lock() = Some(owner);
        segment.is_examined.store(false, Relaxed);
        segment
    }

    /// Returns false if a read would first have to verify the whole file, and asks the cleaner to
    /// do so. Never blocks.
    pub fn prepare(self: &Arc<Self>, cleaner: &mpsc::UnboundedSender<Cleanup>) -> bool {
        let is_examined = self.is_examined.load(Relaxed);
        if !is_examined && !self.is_queued.swap(true, Relaxed) {
            // The cleaner stops only after the writer.
            let _ = cleaner.send(Cleanup::Verify(self.clone()));
        }
        is_examined
    }

    /// Verifies the file for [`Self::prepare`]. The next read reports any error.
    pub fn examine(&self) {
        let _: Result<bool, StoreError> = self.verify_once();
        self.is_examined.store(true, Relaxed);
    }

    /// Returns true if the file is open for writing. Otherwise each read opens it again.
    pub fn is_open(&self) -> bool {
        self.db.read().is_some()
    }

    pub fn is_verified(&self) -> bool {
        self.unverified.lock().is_none()
    }

    /// Verifies the whole file, unless that has been done. Returns true if it read the file.
    pub fn verify_once(&self) -> Result<bool, StoreError> {
        let mut unverified = self.unverified.lock();
        let Some(owner) = *unverified else { return Ok(false) };
        self.contained(|| open(&self.directory, owner, self.number, false))?;
        *unverified = None;
        Ok(true)
    }

    /// Verifies the whole file, unless it is open for writing. Returns true if it read the file.
    pub fn scrub(&self) -> Result<bool, StoreError> {
        if self.is_open() {
            return Ok(false);
        }
        if !self.verify_once()? {
            let mut builder = builder();
            builder.set_check_integrity_on_open(true);
            let check = || self.directory.view(&self.name, &builder).map(drop);
            self.contained(|| check().map_err(|it| log_error("scrubbing", self.path(), it)))?;
        }
        Ok(true)
    }

    /// Runs `read`, in which redb may panic on a corrupt file instead of returning an error.
    fn contained<T>(&self, read: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        contain(read).unwrap_or_else(|| {
            Err(log_error("reading", self.path(), corrupt("redb panicked while reading it")))
        })
    }

    pub fn path(&self) -> PathBuf {
        self.directory.path().join(&self.name)
    }

    /// Runs `read` in a read transaction.
    pub fn view<T>(
        &self,
        read: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, StoreError> {
        self.verify_once()?;
        let run = || match &*self.db.read() {
            Some(db) => read(&db.begin_read()?),
            None => read(&self.directory.view(&self.name, &builder())?.begin_read()?),
        };
        self.contained(|| run().map_err(|error| log_error("reading", self.path(), error)))
    }

    pub fn header(&self) -> Result<SegmentHeader, StoreError> {
        self.view(|view| {
            let table = view.open_table(HEADER)?;
            let row = table.get(())?.ok_or_else(|| corrupt("the header is missing"))?;
            Ok(decode(row.value()).map_err(corrupt)?)
        })
    }

    /// Passes entries to `visit` until it returns false. Returns false if `visit` stopped the read.
    pub fn read(
        &self,
        shard: ShardId,
        indexes: Range<u64>,
        mut visit: impl FnMut(RaftEntry) -> bool,
    ) -> Result<bool, StoreError> {
        self.view(|view| {
            let entries = view.open_table(ENTRIES)?;
            let blocks = view.open_table(BLOCKS)?;
            let mut block = None;
            for index in indexes {
                let invalid = |what| corrupt(format!("entry {index} of {shard} {what}"));
                let row = entries.get((shard.get(), index))?;
                let (offset, length, checksum) = row.ok_or_else(|| invalid("is missing"))?.value();
                let bytes = read_blocks(&blocks, &mut block, offset, length as usize)?;
                // Verify the checksum on every read, because redb verifies its own checksums only
                // when it checks a whole file.
                if seahash::hash(&bytes) != checksum {
                    return Err(invalid("does not match its checksum").into());
                }
                let entry = decode_entry(&bytes.into()).map_err(corrupt)?;
                if entry.log_id.index != index {
                    return Err(invalid("is stored at the wrong index").into());
                }
                if !visit(entry) {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }

    /// Stores entries, manifests and the updated header in one durable transaction.
    pub fn write<'a>(
        &self,
        header: &mut SegmentHeader,
        entries: &[(ShardId, RaftEntry)],
        manifests: impl IntoIterator<Item = (&'a ShardId, &'a ShardManifest)>,
    ) -> Result<(), StoreError> {
        let run = || -> Result<(), redb::Error> {
            let db = self.db.read();
            let mut transaction = db.as_ref().ok_or(redb::Error::DatabaseClosed)?.begin_write()?;
            if is_injected(Bug::AckBeforeSync) {
                transaction.set_durability(redb::Durability::None)?;
            }
            write_entries(&transaction, &mut header.end, entries)?;
            let mut table = transaction.open_table(MANIFESTS)?;
            for (shard, manifest) in manifests {
                table.insert(shard.get(), &encode(manifest)[..])?;
            }
            drop(table);
            transaction.open_table(HEADER)?.insert((), &encode(header)[..])?;
            Ok(transaction.commit()?)
        };
        run().map_err(|error| log_error("writing", self.path(), error))
    }

    /// Marks the segment as sealed and closes the file. The flag records that a later segment
    /// exists, so that the loss of that segment can be detected.
    pub fn seal(&self) -> Result<(), StoreError> {
        self.write(&mut SegmentHeader { is_sealed: true, ..self.header()? }, &[], [])?;
        self.close()
    }

    /// Closes the file. Readers are blocked in the meantime, because they cannot reopen the file
    /// until it is fully closed.
    pub fn close(&self) -> Result<(), StoreError> {
        let mut db = self.db.write();
        let closed = db.take().map_or(Ok(()), Database::close);
        closed.map_err(|error| log_error("closing", self.path(), error))
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        if let Some(cleaner) = self.obsolete.get() {
            // If the cleaner has stopped, the next startup deletes the file.
            let _ = cleaner.send(Cleanup::Remove(self.name.clone()));
        }
    }
}

/// Opens and verifies a segment. Also seals it if it is not the last segment and a crash left it
/// unsealed.
pub fn open(
    directory: &Arc<dyn LogDirectory>,
    expected: Identity,
    number: u64,
    is_last: bool,
) -> Result<(Arc<Segment>, SegmentHeader), StoreError> {
    let name = segment_name(number);
    let mut builder = builder();
    let path = directory.path().join(&name);
    let mut segment = Segment::new(directory, number, None);
    builder.set_check_integrity_on_open(true);
    let is_sealed = match (!is_last).then(|| directory.view(&name, &builder).map(drop)) {
        Some(Ok(())) => segment.header()?.is_sealed,
        // If a crash interrupts the rollback of a torn commit, a read-only open reports corruption.
        // Only a writable open can distinguish this case from real corruption: it either completes
        // the rollback or fails.
        None | Some(Err(RepairAborted | Storage(StorageError::Corrupted(_)))) => false,
        Some(Err(error)) => return Err(log_error("opening", path, error)),
    };
    if !is_sealed {
        let db = directory.open(&name, &builder).map_err(|it| log_error("opening", &path, it))?;
        segment = Segment::new(directory, number, Some(db));
    }
    let header = segment.header()?;
    let found = header.identity;
    snafu::ensure!(found == expected, ForeignLogSnafu { path, expected, found });
    if header.number != number {
        return Err(log_error("opening", path, corrupt("the file has been renamed")));
    }
    if !is_sealed && !is_last {
        segment.seal()?;
    }
    Ok((segment, header))
}

pub fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(LOG_PAGE_CACHE_BYTES);
    builder
}

/// Appends entries to the byte stream, which ends at `end`.
fn write_entries(
    transaction: &WriteTransaction,
    end: &mut u64,
    entries: &[(ShardId, RaftEntry)],
) -> Result<(), redb::Error> {
    let mut table = transaction.open_table(ENTRIES)?;
    let mut blocks = transaction.open_table(BLOCKS)?;
    let mut buffer = Vec::with_capacity(2 * BLOCK_BYTES_MAX);
    for (shard, entry) in entries {
        let start = buffer.len();
        encode_entry(entry, &mut buffer);
        let bytes = &buffer[start..];
        let row = (*end + start as u64, bytes.len() as u32, seahash::hash(bytes));
        table.insert((shard.get(), entry.log_id.index), row)?;
        write_blocks(&mut blocks, end, &mut buffer, BLOCK_BYTES_MAX)?;
    }
    write_blocks(&mut blocks, end, &mut buffer, 0)
}

/// Moves blocks from the front of `buffer` to the table until at most `keep` bytes remain.
fn write_blocks(
    blocks: &mut Table<'_, u64, &'static [u8]>,
    end: &mut u64,
    buffer: &mut Vec<u8>,
    keep: usize,
) -> Result<(), redb::Error> {
    let mut at = 0;
    while buffer.len() - at > keep {
        let rest = &buffer[at..];
        let pages = (1_usize << rest.len().ilog2()).clamp(PAGE_BYTES, BLOCK_BYTES_MAX);
        let length = rest.len().min(pages - BLOCK_OVERHEAD_BYTES);
        blocks.insert(*end, &rest[..length])?;
        (at, *end) = (at + length, *end + length as u64);
    }
    buffer.drain(..at);
    Ok(())
}

/// Reads part of the byte stream. `block` caches the latest block and its offsets between calls.
fn read_blocks<'a>(
    blocks: &'a impl ReadableTable<u64, &'static [u8]>,
    block: &mut Option<(Range<u64>, AccessGuard<'a, &'static [u8]>)>,
    offset: u64,
    length: usize,
) -> Result<Vec<u8>, redb::Error> {
    let mut bytes = Vec::with_capacity(length.min(LOG_CHUNK_BYTES_MAX));
    while bytes.len() < length {
        let at = offset + bytes.len() as u64;
        if !block.as_ref().is_some_and(|(offsets, _)| offsets.contains(&at)) {
            let row = blocks.range(..=at)?.next_back().transpose()?;
            *block = row.map(|(key, it)| (key.value()..key.value() + it.value().len() as u64, it));
        }
        let found = block.as_ref().filter(|(offsets, _)| offsets.contains(&at));
        let (offsets, found) = found.ok_or_else(|| corrupt("a block is missing"))?;
        let rest = &found.value()[(at - offsets.start) as usize..];
        bytes.extend_from_slice(&rest[..rest.len().min(length - bytes.len())]);
    }
    Ok(bytes)
}
