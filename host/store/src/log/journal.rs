//! The journal: a small file that takes the fsync of appends, in front of redb.
//!
//! A commit of redb writes some ten pages, however few entries it has. The journal writes the entries alone, into a file
//! that has its length already. When the journal is full, one commit takes all its entries, and the next generation of
//! records begins at the file's start. The design is that of SQLite's write-ahead log ("Database File Format", section 4).
//!
//! ```text
//! file     | record | record .... | record | records of older generations      each begins at a block
//! record   | checksum 8 | generation 8 | length of the entries 4 | entry | entry ...      integers little-endian
//! entry    | shard 2 | length 4 | as `entry_codec.rs` writes it
//! ```
//!
//! Promises that a record is on disk when [`Journal::append`] returns, and that a torn write damages no earlier record: no
//! two records share a block. Only the last record can be torn, so a damaged record before a whole one is refused. The
//! checksum is seeded with a salt that each start draws: no value of a client looks like a record. Leaves out which
//! requests go to the journal (`writer.rs`).

use std::io;

use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::ShardId;
use bytes::{Buf, Bytes};
use redb::StorageBackend;

use super::entry_codec::{decode_entry, encode_entry};
use crate::limits::{JOURNAL_BLOCK_BYTES, JOURNAL_BYTES};
use crate::types::RaftEntry;

/// The file of a journal.
pub type JournalFile = Box<dyn StorageBackend>;

const CHECKSUM_BYTES: usize = 8;
const HEAD_BYTES: usize = CHECKSUM_BYTES + 8 + 4;

/// The form of the row `identity` while a journal is in use. No message has this form, so a program that knows no journal
/// refuses the log.
const MARKED_FORM: u8 = 0x81;

/// The records of a journal that redb does not have. Stored in redb, in front of the identity, until the log is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalMark {
    salt: u64,
    generation: u64,
}

/// A journal, open for writing.
pub struct Journal {
    file: JournalFile,
    mark: JournalMark,
    /// Bytes of the records of this generation.
    end: usize,
    /// Room for a record.
    record: Vec<u8>,
}

impl JournalMark {
    /// Returns the row `identity` with this mark: `0x81 | salt 8 | generation 8 | identity`.
    pub fn row(self, identity: &[u8]) -> Vec<u8> {
        let [salt, generation] = [self.salt, self.generation].map(u64::to_le_bytes);
        [&[MARKED_FORM], &salt[..], &generation, identity].concat()
    }

    /// Returns the mark of the row `identity`, if the row has one, and the identity.
    pub fn of_row(row: &[u8]) -> (Option<JournalMark>, &[u8]) {
        let Some(mut rest) = row.strip_prefix(&[MARKED_FORM]) else { return (None, row) };
        match (rest.try_get_u64_le(), rest.try_get_u64_le()) {
            (Ok(salt), Ok(generation)) => (Some(JournalMark { salt, generation }), rest),
            _ => (None, row),
        }
    }

    /// Returns the mark after redb has taken the records of this one.
    pub fn next(self) -> JournalMark {
        JournalMark { generation: self.generation + 1, ..self }
    }

    fn checksum(self, bytes: &[u8]) -> u64 {
        // The other seeds are those of `seahash::hash`.
        let (b, c, d) = (0xb480_a793_d8e6_c86c, 0x6fe2_e5aa_f078_ebc9, 0x14f9_94a4_c525_9381);
        seahash::hash_seeded(bytes, self.salt, b, c, d)
    }

    /// Returns the generation and the entries of the record at the start of `bytes`, if a whole record of this salt is there.
    fn record(self, bytes: &Bytes) -> Option<(u64, Bytes)> {
        let mut rest = bytes.clone();
        let (checksum, generation) = (rest.try_get_u64_le().ok()?, rest.try_get_u64_le().ok()?);
        let length = rest.try_get_u32_le().ok()? as usize;
        let summed = bytes.get(CHECKSUM_BYTES..HEAD_BYTES.checked_add(length)?)?;
        (self.checksum(summed) == checksum).then(|| (generation, rest.slice(..length)))
    }
}

impl Journal {
    /// Makes `file` an empty journal. No record in the file counts any more once redb has [`Self::mark`].
    pub fn new(file: JournalFile) -> io::Result<Journal> {
        if file.len()? != JOURNAL_BYTES as u64 {
            // A write into a hole would change the file's metadata, and its fsync would take a second write.
            for at in (0..JOURNAL_BYTES).step_by(JOURNAL_BLOCK_BYTES) {
                file.write(at as u64, &[0; JOURNAL_BLOCK_BYTES])?;
            }
            file.set_len(JOURNAL_BYTES as u64)?;
        }
        // Also if the length is right: the start before may have ended before this line.
        file.sync_data()?;
        let mark = JournalMark { salt: rand::random(), generation: 0 };
        Ok(Journal { file, mark, end: 0, record: vec![] })
    }

    pub fn mark(&self) -> JournalMark {
        self.mark
    }

    /// Writes entries in one record, durably. Returns false, and writes nothing, if the file has no room for them.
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
        // For a part of a block the system might read the block first.
        record.resize(blocks, 0);
        self.file.write(self.end as u64, record)?;
        if !is_planted(Defect::AckBeforeSync) {
            self.file.sync_data()?;
        }
        self.end += blocks;
        Ok(true)
    }

    /// Begins the next generation: redb has the records of this one, and [`JournalMark::next`].
    pub fn restart(&mut self) {
        (self.mark, self.end) = (self.mark.next(), 0);
    }
}

/// Returns the entries of the records that `mark` names, in the order of their appends. Damage is an error of the kind
/// [`io::ErrorKind::InvalidData`].
pub fn read(file: &JournalFile, mark: JournalMark) -> io::Result<Vec<(ShardId, RaftEntry)>> {
    if file.len()? != JOURNAL_BYTES as u64 {
        return Err(damaged(
            "its journal, the file that ends in .journal, is missing or has a wrong length",
        ));
    }
    let mut bytes = vec![0; JOURNAL_BYTES];
    file.read(0, &mut bytes)?;
    let (bytes, mut entries, mut end) = (Bytes::from(bytes), vec![], 0);
    for at in (0..JOURNAL_BYTES).step_by(JOURNAL_BLOCK_BYTES) {
        let Some((generation, record)) = mark.record(&bytes.slice(at..)) else { continue };
        if generation > mark.generation {
            return Err(damaged("it is older than its journal"));
        }
        if generation == mark.generation {
            if at != end {
                return Err(damaged("a record of its journal has a wrong checksum"));
            }
            end += (HEAD_BYTES + record.len()).next_multiple_of(JOURNAL_BLOCK_BYTES);
            read_entries(record, &mut entries)?;
        }
    }
    Ok(entries)
}

fn read_entries(mut record: Bytes, entries: &mut Vec<(ShardId, RaftEntry)>) -> io::Result<()> {
    let malformed = || damaged("a record of its journal is malformed");
    while !record.is_empty() {
        let shard = record.try_get_u16_le().map_err(|_| malformed())?;
        let length = record.try_get_u32_le().map_err(|_| malformed())? as usize;
        if length > record.len() {
            return Err(malformed());
        }
        let entry = decode_entry(&record.split_to(length));
        let entry = entry.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        entries.push((ShardId::new(shard), entry));
    }
    Ok(())
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
