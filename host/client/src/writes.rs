//! Writes: one key, or a transaction in one request.
//!
//! Guarantees that a write is either applied exactly once or returns an error that indicates
//! whether it may have been applied. Cross-shard transactions are atomic. Out of scope:
//! transactions that read first (`transaction.rs`).

mod delete_range;

use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{LeaseId, RequestId, Revision, ShardId, Timestamp, Version};
use aspen_core::placement::copy_shard;
use aspen_core::refusal::Refusal;
use aspen_core::state::{JobWrite, Payer};
use aspen_core::transaction::{Expiry, Fingerprint, Operation, OperationResult, Transact, WriteOp};
use aspen_protocol::Request;
use bytes::Bytes;

use crate::arguments::{to_key, to_value};
use crate::client::Client;
use crate::client::idempotency::Work;
use crate::error::Error;

/// A committed write of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteReply {
    /// The shard's revision after the commit.
    pub revision: Revision,
    /// For a put, the key's new version. For a delete, the removed version, or 0 if there was none.
    pub version: Version,
}

/// A committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The shard's revision after the commit.
    pub revision: Revision,
    /// Entry time of the commit.
    pub time: Timestamp,
    /// True if every read was valid. For a compare/then/else transaction, this indicates which
    /// branch ran.
    pub succeeded: bool,
    /// One result per executed operation, in order.
    pub results: Vec<OperationResult>,
}

impl Client {
    /// Writes one key.
    ///
    /// # Errors
    /// `InvalidArgument` if the key or value exceeds its limit. `OutcomeUnknown` if the write may
    /// have been applied.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<WriteReply, Error> {
        let value = to_value(value)?;
        self.write_one(WriteOp::set(to_key(key)?, value)).await
    }

    /// Deletes one key. It is not an error if the key does not exist.
    ///
    /// # Errors
    /// `OutcomeUnknown` if the write may have been applied.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<WriteReply, Error> {
        self.write_one(WriteOp::Delete { key: to_key(key)? }).await
    }

    /// Writes one key with a TTL or a lease.
    ///
    /// # Errors
    /// `NotFound` if the lease has expired. Otherwise the same as [`Self::put`].
    pub async fn put_expiring(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        expiry: Expiry,
    ) -> Result<WriteReply, Error> {
        let key = to_key(key)?;
        let value = to_value(value)?;
        self.write_one(WriteOp::Set { key, value, expiry }).await
    }

    async fn write_one(&self, write: WriteOp) -> Result<WriteReply, Error> {
        let write = &write;
        let commit = |client: Client| async move {
            let shard = client.router().shard(write.key().as_bytes());
            client.commit_on(shard, Transact::writes([write.clone()])).await
        };
        let Commit { revision, results, .. } = self.rerouting(commit).await?;
        match results[..] {
            [OperationResult::Written { version } | OperationResult::Deleted { version }] => {
                Ok(WriteReply { revision, version })
            }
            _ => Err(Error::bad_outcome()),
        }
    }

    /// Executes any [`aspen_core::transaction::WriteCommand`], or a command built with
    /// [`aspen_core::transaction::TransactionBuilder`].
    ///
    /// A write that spans shards commits atomically, which takes two rounds of log replication
    /// instead of one.
    ///
    /// # Errors
    /// `Conflict` if an expectation fails; see [`Error::conflicts`]. `OutcomeUnknown` if the write
    /// may have been applied.
    pub async fn commit(&self, command: impl Into<Transact>) -> Result<Commit, Error> {
        let transact = &command.into();
        self.rerouting(|client| async move {
            let mut committed = client.commit_routed(transact.clone()).await;
            let Some(lease) = only_lease(transact) else { return committed };
            let is_absent = |committed: &Result<Commit, Error>| {
                matches!(
                    committed.as_ref().err().and_then(Error::refusal),
                    Some(Refusal::LeaseUnknown { .. } | Refusal::LeaseElsewhere { .. })
                )
            };
            if is_absent(&committed) && Box::pin(client.find_lease(lease)).await? {
                committed = Box::pin(client.commit_routed(transact.clone())).await;
            }
            // After a restore, the ID of a lease that is gone may name a shard that does not exist.
            if is_absent(&committed) {
                return Err(Refusal::LeaseUnknown { lease }.into());
            }
            committed
        })
        .await
    }

    async fn commit_routed(&self, transact: Transact) -> Result<Commit, Error> {
        let (shard, is_only) = self.home(&transact)?;
        if is_only {
            return self.commit_on(shard, transact).await;
        }
        self.check(&transact)?;
        let mut request = Request::CrossShard {
            shard,
            request: RequestId::default(),
            transact,
            payer: Default::default(),
        };
        to_commit(self.submit(shard, Duration::ZERO, &mut request).await?.0)
    }

    /// Like [`Self::commit`], for a step of a job.
    #[doc(hidden)]
    pub async fn commit_for(&self, payer: Payer, transact: Transact) -> Result<Commit, Error> {
        let (shard, is_only) = self.home(&transact)?;
        transact.check()?;
        let mut request = if is_only {
            let write = JobWrite { transact, checks_quotas: true, payer, deleted_bytes: 0 };
            Request::Write { shard, request: None, command: Command::WriteForJob(write.into()) }
        } else {
            Request::CrossShard { shard, request: RequestId::default(), transact, payer }
        };
        to_commit(self.submit(shard, Duration::ZERO, &mut request).await?.0)
    }

    /// Like [`Self::commit`] on a given shard.
    async fn commit_on(&self, shard: ShardId, transact: Transact) -> Result<Commit, Error> {
        self.check(&transact)?;
        let mut write =
            Request::Write { shard, request: None, command: Command::Transact(transact) };
        to_commit(self.submit(shard, Duration::ZERO, &mut write).await?.0)
    }

    /// Commits a closure's transaction with this client's idempotency key. Returns the revision and
    /// `result` of the first commit.
    pub(crate) async fn commit_once(
        &self,
        transact: Transact,
        arguments: Fingerprint,
        result: Bytes,
    ) -> Result<(Revision, Bytes), Error> {
        self.check(&transact)?;
        let is_empty = transact == Transact::default();
        let (shard, is_only) =
            if is_empty { (ShardId::new(0), true) } else { self.home(&transact)? };
        let work = Work { shard, command: Command::Transact(transact), cross_shard: !is_only };
        let (outcome, result, _) = self.submit_once(Some(work), arguments, result).await?;
        Ok((to_commit(outcome)?.revision, result))
    }

    /// Returns what [`Self::commit_once`] returned for this client's idempotency key, if anything.
    pub(crate) async fn recall(
        &self,
        arguments: Fingerprint,
    ) -> Result<Option<(Revision, Bytes)>, Error> {
        let recall =
            |client: Client| async move { client.submit_once(None, arguments, Bytes::new()).await };
        match self.rerouting(recall).await? {
            (Outcome::Ticked, ..) => Ok(None),
            (outcome, result, _) => Ok(Some((to_commit(outcome)?.revision, result))),
        }
    }

    fn check(&self, transact: &Transact) -> Result<(), Error> {
        transact.check()?;
        transact.operations().try_for_each(|operation| match operation {
            Operation::Write(write) => self.check_writable(write.key()),
            _ => Ok(()),
        })
    }

    /// Returns the shard that decides a transaction, and true if no other shard is involved. A
    /// cross-shard transaction is coordinated by a shard that it writes to, which saves one entry.
    fn home(&self, transact: &Transact) -> Result<(ShardId, bool), Error> {
        let is_empty = transact.reads.is_empty() && transact.operations().next().is_none();
        if is_empty {
            return Err(Error::invalid("transaction is empty"));
        }
        let router = &self.router();
        let operations = transact.operations().filter_map(|operation| operation.shard(router));
        let operations = operations.map(Some);
        let reads = transact.reads.iter().map(|read| read.shard(router));
        let no_shard = || Error::invalid("keys are on different shards; use a common {tag}");
        let mut shards = operations.chain(reads);
        let of_lease = || only_lease(transact).and_then(|lease| self.lease_shard(lease));
        let first = shards.next().unwrap_or_else(|| of_lease().or(router.only()));
        let first = first.ok_or_else(no_shard)?;
        // A write to one copy of a replicated table is a write to all of them.
        let writes_copy = |operation: &Operation| match operation {
            Operation::Write(write) => copy_shard(router, write.key().as_bytes()).is_some(),
            _ => false,
        };
        let mut is_one = router.only().is_some() || !transact.operations().any(writes_copy);
        for shard in shards {
            is_one &= shard.ok_or_else(no_shard)? == first;
        }
        Ok((first, is_one))
    }
}

/// Returns the lease that determines the shard of a transaction without keys.
fn only_lease(transact: &Transact) -> Option<LeaseId> {
    transact.operations().find_map(Operation::lease).filter(|_| transact.keys().next().is_none())
}

fn to_commit(outcome: Outcome) -> Result<Commit, Error> {
    match outcome {
        Outcome::Committed { revision, time, succeeded, results } => {
            Ok(Commit { revision, time, succeeded, results })
        }
        Outcome::Conflict { revision, conflicts } => Err(Error::conflict(revision, conflicts)),
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => Err(Error::bad_outcome()),
    }
}
