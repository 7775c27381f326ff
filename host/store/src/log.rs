//! A node's Raft log, with all shards in one redb database.
//!
//! ```text
//! ShardLog -- LogRequest --> LogWriter -- appends: one record, one fsync --> journal
//!    |                           `-- other requests, or journal full: one transaction --> redb
//!    +-- reads: the shard's in-memory Tail, then the file
//! ```
//!
//! Guarantees that appends and votes are durable when acknowledged, that entries are readable as
//! soon as they are appended, and that a corrupt, failing or foreign log is rejected with a remedy.
//! All shards share the files, so one fsync covers them all (group commit).
//!
//! Out of scope: interpreting entries. Start with `shard_log.rs`, then `writer.rs`.

mod copier;
mod entry_codec;
mod compaction;
mod directory;
mod frame;
mod journal;
mod load;
mod node_log;
mod purge;
mod read;
mod request;
mod rows;
mod shard_log;
mod sizes;
mod tables;
mod tail;
mod writer;

#[cfg(test)]
pub use compaction::CopyBounds;
#[cfg(test)]
pub use directory::{LogDirectory, LogFile};
pub use entry_codec::{EntryError, decode_entry, encode_entry};
#[cfg(test)]
pub use journal::JournalFile;
pub use node_log::Log;
pub use shard_log::ShardLog;
#[cfg(test)]
pub use tables::{ENTRIES, META};
#[cfg(test)]
pub use tail::Tail;
pub use tail::cost;
