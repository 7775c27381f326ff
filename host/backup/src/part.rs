//! Backup data files: compressed sequences of records or leases.
//!
//! ```text
//! record   u16 key length | u32 value length | u64 version | u64 create revision |
//!          u64 mod revision | u64 lease | key | value
//! lease    u64 lease | u64 TTL in ms | u64 time left in ms | u8 1 if it needs no keys |
//!          u64 owner
//! ```
//!
//! Numbers are little-endian; files are gzip (RFC 1952). Guarantees that reading a corrupt file
//! fails no later than at its end, and uses no more memory than reading an intact one.

use std::io::{BufReader, Read, Write};
use std::path::PathBuf;

use aspen_core::change::LeaseTerms;
use aspen_core::ids::{LeaseId, Owner, Revision, Timestamp, Version};
use aspen_core::key::{Key, Value};
use aspen_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use aspen_core::view::Record;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};
use snafu::ResultExt;

use super::error::*;
use super::files::{Files, Sink};
use super::manifest::{Part, hex};

/// Uncompressed size in bytes at which a new file is started.
const PART_BYTES: u64 = 64 << 20;

/// Size of a record header in bytes.
pub const RECORD_HEAD: usize = 38;

/// Size of an encoded lease in bytes.
pub const LEASE_BYTES: usize = 33;

/// The reason why a full backup is corrupt if a shard's leases do not match its records.
pub const MISSING_LEASE: &str = "the lease of a record is missing";

/// A lease as stored in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseEntry {
    pub lease: LeaseId,
    pub ttl_ms: u64,
    /// The lease's remaining time in milliseconds, when it was saved.
    pub left_ms: u64,
    /// True if the lease is known to have existed at the time of its full backup. Any other is
    /// restored only with a record that has it.
    pub needs_no_keys: bool,
    pub owner: Owner,
}

impl LeaseEntry {
    /// Describes a lease as of `time`.
    pub fn new(lease: LeaseId, terms: LeaseTerms, time: Timestamp) -> LeaseEntry {
        let LeaseTerms { ttl_ms, due, owner } = terms;
        LeaseEntry { lease, ttl_ms, left_ms: due.since(time), needs_no_keys: false, owner }
    }

    /// Returns true if the lease implements a key's TTL.
    pub fn is_private(&self) -> bool {
        self.lease.shard().is_none()
    }

    /// Encodes the lease in the file format.
    pub fn to_bytes(self) -> Vec<u8> {
        let LeaseEntry { lease, ttl_ms, left_ms, needs_no_keys, owner } = self;
        let mut bytes = [lease.get(), ttl_ms, left_ms].map(u64::to_le_bytes).concat();
        bytes.push(u8::from(needs_no_keys));
        bytes.extend(owner.get().to_le_bytes());
        bytes
    }

    /// Decodes the output of [`Self::to_bytes`].
    pub fn from_bytes(bytes: &[u8; LEASE_BYTES]) -> LeaseEntry {
        LeaseEntry {
            lease: LeaseId::new(number(bytes, 0)),
            ttl_ms: number(bytes, 8),
            left_ms: number(bytes, 16),
            needs_no_keys: bytes[24] != 0,
            owner: Owner::new(number(bytes, 25)),
        }
    }
}

/// Files that are written one after the other: `NAME.1.KIND.gz`, `NAME.2.KIND.gz` ...
pub struct PartFiles {
    files: Files,
    name: String,
    kind: &'static str,
    done: Vec<Part>,
    open: Option<PartWriter>,
}

impl PartFiles {
    /// Creates an empty file sequence.
    pub fn new(files: &Files, name: String, kind: &'static str) -> PartFiles {
        PartFiles { files: files.clone(), name, kind, done: vec![], open: None }
    }

    /// Returns the file for the next entry.
    pub fn file(&mut self) -> Result<&mut PartWriter, BackupError> {
        let full = self.open.take_if(|open| open.part.bytes >= PART_BYTES);
        self.done.extend(full.map(PartWriter::finish).transpose()?);
        let open = match self.open.take() {
            Some(open) => open,
            None => {
                let name = format!("{}.{}.{}.gz", self.name, self.done.len() + 1, self.kind);
                PartWriter::create(&self.files, name)?
            }
        };
        Ok(self.open.insert(open))
    }

    /// Returns true if no file has been finished yet.
    pub fn is_first(&self) -> bool {
        self.done.is_empty()
    }

    /// Finishes the last file and returns all files.
    pub fn finish(self) -> Result<Vec<Part>, BackupError> {
        let PartFiles { mut done, open, .. } = self;
        done.extend(open.map(PartWriter::finish).transpose()?);
        Ok(done)
    }
}

/// Writes one backup file.
pub struct PartWriter {
    files: Files,
    path: PathBuf,
    file: GzEncoder<Sink>,
    sha: Sha256,
    part: Part,
}

impl PartWriter {
    /// Creates the file `name`.
    pub fn create(files: &Files, name: String) -> Result<PartWriter, BackupError> {
        let name = files.name(name);
        let file = files.create(&name)?;
        let path = files.directory().join(&name);
        // The fastest compression level gives 80% of the space savings in a quarter of the time.
        let file = GzEncoder::new(file, Compression::fast());
        let part = Part { file: name, entries: 0, bytes: 0, sha256: String::new(), file_bytes: 0 };
        Ok(PartWriter { files: files.clone(), path, file, sha: Sha256::new(), part })
    }

    /// Adds an entry.
    pub fn add(&mut self, entry: &[u8]) -> Result<(), BackupError> {
        self.sha.update(entry);
        self.part.entries += 1;
        self.part.bytes += entry.len() as u64;
        self.file.write_all(entry).context(IoSnafu { what: "write", path: &self.path })
    }

    /// Finishes the file and syncs it to disk.
    pub fn finish(self) -> Result<Part, BackupError> {
        let PartWriter { files, path, file, sha, part } = self;
        let finished = file.finish().and_then(Sink::finish);
        let written = finished.and_then(|()| path.metadata());
        let file_bytes = written.context(IoSnafu { what: "write", path })?.len();
        files.move_to_stream(&part.file)?;
        Ok(Part { sha256: hex(&sha.finalize()), file_bytes, ..part })
    }
}

/// Encodes a record in the file format.
pub fn entry_of(key: &Key, record: &Record) -> Vec<u8> {
    let Record { value, version, create_revision, mod_revision, lease } = record;
    let numbers = [version.get(), create_revision.get(), mod_revision.get(), lease.get()];
    record_entry(key, value.as_bytes(), numbers)
}

/// Encodes a record in the file format. `numbers` holds the version, create revision, mod revision
/// and lease.
pub fn record_entry(key: &Key, value: &[u8], numbers: [u64; 4]) -> Vec<u8> {
    let key = key.as_bytes();
    let mut entry = Vec::with_capacity(RECORD_HEAD + key.len() + value.len());
    entry.extend_from_slice(&(key.len() as u16).to_le_bytes());
    entry.extend_from_slice(&(value.len() as u32).to_le_bytes());
    numbers.iter().for_each(|number| entry.extend_from_slice(&number.to_le_bytes()));
    entry.extend_from_slice(key);
    entry.extend_from_slice(value);
    entry
}

/// Reads one backup file.
pub struct PartReader {
    path: PathBuf,
    part: Part,
    file: BufReader<GzDecoder<Box<dyn Read + Send>>>,
    sha: Sha256,
    entries: u64,
    bytes: u64,
}

impl PartReader {
    /// Opens a file of a backup.
    pub fn open(files: &Files, part: &Part) -> Result<PartReader, BackupError> {
        let path = files.directory().join(&part.file);
        // Entries are read in small pieces; decompressing each separately would dominate the cost.
        let file = BufReader::with_capacity(1 << 16, GzDecoder::new(files.open(&part.file)?));
        let part = part.clone();
        let sha = Sha256::new();
        Ok(PartReader { path, part, file, sha, entries: 0, bytes: 0 })
    }

    /// Reads the next record, or returns `None` at the end of an intact file.
    pub fn record(&mut self) -> Result<Option<(Key, Record)>, BackupError> {
        self.entry()?.map(|head| self.rest_of_record(head)).transpose()
    }

    /// Reads the rest of a record.
    pub fn rest_of_record(
        &mut self,
        head: [u8; RECORD_HEAD],
    ) -> Result<(Key, Record), BackupError> {
        let key_bytes = usize::from(u16::from_le_bytes([head[0], head[1]]));
        let value_bytes = u32::from_le_bytes([head[2], head[3], head[4], head[5]]) as usize;
        if key_bytes > KEY_BYTES_MAX || value_bytes > VALUE_BYTES_MAX {
            return self.corrupt("record exceeds the maximum size");
        }
        let mut rest = vec![0; key_bytes + value_bytes];
        self.fill(&mut rest)?;
        let value = rest.split_off(key_bytes);
        let (Ok(key), Ok(value)) = (Key::new(rest), Value::new(value)) else {
            return self.corrupt("record has an invalid key or value");
        };
        let record = Record {
            value,
            version: Version::new(number(&head, 6)),
            create_revision: Revision::new(number(&head, 14)),
            mod_revision: Revision::new(number(&head, 22)),
            lease: LeaseId::new(number(&head, 30)),
        };
        Ok((key, record))
    }

    /// Reads the next lease, or returns `None` at the end of an intact file.
    pub fn lease(&mut self) -> Result<Option<LeaseEntry>, BackupError> {
        Ok(self.entry()?.map(|bytes| LeaseEntry::from_bytes(&bytes)))
    }

    /// Reads an entry's header. At the end of the file, verifies the file against the manifest.
    pub fn entry<const N: usize>(&mut self) -> Result<Option<[u8; N]>, BackupError> {
        if self.entries == self.part.entries {
            let more = self.file.read(&mut [0]);
            let more = more.context(IoSnafu { what: "read", path: &self.path })?;
            let is_same = hex(&std::mem::take(&mut self.sha).finalize()) == self.part.sha256;
            if more > 0 || self.bytes != self.part.bytes || !is_same {
                return self.corrupt("checksum does not match the manifest");
            }
            return Ok(None);
        }
        self.entries += 1;
        let mut head = [0; N];
        self.fill(&mut head)?;
        Ok(Some(head))
    }

    /// Reads a part of an entry whose length is known.
    pub fn fill(&mut self, into: &mut [u8]) -> Result<(), BackupError> {
        match self.file.read_exact(into) {
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                self.corrupt("unexpected end of file")
            }
            read => {
                read.context(IoSnafu { what: "read", path: &self.path })?;
                self.sha.update(&*into);
                self.bytes += into.len() as u64;
                Ok(())
            }
        }
    }

    /// Returns a corruption error with the given reason.
    pub fn corrupt<T>(&self, reason: &str) -> Result<T, BackupError> {
        CorruptSnafu { path: &self.path, reason }.fail()
    }
}

/// Reads a number at offset `at`, which must be in bounds.
pub fn number(bytes: &[u8], at: usize) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(number)
}
