//! Stores an entry as one row, or as several if it does not fit in a page.
//!
//! For a row larger than a page, redb allocates a run of pages rounded up to a power of two, so a
//! 64 KiB value plus its header would take 128 KiB. A large entry is therefore split into pieces of
//! up to 64 KiB that fill their runs. The tail is kept in the entry's row, which shares a page:
//!
//! ```text
//! entries   (s, 7) -> checksum 8 | entry                                 up to a page
//!           (s, 8) -> checksum 8 | 2 | length 4 | checksum 8 | tail of the entry
//! pieces    (s, 8, 0) -> 65,516 bytes: exactly 16 pages                  start of the entry
//! ```
//!
//! Guarantees that an entry is read back intact or rejected with a remedy, and that its space
//! overhead is at most one eighth plus a page. Out of scope: entry encoding (`entry_codec.rs`) and
//! checksums (`frame.rs`).

use std::io;

use aspen_core::ids::ShardId;
use redb::{ReadableTable, WriteTransaction};

use super::frame::{self, FRAME_HEAD_BYTES};
use super::tables::{ENTRIES, EntryKey, PIECES, PieceKey};
use crate::limits::LOG_PURGE_ENTRY_BYTES;
use crate::types::RaftEntry;

/// redb's page size, which is not configurable here.
const PAGE_BYTES: usize = 4096;

/// Maximum run size for a piece. redb reads neighboring rows in full on lookup and deletion.
const RUN_BYTES_MAX: usize = 64 << 10;

/// redb's overhead for a piece with its own pages: 8 bytes for the page and 12 for the key.
const PIECE_OVERHEAD_BYTES: usize = 20;

/// Largest single-row entry, including its checksum. Fills a page with redb's 18-byte overhead.
const ROW_BYTES_MAX: usize = PAGE_BYTES - 18;

/// Largest tail kept in an entry's row. Two of them fit in a page.
const END_BYTES_MAX: usize = PAGE_BYTES / 2 - 64;

/// A run of pages may leave up to `1 / GAP_PART` of its space unused. Allowing some waste reduces
/// the number of pieces.
const GAP_DIVISOR: usize = 16;

/// The entries of all shards, open for writing.
pub struct EntryRows<'a> {
    entries: redb::Table<'a, EntryKey, &'static [u8]>,
    pieces: redb::Table<'a, PieceKey, &'static [u8]>,
    /// Scratch buffer for encoding an entry.
    bytes: Vec<u8>,
    /// The [`purge_cost`] of the entries that were inserted.
    pub inserted: usize,
}

impl<'a> EntryRows<'a> {
    /// Opens the tables, creating them if necessary.
    pub fn open(transaction: &'a WriteTransaction) -> Result<Self, redb::Error> {
        let (entries, pieces) = (transaction.open_table(ENTRIES)?, transaction.open_table(PIECES)?);
        Ok(Self { entries, pieces, bytes: vec![], inserted: 0 })
    }

    /// Stores an entry, which must be past the end of the log.
    pub fn insert(&mut self, shard: ShardId, entry: &RaftEntry) -> Result<(), redb::Error> {
        let (shard, index) = (shard.get(), entry.log_id.index);
        frame::write(entry, &mut self.bytes);
        self.inserted += purge_cost(self.bytes.len() - FRAME_HEAD_BYTES);
        if self.bytes.len() <= ROW_BYTES_MAX {
            self.entries.insert((shard, index), self.bytes.as_slice())?;
            return Ok(());
        }
        let mut rest = &self.bytes[FRAME_HEAD_BYTES..];
        for number in 0.. {
            let Some(bytes) = piece_bytes(rest.len()) else { break };
            let (piece, after) = rest.split_at(bytes);
            self.pieces.insert((shard, index, number), piece)?;
            rest = after;
        }
        self.entries.insert((shard, index), frame::end(&self.bytes, rest).as_slice())?;
        Ok(())
    }

    /// Deletes the entries from index `from` to index `upto`.
    pub fn remove(&mut self, shard: ShardId, from: u64, upto: u64) -> Result<(), redb::Error> {
        let shard = shard.get();
        self.entries.retain_in((shard, from)..=(shard, upto), |_, _| false)?;
        self.pieces.retain_in((shard, from, 0)..=(shard, upto, u16::MAX), |_, _| false)?;
        Ok(())
    }

    /// Deletes a shard's oldest entries up to `upto`, charging each one's [`purge_cost`] to
    /// `budget` until it runs out. Returns true if all were deleted.
    pub fn purge(
        &mut self,
        shard: ShardId,
        upto: u64,
        budget: &mut usize,
    ) -> Result<bool, redb::Error> {
        let mut end = None;
        for row in self.entries.range((shard.get(), 0)..=(shard.get(), upto))? {
            let (key, row) = row?;
            end = Some(key.value().1);
            *budget = budget.saturating_sub(purge_cost(frame::entry_bytes(row.value())));
            if *budget == 0 {
                break;
            }
        }
        let Some(end) = end else { return Ok(true) };
        self.remove(shard, 0, end)?;
        Ok(end == upto)
    }
}

/// Returns the cost, in bytes, of deleting an entry of this length.
fn purge_cost(bytes: usize) -> usize {
    bytes + LOG_PURGE_ENTRY_BYTES
}

/// Returns the next piece's length when `rest` bytes remain, or `None` if they fit in the row.
fn piece_bytes(rest: usize) -> Option<usize> {
    if rest <= END_BYTES_MAX {
        return None;
    }
    let run = (rest + PIECE_OVERHEAD_BYTES).next_power_of_two().max(PAGE_BYTES);
    if run > RUN_BYTES_MAX {
        return Some(RUN_BYTES_MAX - PIECE_OVERHEAD_BYTES);
    }
    let gap = run - PIECE_OVERHEAD_BYTES - rest;
    if gap <= run / GAP_DIVISOR || run == PAGE_BYTES {
        Some(rest)
    } else {
        Some(run / 2 - PIECE_OVERHEAD_BYTES)
    }
}

/// Reads the entry whose row is `row`, with its pieces.
pub fn read(
    pieces: &impl ReadableTable<PieceKey, &'static [u8]>,
    (shard, index): EntryKey,
    row: &[u8],
) -> io::Result<RaftEntry> {
    let Some(end) = frame::read_end(shard, index, row)? else {
        return frame::read(shard, index, row);
    };
    let mut whole = Vec::with_capacity(end.whole_bytes);
    let rows = pieces.range((shard, index, 0)..=(shard, index, u16::MAX));
    for piece in rows.map_err(io::Error::other)? {
        whole.extend_from_slice(piece.map_err(io::Error::other)?.1.value());
    }
    frame::join(shard, index, whole, &end)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Page bytes used by an entry of size `bytes`, excluding its row.
    fn pages(bytes: usize) -> (usize, usize) {
        let (mut rest, mut pages) = (bytes, 0);
        while let Some(piece) = piece_bytes(rest) {
            rest -= piece;
            pages += (piece + PIECE_OVERHEAD_BYTES).next_power_of_two().max(PAGE_BYTES);
        }
        assert!(rest <= END_BYTES_MAX);
        (pages, rest)
    }

    #[test]
    fn storage_log_rows_of_any_entry_fill_their_pages() {
        assert_eq!(pages((64 << 10) + 150), (64 << 10, 170));
        assert_eq!(pages((1 << 20) + 150), (1 << 20, 470));
        for bytes in (ROW_BYTES_MAX..3 << 20).step_by(997) {
            let (pages, rest) = pages(bytes);
            let most = bytes + bytes / 8 + PAGE_BYTES;
            assert!(pages + rest <= most, "{bytes} bytes take {pages} and {rest}");
        }
    }
}
