//! Requests to the log's writer.

use std::io;

use aspen_core::ids::{LayoutId, ShardId};
use openraft::storage::IOFlushed;

use super::tail::ShardTail;
use crate::sync::CompletionSender;
use crate::types::{LogId, RaftEntry, TypeConfig, Vote};

/// A change to the log. The writer responds once it is durable.
pub enum LogRequest {
    /// Appends entries. `append` is the sequence number from `Tail::append`. `done` is consumed
    /// once the entries have been written to the journal.
    Append {
        tail: ShardTail,
        entries: Vec<RaftEntry>,
        append: u64,
        done: Option<IOFlushed<TypeConfig>>,
    },
    /// Stores a vote.
    Vote { tail: ShardTail, vote: Vote, done: CompletionSender },
    /// Deletes all entries starting at index `from`.
    Truncate { tail: ShardTail, from: u64, done: CompletionSender },
    /// Deletes all entries up to `upto`.
    Purge { tail: ShardTail, upto: LogId },
    /// Deletes everything except the generation, the vote and the last log position.
    Clear { tail: ShardTail, done: CompletionSender },
    /// Deletes everything, and stores a new generation.
    Reset { tail: ShardTail, generation: LayoutId, done: CompletionSender },
    /// Records that the replica previously acknowledged an entry. Does nothing if the log already
    /// extends to that entry.
    RecordAcknowledged { tail: ShardTail, acknowledged: LogId, done: CompletionSender },
    /// Changes nothing, and completes after all earlier requests.
    Sync { done: CompletionSender },
    /// Saves the in-memory commit indexes. This is always the last request.
    Close { done: CompletionSender },
}

impl LogRequest {
    /// Updates the shard's in-memory state once the change is in redb.
    pub fn record_written(&self) {
        match self {
            Self::Append { tail, append, entries, .. } => {
                let mut memory = tail.memory.lock();
                memory.flushed(*append);
                memory.reaches(entries.last().map(|entry| entry.log_id));
            }
            Self::Purge { tail, upto } => tail.memory.lock().reaches(Some(*upto)),
            Self::Vote { tail, vote, .. } => tail.memory.lock().vote = Some(*vote),
            Self::Clear { tail, .. } => tail.memory.lock().clear(),
            Self::Reset { tail, generation, .. } => tail.memory.lock().reset(*generation),
            Self::Truncate { .. }
            | Self::RecordAcknowledged { .. }
            | Self::Sync { .. }
            | Self::Close { .. } => {}
        }
    }

    /// Returns the shard and entries if the request changes only entries and so can be journaled.
    pub fn for_journal(&self) -> Option<(ShardId, &[RaftEntry])> {
        let Self::Append { tail, entries, .. } = self else { return None };
        tail.memory.lock().acknowledged.is_none().then_some((tail.shard, entries))
    }

    /// Acknowledges an append whose entries are in the journal.
    pub fn acknowledge_journaled(&mut self) {
        if let Self::Append { done, .. } = self
            && let Some(done) = done.take()
        {
            done.io_completed(Ok(()));
        }
    }

    /// Sends the result to the requester.
    pub fn respond(self, result: &Result<(), String>) {
        let result = result.clone().map_err(io::Error::other);
        let done = match self {
            Self::Append { done: Some(done), .. } => return done.io_completed(result),
            Self::Append { done: None, .. } | Self::Purge { .. } => return,
            Self::Vote { done, .. }
            | Self::Truncate { done, .. }
            | Self::RecordAcknowledged { done, .. }
            | Self::Clear { done, .. }
            | Self::Reset { done, .. }
            | Self::Sync { done }
            | Self::Close { done } => done,
        };
        // The sender may have given up waiting.
        let _: Result<(), io::Result<()>> = done.send(result);
    }
}
