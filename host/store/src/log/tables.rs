//! The tables of the log's redb database.
//!
//! ```text
//! entries   (shard, index)          -> an entry, or the tail of a large one
//! pieces    (shard, index, number)  -> a piece of a large entry
//! bounds    (shard, which)          -> vote, committed, purged, promised
//! meta      "identity"              -> journal marker (unless the log is closed), cluster, node
//! ```
//!
//! Out of scope: entry rows (`rows.rs`) and startup verification (`load.rs`).

use redb::TableDefinition;

/// Shard and index.
pub type EntryKey = (u16, u64);
/// Shard, index and zero-based piece number.
pub type PieceKey = (u16, u64, u16);

/// Maps (shard, index) to an entry's row.
pub const ENTRIES: TableDefinition<EntryKey, &[u8]> = TableDefinition::new("entries");
/// Maps (shard, index, number) to a piece of an entry.
pub const PIECES: TableDefinition<PieceKey, &[u8]> = TableDefinition::new("pieces");
/// Maps a shard and a kind, such as [`VOTE`], to its encoded value.
pub const BOUNDS: TableDefinition<(u16, u8), &[u8]> = TableDefinition::new("bounds");
/// The node's identity.
pub const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");

/// Rows of [`BOUNDS`].
pub const VOTE: u8 = 0;
pub const COMMITTED: u8 = 1;
pub const PURGED: u8 = 2;
pub const PROMISED: u8 = 3;

/// The row of [`META`].
pub const IDENTITY: &str = "identity";
