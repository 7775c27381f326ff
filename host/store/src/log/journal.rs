//! The journal: a small file that makes appends durable before they reach redb.
//!
//! A redb commit writes around ten pages, however few entries it contains. The journal writes only
//! the entries, to a preallocated file. When that file fills up, one commit moves its entries to
//! redb, and a new generation of records starts at the beginning of the file. The design follows
//! SQLite's write-ahead log ("Database File Format", section 4).
//!
//! ```text
//! file     | record | record .... | record | older generations            block-aligned records
//! record   | checksum 8 | generation 8 | payload length 4 | entry ...     integers little-endian
//! entry    | shard 2 | length 4 | encoded by `entry_codec.rs`
//! ```
//!
//! Guarantees that a record is durable when [`Journal::append`] returns, and that a torn write
//! cannot corrupt earlier records, because records never share a block. Only the last record can be
//! torn, so a corrupt record followed by a valid one is an error. The checksum is seeded with a
//! random salt at each startup, so client data cannot be mistaken for a record. Out of scope: which
//! requests are journaled (`writer.rs`).

use std::io;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::ShardId;
use bytes::{Buf, Bytes};
use redb::StorageBackend;
use serde::{Deserialize, Serialize};

use super::entry_codec::{decode_entry, encode_entry};
use super::failure::corrupt;
use crate::limits::{JOURNAL_BLOCK_BYTES, JOURNAL_BYTES};
use crate::types::RaftEntry;

/// The journal's backing file.
pub type JournalFile = Box<dyn StorageBackend>;

const CHECKSUM_BYTES: usize = 8;
const HEAD_BYTES: usize = CHECKSUM_BYTES + 8 + 4;

/// Identifies the journal records not yet in redb. It is stored in the active segment's header.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct JournalMarker {
    salt: u64,
    generation: u64,
}

/// A journal, open for writing.
pub struct Journal {
    file: JournalFile,
    mark: JournalMarker,
    /// Total size of this generation's records.
    end: usize,
    /// Scratch buffer for a record.
    record: Vec<u8>,
}

impl JournalMarker {
    fn checksum(self, bytes: &[u8]) -> u64 {
        // The remaining three seeds are the constants that `seahash::hash` uses.
        let b = 0xb480_a793_d8e6_c86c;
        let c = 0x6fe2_e5aa_f078_ebc9;
        let d = 0x14f9_94a4_c525_9381;
        seahash::hash_seeded(bytes, self.salt, b, c, d)
    }

    /// Parses the record at the start of `bytes`. Returns its generation and entries if it is
    /// complete and matches this salt.
    fn record(self, bytes: &Bytes) -> Option<(u64, Bytes)> {
        let mut rest = bytes.clone();
        let checksum = rest.try_get_u64_le().ok()?;
        let generation = rest.try_get_u64_le().ok()?;
        let length = rest.try_get_u32_le().ok()? as usize;
        let summed = bytes.get(CHECKSUM_BYTES..HEAD_BYTES.checked_add(length)?)?;
        (self.checksum(summed) == checksum).then(|| (generation, rest.slice(..length)))
    }
}

impl Journal {
    /// Initializes `file` as an empty journal. Storing [`Self::mark`] in redb invalidates the
    /// file's old records.
    pub fn new(file: JournalFile) -> io::Result<Journal> {
        if file.len()? != JOURNAL_BYTES as u64 {
            // Preallocate the file. Writing to an unallocated region changes file system metadata,
            // which adds an extra write to each fsync.
            for at in (0..JOURNAL_BYTES).step_by(JOURNAL_BLOCK_BYTES) {
                file.write(at as u64, &[0; JOURNAL_BLOCK_BYTES])?;
            }
            file.set_len(JOURNAL_BYTES as u64)?;
        }
        // Sync even if the file already has the right length, because the previous run may have
        // crashed before syncing it.
        file.sync_data()?;
        let mark = JournalMarker { salt: rand::random(), generation: 0 };
        Ok(Journal { file, mark, end: 0, record: vec![] })
    }

    pub fn mark(&self) -> JournalMarker {
        self.mark
    }

    /// Durably writes entries as one record. Returns false without writing if they do not fit.
    pub fn append<'a>(
        &mut self,
        entries: impl Iterator<Item = (ShardId, &'a RaftEntry)>,
    ) -> io::Result<bool> {
        let record = &mut self.record;
        record.clear();
        record.resize(HEAD_BYTES, 0);
        for (shard, entry) in entries {
            record.extend_from_slice(&shard.get().to_le_bytes());
            let at = record.len();
            record.extend_from_slice(&[0; 4]);
            encode_entry(entry, record);
            let length = (record.len() - at - 4) as u32;
            record[at..at + 4].copy_from_slice(&length.to_le_bytes());
        }
        let blocks = record.len().next_multiple_of(JOURNAL_BLOCK_BYTES);
        if self.end + blocks > JOURNAL_BYTES {
            return Ok(false);
        }
        let length = (record.len() - HEAD_BYTES) as u32;
        record[CHECKSUM_BYTES..HEAD_BYTES - 4].copy_from_slice(&self.mark.generation.to_le_bytes());
        record[HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&length.to_le_bytes());
        let checksum = self.mark.checksum(&record[CHECKSUM_BYTES..]);
        record[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
        // Pad the record to whole blocks, because writing part of a block could force the kernel to
        // read the block first.
        record.resize(blocks, 0);
        self.file.write(self.end as u64, record)?;
        if !is_injected(Bug::AckBeforeSync) {
            self.file.sync_data()?;
        }
        self.end += blocks;
        Ok(true)
    }

    /// Starts the next generation. redb must store the current generation's entries and the new
    /// [`Self::mark`] before the next append.
    pub fn restart(&mut self) {
        (self.mark.generation, self.end) = (self.mark.generation + 1, 0);
    }
}

/// Returns the entries in the records identified by `mark`, in append order. Reports corruption as
/// [`io::ErrorKind::InvalidData`].
pub fn read(file: &JournalFile, mark: JournalMarker) -> io::Result<Vec<(ShardId, RaftEntry)>> {
    if file.len()? != JOURNAL_BYTES as u64 {
        return Err(corrupt("the journal file is missing or has the wrong size"));
    }
    let mut bytes = vec![0; JOURNAL_BYTES];
    file.read(0, &mut bytes)?;
    let bytes = Bytes::from(bytes);
    let mut entries = vec![];
    let mut end = 0;
    for at in (0..JOURNAL_BYTES).step_by(JOURNAL_BLOCK_BYTES) {
        let Some((generation, record)) = mark.record(&bytes.slice(at..)) else { continue };
        if generation > mark.generation {
            return Err(corrupt("the log is older than its journal"));
        }
        if generation == mark.generation {
            if at != end {
                return Err(corrupt("checksum mismatch in a journal record"));
            }
            end += (HEAD_BYTES + record.len()).next_multiple_of(JOURNAL_BLOCK_BYTES);
            read_entries(record, &mut entries)?;
        }
    }
    Ok(entries)
}

fn read_entries(mut record: Bytes, entries: &mut Vec<(ShardId, RaftEntry)>) -> io::Result<()> {
    let malformed = || corrupt("malformed journal record");
    while !record.is_empty() {
        let shard = record.try_get_u16_le().map_err(|_| malformed())?;
        let length = record.try_get_u32_le().map_err(|_| malformed())? as usize;
        if length > record.len() {
            return Err(malformed());
        }
        let entry = decode_entry(&record.split_to(length)).map_err(corrupt)?;
        entries.push((ShardId::new(shard), entry));
    }
    Ok(())
}
