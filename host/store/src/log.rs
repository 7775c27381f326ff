//! The Raft log of a node: all its shards in one redb database.
//!
//! ```text
//! ShardLog (openraft asks) -- LogRequest --> LogWriter -- appends: one record, one fsync --> journal
//!      |                                         `-- the rest, and a full journal: one transaction --> redb file
//!      +------- reads: the shard's Tail in memory, then the file
//! ```
//!
//! Promises that an append or a vote is on disk when it is answered, that entries are readable from the
//! moment they are appended, and that a log which is damaged, another node's or failing is refused
//! with a remedy. All shards share the files, so that one fsync serves them all.
//!
//! Leaves out the meaning of entries. Start reading at `shard_log.rs`, then `writer.rs`.

mod copier;
mod entry_codec;
mod exchange;
mod folder;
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

pub use entry_codec::{EntryError, decode_entry, encode_entry};
#[cfg(test)]
pub use exchange::CopyBounds;
#[cfg(test)]
pub use folder::{LogFile, LogFolder};
#[cfg(test)]
pub use journal::JournalFile;
pub use node_log::Log;
pub use shard_log::ShardLog;
#[cfg(test)]
pub use tables::{ENTRIES, META};
#[cfg(test)]
pub use tail::Tail;
pub use tail::cost;
