//! Creates and proposes log entries.
//!
//! Guarantees that any error other than [`ReplicaError::Unknown`] means nothing was proposed, and
//! that an entry's timestamp is no earlier than those already applied (`clock.rs`).

use std::time::Duration;

use aspen_core::codec::encode;
use aspen_core::entry::{Command, Entry, EntryBatch};
use aspen_core::ids::{Caller, LayoutId, LogIndex, RequestId, ShardId, Timestamp};
use aspen_store::Proposal;
use bytes::Bytes;

use crate::replica::batches::{Guard, raft_write};
use crate::replica::error::ReplicaError;
use crate::replica::parts::Replica;

impl Replica {
    /// Returns the timestamp that a new entry would get.
    pub fn now(&self) -> Timestamp {
        let last = self.reader.entry_time();
        // The system group serves before the clock is checked, so its time stands still until then.
        let is_unchecked = self.id == ShardId::SYSTEM && !self.clock.is_known();
        if is_unchecked && last != Timestamp::default() { last } else { self.clock.now(last) }
    }

    /// Advances the shard's clock to `time`, which a client saw on another shard. Returns how long
    /// to wait before retrying; see `ShardClock::follow`.
    pub fn follow(&self, time: Timestamp, allowance: Duration) -> Option<Duration> {
        let last = self.reader.entry_time();
        if time > last { self.clock.follow(last, time, allowance) } else { None }
    }

    /// Encodes an entry for this node to propose now.
    pub fn encoded_entry(
        &self,
        caller: Caller,
        request: Option<RequestId>,
        command: Command,
    ) -> Bytes {
        encode(&Entry { caller, request, ..self.entry(self.reader.router().layout(), command) })
    }

    /// Returns an entry for a command that a node has routed by `layout`.
    pub fn entry(&self, layout: LayoutId, command: Command) -> Entry {
        let stamp = self.now();
        let seed = rand::random();
        let caller = Caller::LOCAL;
        Entry {
            stamp,
            seed,
            caller,
            tenant: None,
            claim: None,
            request: None,
            command,
            layout,
            quantum: None,
        }
    }

    /// Proposes an encoded entry and waits for its encoded outcome.
    pub async fn propose(&self, entry: Bytes) -> Result<Bytes, ReplicaError> {
        self.propose_at(entry).await.map(|(_, outcome)| outcome)
    }

    /// Like [`Self::propose`], but also returns the log index.
    pub async fn propose_at(&self, entry: Bytes) -> Result<(LogIndex, Bytes), ReplicaError> {
        self.resume().await?;
        let (index, mut outcomes) = Box::pin(raft_write(&self.raft, entry)).await?;
        Ok((index, outcomes.pop().ok_or(ReplicaError::Unknown)?))
    }

    /// Like [`Self::propose`], but waits indefinitely. The replica must be its shard's only member
    /// and must not be serving clients yet.
    pub async fn propose_offline(&self, entry: Bytes) -> Result<Bytes, ReplicaError> {
        let written = self.raft.client_write(Proposal(entry)).await;
        written.ok().and_then(|mut written| written.data.0.pop()).ok_or(ReplicaError::Unknown)
    }

    /// Like [`Self::propose`], for entries that may share a log index with concurrent proposals.
    pub async fn propose_batched(
        &self,
        entries: &EntryBatch,
        guard: Option<Guard>,
    ) -> Result<Vec<Bytes>, ReplicaError> {
        self.resume().await?;
        self.batches.propose(&self.raft, entries, guard).await
    }
}
