//! The tables of the log's redb database.
//!
//! ```text
//! entries   (shard, index)          -> an entry, or the end of a large one
//! pieces    (shard, index, number)  -> a piece of a large entry
//! bounds    (shard, which)          -> vote, committed, purged, promised
//! meta      "identity"              -> cluster and node; before them the journal's mark, unless the log is closed
//! ```
//!
//! Leaves out the rows of an entry (`rows.rs`), and the check of a file at a start (`load.rs`).

use redb::TableDefinition;

/// Shard and index.
pub type EntryKey = (u16, u64);
/// Shard, index and number of the piece, from 0 on.
pub type PieceKey = (u16, u64, u16);

/// (shard, index) to the row of an entry.
pub const ENTRIES: TableDefinition<EntryKey, &[u8]> = TableDefinition::new("entries");
/// (shard, index, number) to a piece of an entry.
pub const PIECES: TableDefinition<PieceKey, &[u8]> = TableDefinition::new("pieces");
/// (shard, [`VOTE`] or another) to its encoded value.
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
