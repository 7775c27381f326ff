//! The rows of an entry: one, or several for an entry that does not fit into a page.
//!
//! redb gives a row that is longer than a page a run of pages of its own, 2, 4, 8 or more: a power of two.
//! A value of 64 KiB and its head would take 128 KiB. So a large entry is cut into pieces that fill their
//! runs, of 64 KiB at most, and the rest stays in the row of the entry, which shares its page:
//!
//! ```text
//! entries   (s, 7) -> checksum 8 | entry                                 up to a page
//!           (s, 8) -> checksum 8 | 2 | length 4 | checksum 8 | end of the entry
//! pieces    (s, 8, 0) -> 65,516 bytes: 16 pages without a gap            begin of the entry
//! ```
//!
//! Promises that an entry is read as it was written, or refused with a remedy, and that an entry
//! takes at most an eighth more than its bytes, and a page.
//! Leaves out the bytes of an entry (`entry_codec.rs`) and its checksum (`frame.rs`).

use std::io;

use aspen_core::ids::ShardId;
use redb::{ReadableTable, WriteTransaction};

use super::frame::{self, FRAME_HEAD_BYTES};
use super::tables::{ENTRIES, EntryKey, PIECES, PieceKey};
use crate::limits::LOG_PURGE_ENTRY_BYTES;
use crate::types::RaftEntry;

/// The page of redb, which nothing here can change.
const PAGE_BYTES: usize = 4096;

/// The longest run of a piece. redb reads the neighbours of a row that it looks for or deletes, and each as a whole.
const RUN_BYTES_MAX: usize = 64 << 10;

/// Bytes that redb adds to a piece that is alone in its pages: 8 of the page, 12 of the key.
const PIECE_OVERHEAD_BYTES: usize = 20;

/// Longest entry with its checksum that has one row: with 18 bytes of redb's it fills a page.
const ROW_BYTES_MAX: usize = PAGE_BYTES - 18;

/// Longest end of a large entry that stays in its row: two of them share a page.
const END_BYTES_MAX: usize = PAGE_BYTES / 2 - 64;

/// A run of pages may stay empty by one of this many parts, which saves pieces.
const GAP_PART: usize = 16;

/// The entries of all shards, open for writing.
pub struct EntryRows<'a> {
    entries: redb::Table<'a, EntryKey, &'static [u8]>,
    pieces: redb::Table<'a, PieceKey, &'static [u8]>,
    /// Room for the bytes of an entry.
    bytes: Vec<u8>,
    /// The [`purge_cost`] of the entries that were inserted.
    pub inserted: usize,
}

impl<'a> EntryRows<'a> {
    /// Opens the tables, which are made if they are missing.
    pub fn open(transaction: &'a WriteTransaction) -> Result<Self, redb::Error> {
        let (entries, pieces) = (transaction.open_table(ENTRIES)?, transaction.open_table(PIECES)?);
        Ok(Self { entries, pieces, bytes: vec![], inserted: 0 })
    }

    /// Stores an entry. The log ends before the entry.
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

    /// Deletes a shard's first entries, up to index `upto`, while `budget` is left; returns true if all are gone. Each
    /// entry takes its [`purge_cost`] from the budget.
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

/// Returns the work of deleting an entry of this length, in bytes.
fn purge_cost(bytes: usize) -> usize {
    bytes + LOG_PURGE_ENTRY_BYTES
}

/// Returns the length of the next piece of an entry of which `rest` bytes are left; `None` if they stay in
/// the entry's row.
fn piece_bytes(rest: usize) -> Option<usize> {
    if rest <= END_BYTES_MAX {
        return None;
    }
    let run = (rest + PIECE_OVERHEAD_BYTES).next_power_of_two().max(PAGE_BYTES);
    if run > RUN_BYTES_MAX {
        return Some(RUN_BYTES_MAX - PIECE_OVERHEAD_BYTES);
    }
    let gap = run - PIECE_OVERHEAD_BYTES - rest;
    match gap <= run / GAP_PART || run == PAGE_BYTES {
        true => Some(rest),
        false => Some(run / 2 - PIECE_OVERHEAD_BYTES),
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

    /// Bytes of the pages that an entry of `bytes` takes, but for its row.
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
