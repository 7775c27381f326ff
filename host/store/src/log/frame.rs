//! Row framing for log entries: a checksum followed by the encoded entry (`entry_codec.rs`).
//!
//! ```text
//! one row     checksum 8 | entry
//! several     checksum 8 | 2 | entry length 4 | entry checksum 8 | tail     the rest is in pieces
//! ```
//!
//! Guarantees that an entry is read back intact or rejected with a remedy. redb verifies its pages
//! only when opening a file, and a flipped bit must not produce a different command. Out of scope:
//! splitting entries into rows (`rows.rs`).

use std::io;

use bytes::Bytes;

use super::entry_codec::{EntryError, decode_entry, encode_entry};
use crate::types::RaftEntry;

/// Bytes before the entry in its row.
pub const FRAME_HEAD_BYTES: usize = 8;

/// Format byte for a row holding an entry's tail. Not a valid entry format (`entry_codec.rs`).
const END_FORMAT: u8 = 2;

/// The tail of an entry, with metadata about the full entry.
pub struct EntryEnd<'a> {
    /// Length of the entry.
    pub whole_bytes: usize,
    checksum: [u8; 8],
    end: &'a [u8],
}

/// Overwrites `out` with `entry` framed as a single row.
pub fn write(entry: &RaftEntry, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(&[0; FRAME_HEAD_BYTES]);
    encode_entry(entry, out);
    let checksum = sum(&out[FRAME_HEAD_BYTES..]);
    out[..FRAME_HEAD_BYTES].copy_from_slice(&checksum);
}

/// Returns the row for an entry that is split into pieces. `whole` is the entry as framed by
/// [`write`], and `end` is the tail that remains in the row.
pub fn end(whole: &[u8], end: &[u8]) -> Vec<u8> {
    let (checksum, entry) = whole.split_at(FRAME_HEAD_BYTES);
    let length = (entry.len() as u32).to_le_bytes();
    let row = [&[END_FORMAT], &length[..], checksum, end].concat();
    [&sum(&row), &row[..]].concat()
}

/// Returns the entry length according to its row.
pub fn entry_bytes(row: &[u8]) -> usize {
    match row.get(FRAME_HEAD_BYTES..).and_then(|bytes| bytes.first_chunk::<5>()) {
        Some([END_FORMAT, length @ ..]) => u32::from_le_bytes(*length) as usize,
        _ => row.len().saturating_sub(FRAME_HEAD_BYTES),
    }
}

/// Returns true if the row holds only the tail of its entry.
pub fn has_pieces(row: &[u8]) -> bool {
    row.get(FRAME_HEAD_BYTES) == Some(&END_FORMAT)
}

/// Reads a row that holds a complete entry, verifying its checksum and position.
pub fn read(shard: u16, index: u64, row: &[u8]) -> io::Result<RaftEntry> {
    let bytes = checked(shard, index, row)?;
    decode(shard, index, Bytes::copy_from_slice(bytes))
}

/// Reads a row that holds an entry's tail. Returns `None` if it holds a complete entry.
pub fn read_end(shard: u16, index: u64, row: &[u8]) -> io::Result<Option<EntryEnd<'_>>> {
    if !has_pieces(row) {
        return Ok(None);
    }
    let bytes = &checked(shard, index, row)?[1..];
    let parts = bytes.split_first_chunk().and_then(|(length, bytes)| {
        let (checksum, end) = bytes.split_first_chunk()?;
        Some((u32::from_le_bytes(*length), *checksum, end))
    });
    let (length, checksum, end) = parts.ok_or_else(|| corrupt(shard, index, "truncated"))?;
    Ok(Some(EntryEnd { whole_bytes: length as usize, checksum, end }))
}

/// Reassembles an entry from its pieces and tail.
pub fn join(
    shard: u16,
    index: u64,
    mut pieces: Vec<u8>,
    end: &EntryEnd<'_>,
) -> io::Result<RaftEntry> {
    pieces.extend_from_slice(end.end);
    if pieces.len() == end.whole_bytes && sum(&pieces) == end.checksum {
        decode(shard, index, pieces.into())
    } else {
        Err(corrupt(shard, index, "overflow rows do not match"))
    }
}

fn sum(bytes: &[u8]) -> [u8; 8] {
    seahash::hash(bytes).to_le_bytes()
}

/// Verifies a row's checksum and returns the bytes that follow it.
fn checked(shard: u16, index: u64, row: &[u8]) -> io::Result<&[u8]> {
    let (checksum, bytes) =
        row.split_first_chunk().ok_or_else(|| corrupt(shard, index, "truncated"))?;
    if *checksum == sum(bytes) {
        Ok(bytes)
    } else {
        Err(corrupt(shard, index, "checksum mismatch"))
    }
}

fn decode(shard: u16, index: u64, bytes: Bytes) -> io::Result<RaftEntry> {
    let entry = decode_entry(&bytes).map_err(|error| match error {
        // The checksum is valid, so another version wrote this entry.
        EntryError::Format { .. } => io::Error::other(error),
        error => corrupt(shard, index, &error.to_string()),
    })?;
    if entry.log_id.index == index {
        Ok(entry)
    } else {
        Err(corrupt(shard, index, "stored at the wrong index"))
    }
}

fn corrupt(shard: u16, index: u64, what: &str) -> io::Error {
    io::Error::other(format!(
        "entry i{index} of s{shard} in the raft log is corrupt ({what}): remove this node from \
         the cluster, delete its data directory, and rejoin"
    ))
}
