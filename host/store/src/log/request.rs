//! Requests to the log's writer.

use std::io;

use aspen_core::ids::ShardId;
use openraft::storage::IOFlushed;

use super::tail::{ShardTail, Tail};
use crate::sync::{CompletionSender, lock};
use crate::types::{LogId, RaftEntry, TypeConfig, Vote};

/// A change of the log. The writer answers when the change is on disk.
pub enum LogRequest {
    /// Appends entries; `append` is the number that [`Tail::append`] gave. `done` is taken when the journal has the entries.
    Append {
        tail: ShardTail,
        entries: Vec<RaftEntry>,
        append: u64,
        done: Option<IOFlushed<TypeConfig>>,
    },
    /// Stores a vote.
    Vote { tail: ShardTail, vote: Vote, done: CompletionSender },
    /// Deletes everything from index `from` on.
    Truncate { shard: ShardId, from: u64, done: CompletionSender },
    /// Deletes everything up to `upto`, in chunks. Nobody waits for the end.
    Purge { tail: ShardTail, upto: LogId },
    /// Changes nothing. Is answered when the shard's earlier purges have ended; their last step may not be on disk yet.
    AwaitPurge { shard: ShardId, done: CompletionSender },
    /// Deletes everything but the vote and the last entry that the log reached.
    Forget { tail: ShardTail, done: CompletionSender },
    /// Stores a promise, unless the log has reached it.
    Promise { tail: ShardTail, acknowledged: LogId, done: CompletionSender },
    /// Stores the last committed entries, which only memory has; no request comes after this one.
    Close { done: CompletionSender },
    /// Takes a copy of the log, which the copier has made.
    Copied { copied: Result<redb::Database, redb::Error> },
}

impl LogRequest {
    /// Updates the memory of the shard: redb has the change now.
    pub fn note_written(&self) {
        match self {
            Self::Append { tail, append, entries, .. } => {
                let mut memory = lock(&tail.memory);
                memory.flushed(*append);
                memory.reaches(entries.last().map(|entry| entry.log_id));
            }
            Self::Purge { tail, upto } => lock(&tail.memory).reaches(Some(*upto)),
            Self::Vote { tail, vote, .. } => lock(&tail.memory).vote = Some(*vote),
            Self::Forget { tail, .. } => {
                let mut memory = lock(&tail.memory);
                *memory = Tail::stored(memory.vote, memory.promise(), None, None, None);
            }
            Self::Truncate { .. }
            | Self::Promise { .. }
            | Self::AwaitPurge { .. }
            | Self::Close { .. }
            | Self::Copied { .. } => {}
        }
    }

    /// Returns the shard and the entries of a request that the journal can take: one that changes nothing but entries.
    pub fn for_journal(&self) -> Option<(ShardId, &[RaftEntry])> {
        let Self::Append { tail, entries, .. } = self else { return None };
        lock(&tail.memory).promised.is_none().then_some((tail.shard, entries))
    }

    /// Tells the sender of an append that the journal has its entries.
    pub fn answer_journaled(&mut self) {
        if let Self::Append { done, .. } = self
            && let Some(done) = done.take()
        {
            done.io_completed(Ok(()));
        }
    }

    /// Tells the sender of the request how it ended.
    pub fn answer(self, result: &Result<(), String>) {
        let result = result.clone().map_err(io::Error::other);
        let done = match self {
            Self::Append { done: Some(done), .. } => return done.io_completed(result),
            Self::Append { done: None, .. } | Self::Purge { .. } | Self::Copied { .. } => return,
            Self::Vote { done, .. } | Self::Truncate { done, .. } | Self::Promise { done, .. } => {
                done
            }
            Self::AwaitPurge { done, .. } | Self::Forget { done, .. } | Self::Close { done } => {
                done
            }
        };
        // The sender may have given up waiting.
        let _: Result<(), io::Result<()>> = done.send(result);
    }

    /// Returns the first index of a shard from which on the request changes the entries.
    pub fn changes(&self) -> Option<(ShardId, u64)> {
        match self {
            Self::Append { tail, entries, .. } => Some((tail.shard, entries.first()?.log_id.index)),
            Self::Truncate { shard, from, .. } => Some((*shard, *from)),
            Self::Forget { tail, .. } => Some((tail.shard, 0)),
            Self::Vote { .. }
            | Self::Promise { .. }
            | Self::Purge { .. }
            | Self::AwaitPurge { .. }
            | Self::Close { .. }
            | Self::Copied { .. } => None,
        }
    }

    /// Returns the number of entries that the request writes.
    #[cfg(madsim)]
    pub fn entries(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(crate::types::weight).sum(),
            _ => 0,
        }
    }
}
