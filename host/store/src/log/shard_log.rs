//! The openraft log storage for one shard.
//!
//! Guarantees that appends and votes are durable when acknowledged, and that a deleted replica's
//! vote and last log position are retained for as long as its group exists. Out of scope: reads
//! (`read.rs`) and disk writes (`writer.rs`).

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::function::Histogram;
use aspen_core::ids::LayoutId;
use aspen_core::sync::Mutex;
use openraft::alias::LeaderIdOf;
use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::vote::RaftLeaderId;
use openraft::{BasicNode, LogIdOptionExt, OptionalSend};
use tokio::sync::{mpsc, oneshot};

use super::failure::Failure;
use super::request::LogRequest;
use super::tail::{ShardTail, ShardTails};
use crate::memory::MemoryBudget;
use crate::runtime::Worker;
use crate::sync::CompletionSender;
use crate::types::{LogId, RaftEntry, TypeConfig, Vote};

/// A handle to a node's log writer.
pub struct LogHandle {
    // Drop order matters: dropping the senders stops the writer, which is then joined.
    pub requests: mpsc::Sender<LogRequest>,
    pub worker: Mutex<Option<Worker>>,
    pub path: PathBuf,
    pub shards: ShardTails,
    pub failure: Failure,
    /// Commit latencies in microseconds.
    pub commits: Arc<Mutex<Histogram>>,
    #[cfg(madsim)]
    pub delay: crate::runtime::Delay,
}

/// One shard's log, as used by openraft.
#[derive(Clone)]
pub struct ShardLog {
    pub(super) log: Arc<LogHandle>,
    pub(super) tail: ShardTail,
}

impl LogHandle {
    /// Sends a request, unless the log has failed.
    pub async fn send(&self, request: LogRequest) -> io::Result<()> {
        // Allow a close request even after a failure, so that the writer can be stopped.
        let ends = matches!(request, LogRequest::Close { .. });
        if let Some(failure) = self.failure.get().filter(|_| !ends) {
            return Err(io::Error::other(failure.clone()));
        }
        self.requests.send(request).await.map_err(|_| io::Error::other("the raft log is closed"))
    }

    /// Sends a request and waits until it is done.
    pub async fn request(
        &self,
        request: impl FnOnce(CompletionSender) -> LogRequest,
    ) -> io::Result<()> {
        let (done, response) = oneshot::channel();
        self.send(request(done)).await?;
        response.await.unwrap_or_else(|_| Err(io::Error::other("the raft log is closed")))
    }
}

impl ShardLog {
    /// Limits the cached entries, and those of each read, to a replica's share of `budget`.
    pub fn limit_cache(&self, budget: MemoryBudget) {
        self.tail.memory.lock().budget = Some(budget);
    }

    /// Returns the generation of the Raft group to which this log belongs.
    pub fn generation(&self) -> LayoutId {
        self.tail.memory.lock().generation
    }

    /// Returns the last vote that is durable. Raft acts on no vote before that.
    pub fn saved_vote(&self) -> Option<Vote> {
        self.tail.memory.lock().vote
    }

    /// Returns the last purged entry.
    pub fn purged(&self) -> Option<LogId> {
        self.tail.memory.lock().purged
    }

    /// Returns the last entry that this replica acknowledged, if that entry is now missing from the
    /// log. This happens when a replica is deleted or restored from an older copy. Its peers assume
    /// that it still has the entry, so it must neither campaign nor vote for a shorter log.
    pub fn acknowledged(&self) -> Option<LogId> {
        self.tail.memory.lock().acknowledged.filter(|_| !is_injected(Bug::ForgetPromise))
    }

    /// Returns the last entry, whether or not it is on disk yet.
    pub fn last(&self) -> Option<LogId> {
        self.tail.memory.lock().last()
    }

    /// Returns the approximate size of the entries after `after`, up to `upto`.
    pub fn bytes_between(&self, after: u64, upto: u64) -> u64 {
        self.tail.memory.lock().sizes.between(after, upto)
    }

    /// Returns the last index to purge so that the remaining entries through `upto` total at most
    /// `bytes`, or `None` if no purge is needed.
    pub fn cut(&self, upto: u64, bytes: u64) -> Option<u64> {
        self.tail.memory.lock().sizes.cut(upto, bytes)
    }

    /// Drops log entries that conflict with a received snapshot whose last entry is `applied`. Must
    /// be called before Raft starts. Returns the entry up to which the log will be purged once Raft
    /// is running.
    ///
    /// The entry `applied` is known to be committed. If the log reaches that index but ends in an
    /// older term, the log holds a conflicting entry at that index, and none of its entries from
    /// that index onward was committed. Earlier entries are already in the state. A log that is
    /// merely shorter is kept; openraft closes the gap by purging up to `applied`.
    pub async fn fit(&mut self, applied: Option<LogId>) -> io::Result<Option<LogId>> {
        let (last, purged) = {
            let memory = self.tail.memory.lock();
            (memory.last(), memory.purged)
        };
        let contradicts = last < applied && last.index() >= applied.index();
        if contradicts {
            self.truncate_after(purged).await?;
        }
        Ok(if last < applied { applied } else { purged })
    }

    /// Durably records that this replica previously acknowledged the given entry; see
    /// [`Self::acknowledged`]. Does nothing if the log already extends to that entry.
    pub async fn record_acknowledged(&self, acknowledged: LogId) -> io::Result<()> {
        let tail = self.tail.clone();
        self.log.request(|done| LogRequest::RecordAcknowledged { tail, acknowledged, done }).await
    }

    /// Returns true if the replica has never had an entry or a vote in this generation.
    pub fn is_unused(&self) -> bool {
        let memory = self.tail.memory.lock();
        memory.last().is_none() && memory.vote.is_none() && memory.acknowledged.is_none()
    }

    /// Durably writes a new group's first entry, which lists its `voters` and their addresses. Must
    /// be called before Raft starts. Every first member writes the same entry, as in etcd, so any
    /// quorum of them can elect a leader.
    pub async fn bootstrap(&self, voters: BTreeMap<u64, BasicNode>) -> io::Result<()> {
        assert!(self.is_unused(), "a group would be created twice");
        let first = LogId::new(LeaderIdOf::<TypeConfig>::new(0, 0), 0);
        let entries = vec![RaftEntry::new_membership(first, voters.into())];
        let append = self.tail.memory.lock().append(&entries);
        let tail = self.tail.clone();
        self.log.send(LogRequest::Append { tail, entries, append, done: None }).await?;
        self.sync().await
    }

    /// Waits until all earlier changes are durable.
    pub async fn sync(&self) -> io::Result<()> {
        self.log.request(|done| LogRequest::Sync { done }).await
    }

    /// Deletes everything except the vote and last log position, which must outlive the replica.
    /// The caller must have stopped the replica's Raft instance.
    pub async fn clear(&mut self) -> io::Result<()> {
        let tail = self.tail.clone();
        self.log.request(|done| LogRequest::Clear { tail, done }).await
    }

    /// Deletes everything, including the vote, and gives the log to a later generation of the
    /// group. The caller must have stopped the replica's Raft instance and deleted its state.
    pub async fn reset(&mut self, generation: LayoutId) -> io::Result<()> {
        assert!(generation > self.generation(), "a group would lose a vote that it depends on");
        let tail = self.tail.clone();
        self.log.request(|done| LogRequest::Reset { tail, generation, done }).await
    }
}

impl RaftLogStorage<TypeConfig> for ShardLog {
    type LogReader = ShardLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let memory = self.tail.memory.lock();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last() })
    }

    async fn get_log_reader(&mut self) -> ShardLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if let Some(saved) = self.tail.memory.lock().vote {
            assert!(vote.leader_id >= saved.leader_id, "vote {vote} follows {saved}");
        }
        let tail = self.tail.clone();
        let vote = *vote;
        self.log.request(|done| LogRequest::Vote { tail, vote, done }).await
    }

    /// Keeps the committed log ID in memory until a later transaction writes it. A crash before
    /// then loses no entries; the replica only waits briefly for the leader to resend the ID.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut memory = self.tail.memory.lock();
        memory.committed = committed;
        memory.committed_unsaved = true;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.tail.memory.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<RaftEntry> = entries.into_iter().collect();
        let append = self.tail.memory.lock().append(&entries);
        let tail = self.tail.clone();
        self.log.send(LogRequest::Append { tail, entries, append, done: Some(done) }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.tail.memory.lock().truncate(last);
        let tail = self.tail.clone();
        let from = last.next_index();
        self.log.request(|done| LogRequest::Truncate { tail, from, done }).await
    }

    /// Returns before the entries are deleted. A crash before the deletion is harmless, because it
    /// only leaves extra entries in the log.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let upto = if is_injected(Bug::PurgeEarly) {
            self.tail.memory.lock().committed.unwrap_or(upto).max(upto)
        } else {
            upto
        };
        self.tail.memory.lock().purge(upto);
        let tail = self.tail.clone();
        self.log.send(LogRequest::Purge { tail, upto }).await
    }
}
