//! The bytes of an entry in its rows: a checksum, then the entry as `entry_codec.rs` writes it.
//!
//! ```text
//! one row     checksum 8 | entry
//! several     checksum 8 | 2 | length of the entry 4 | its checksum 8 | its end      the rest is in pieces
//! ```
//!
//! Promises that an entry is read as it was written, or refused with a remedy. redb checks its pages only
//! when it opens a file, and a flipped bit must not become another command. Leaves out the choice of the
//! rows (`rows.rs`).

use std::io;

use bytes::Bytes;

use super::entry_codec::{EntryError, decode_entry, encode_entry};
use crate::types::RaftEntry;

/// Bytes before the entry in its row.
pub const FRAME_HEAD_BYTES: usize = 8;

/// The form of a row that has the end of an entry: no form of an entry (`entry_codec.rs`).
const END_FORM: u8 = 2;

/// The end of an entry, and what is known of the whole.
pub struct EntryEnd<'a> {
    /// Length of the entry.
    pub whole_bytes: usize,
    checksum: [u8; 8],
    end: &'a [u8],
}

/// Writes the row of `entry` to `out`, in place of its content, as if the entry had one row.
pub fn write(entry: &RaftEntry, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(&[0; FRAME_HEAD_BYTES]);
    encode_entry(entry, out);
    let checksum = sum(&out[FRAME_HEAD_BYTES..]);
    out[..FRAME_HEAD_BYTES].copy_from_slice(&checksum);
}

/// Returns the row of an entry that [`write`] wrote as `whole`, and of which only `end` is not in pieces.
pub fn end(whole: &[u8], end: &[u8]) -> Vec<u8> {
    let (checksum, entry) = whole.split_at(FRAME_HEAD_BYTES);
    let length = (entry.len() as u32).to_le_bytes();
    let row = [&[END_FORM], &length[..], checksum, end].concat();
    [&sum(&row), &row[..]].concat()
}

/// Returns the length of the entry whose row this is, as the row says.
pub fn entry_bytes(row: &[u8]) -> usize {
    match row.get(FRAME_HEAD_BYTES..).and_then(|bytes| bytes.first_chunk::<5>()) {
        Some([END_FORM, length @ ..]) => u32::from_le_bytes(*length) as usize,
        _ => row.len().saturating_sub(FRAME_HEAD_BYTES),
    }
}

/// Returns true if the row has only the end of its entry.
pub fn has_pieces(row: &[u8]) -> bool {
    row.get(FRAME_HEAD_BYTES) == Some(&END_FORM)
}

/// Reads a row that has a whole entry; its checksum and its place must be right.
pub fn read(shard: u16, index: u64, row: &[u8]) -> io::Result<RaftEntry> {
    let bytes = checked(shard, index, row)?;
    decode(shard, index, Bytes::copy_from_slice(bytes))
}

/// Reads a row that has the end of an entry; `None` if the row has the whole.
pub fn read_end(shard: u16, index: u64, row: &[u8]) -> io::Result<Option<EntryEnd<'_>>> {
    if !has_pieces(row) {
        return Ok(None);
    }
    let bytes = &checked(shard, index, row)?[1..];
    let parts = bytes.split_first_chunk().and_then(|(length, bytes)| {
        let (checksum, end) = bytes.split_first_chunk()?;
        Some((u32::from_le_bytes(*length), *checksum, end))
    });
    let (length, checksum, end) = parts.ok_or_else(|| damaged(shard, index, "too short"))?;
    Ok(Some(EntryEnd { whole_bytes: length as usize, checksum, end }))
}

/// Makes an entry of its pieces and its end.
pub fn join(
    shard: u16,
    index: u64,
    mut pieces: Vec<u8>,
    end: &EntryEnd<'_>,
) -> io::Result<RaftEntry> {
    pieces.extend_from_slice(end.end);
    match pieces.len() == end.whole_bytes && sum(&pieces) == end.checksum {
        true => decode(shard, index, pieces.into()),
        false => Err(damaged(shard, index, "its pieces are not its own")),
    }
}

fn sum(bytes: &[u8]) -> [u8; 8] {
    seahash::hash(bytes).to_le_bytes()
}

/// Returns the bytes of a row after its checksum, which must be right.
fn checked(shard: u16, index: u64, row: &[u8]) -> io::Result<&[u8]> {
    let (checksum, bytes) =
        row.split_first_chunk().ok_or_else(|| damaged(shard, index, "too short"))?;
    match *checksum == sum(bytes) {
        true => Ok(bytes),
        false => Err(damaged(shard, index, "wrong checksum")),
    }
}

fn decode(shard: u16, index: u64, bytes: Bytes) -> io::Result<RaftEntry> {
    let entry = decode_entry(&bytes).map_err(|error| match error {
        // The checksum is right: another version wrote it.
        EntryError::Form { .. } => io::Error::other(error),
        error => damaged(shard, index, &error.to_string()),
    })?;
    match entry.log_id.index == index {
        true => Ok(entry),
        false => Err(damaged(shard, index, "at another's place")),
    }
}

fn damaged(shard: u16, index: u64, what: &str) -> io::Error {
    io::Error::other(format!(
        "entry i{index} of s{shard} in the raft log is damaged ({what}): remove this node from the \
         cluster, delete its data folder and join it anew"
    ))
}
