//! A node's Raft log: a journal and a series of segments, each of which is a redb database.
//!
//! ```text
//! ShardLog -- LogRequest --> LogWriter -- appends: one record, one fsync --> journal
//!    |                           `-- other requests, or journal full: one commit --> last segment
//!    +-- reads: the shard's in-memory Tail, then the segments
//! ```
//!
//! Guarantees that appends and votes are durable when acknowledged, that entries are readable as
//! soon as they are appended, and that a log that is corrupt, is unreadable or belongs to another
//! node is rejected with an error that suggests a remedy. All shards share the files, so one fsync
//! covers the writes of every shard (group commit).
//!
//! Out of scope: interpreting entries. Start with `shard_log.rs`, then `writer.rs` and
//! `segment_set.rs`.

mod directory;
mod entry_codec;
mod failure;
mod journal;
mod load;
mod manifest;
mod node_log;
mod read;
mod request;
mod segment;
mod segment_set;
mod shard_log;
mod sizes;
mod tail;
mod writer;

pub use directory::LogDirectory;
#[cfg(test)]
pub use directory::LogFiles;
pub use entry_codec::{EntryError, decode_entry, encode_entry};
pub use manifest::ShardManifest;
pub use node_log::Log;
pub use segment::SegmentHeader;
#[cfg(test)]
pub use segment::{BLOCKS, ENTRIES, HEADER};
pub use shard_log::ShardLog;
#[cfg(test)]
pub use tail::Tail;
pub use tail::cost;
