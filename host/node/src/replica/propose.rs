//! Making entries, and proposing them on a replica.
//!
//! Promises that a refusal other than [`ReplicaError::Unknown`] means that nothing was proposed, and that an
//! entry is not before those that are applied (`clock.rs`).

use std::time::Duration;

use aspen_core::codec::encode;
use aspen_core::ids::{Caller, LogIndex, RequestId, Timestamp};
use aspen_core::protocol::{Command, Entry};
use bytes::Bytes;

use crate::replica::error::ReplicaError;
use crate::replica::parts::Replica;
use crate::replica::raft_write::raft_write;

impl Replica {
    /// Returns the time of an entry that is made now.
    pub fn now(&self) -> Timestamp {
        self.clock.now(self.reader.entry_time())
    }

    /// Lets the next entries be no earlier than `time`, which a client knows from another shard.
    /// Returns the time to wait before trying again: see `ShardClock::follow`.
    pub fn follow(&self, time: Timestamp, allowance: Duration) -> Option<Duration> {
        let last = self.reader.entry_time();
        if time > last { self.clock.follow(last, time, allowance) } else { None }
    }

    /// Returns [`Self::now`], and lets no later entry be before it, even if the machine's clock
    /// steps back.
    pub fn fix_now(&self) -> Timestamp {
        let now = self.now();
        self.clock.now(now);
        now
    }

    /// Returns an entry as this node proposes it now.
    pub fn entry(&self, caller: Caller, request: Option<RequestId>, command: Command) -> Entry {
        Entry { stamp: self.now(), seed: rand::random(), caller, tenant: None, request, command }
    }

    /// As [`Self::entry`], encoded.
    pub fn encoded_entry(
        &self,
        caller: Caller,
        request: Option<RequestId>,
        command: Command,
    ) -> Bytes {
        encode(&self.entry(caller, request, command))
    }

    /// Proposes an encoded entry and waits for its encoded outcome.
    pub async fn propose(&self, entry: Bytes) -> Result<Bytes, ReplicaError> {
        self.propose_at(entry).await.map(|(_, outcome)| outcome)
    }

    /// As [`Self::propose`], with the entry's place in the log.
    pub async fn propose_at(&self, entry: Bytes) -> Result<(LogIndex, Bytes), ReplicaError> {
        self.resume().await?;
        let (index, mut outcomes) = Box::pin(raft_write(&self.raft, entry)).await?;
        Ok((index, outcomes.pop().ok_or(ReplicaError::Unknown)?))
    }

    /// As [`Self::propose`], in one pack with the entries that wait at this moment. All members must know packs.
    pub async fn propose_packed(&self, entry: Bytes) -> Result<Bytes, ReplicaError> {
        self.resume().await?;
        self.packs.propose(&self.raft, entry).await
    }
}
