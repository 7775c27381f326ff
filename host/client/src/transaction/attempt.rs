//! One attempt of a transaction closure: per-shard consistent reads and buffered writes.
//!
//! Guarantees that a read succeeds only if all earlier reads on its shard are still valid. Out of
//! scope: retries (`closure.rs`).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use aspen_core::entry::Outcome;
use aspen_core::ids::{Revision, ShardId, TxnId};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_core::transaction::{BuildError, Expiry, Transact, WriteOp};
use aspen_core::two_phase::LockSet;
use aspen_core::view::Page;
use aspen_protocol::{Consistency, ScanRequest};
use futures::future::try_join_all;

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::reservation::ReservedKeys;
use crate::transaction::read_write_set::{CurrentRecords, ReadWriteSet};

/// One attempt of a transaction closure. Clones refer to the same transaction.
#[derive(Clone)]
pub struct Transaction {
    client: Client,
    state: Arc<Mutex<ReadWriteSet>>,
    /// Set if the attempt reserves each key before it reads it.
    reserved: Option<Arc<ReservedKeys>>,
}

impl Transaction {
    /// Starts an attempt with the records returned by the last conflict. `client` must be pinned.
    pub(super) fn new(
        client: Client,
        present: CurrentRecords,
        reserved: Option<Arc<ReservedKeys>>,
    ) -> Self {
        let state = ReadWriteSet { present, ..ReadWriteSet::default() };
        Self { client, state: Arc::new(Mutex::new(state)), reserved }
    }

    fn locked(&self) -> MutexGuard<'_, ReadWriteSet> {
        self.state.lock()
    }

    /// Returns the value of a key as the transaction sees it.
    ///
    /// # Errors
    /// `Conflict` if an earlier read is no longer valid. Return this error from the closure to
    /// retry the transaction.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Value>, Error> {
        let key = to_key(key)?;
        let (shard, reads, ranges) = {
            let mut set = self.locked();
            if let Some(value) = set.written(&key) {
                return Ok(value);
            }
            let shard = self.client.router().shard(key.as_bytes());
            set.shards.insert(shard);
            if let Some(record) = set.recall(&key) {
                return Ok(record.map(|record| record.value));
            }
            let reads = set.read_set(|other| other == shard, &self.client.router());
            (shard, reads, set.ranges.on(shard))
        };
        self.reserve(|locks| locks.reads.extend([key.clone()])).await?;
        let consistency = Consistency::Linearizable;
        let read = self.client.read_checked(shard, vec![key.clone()], reads, consistency).await;
        let records =
            read.map_err(|error| self.restart(error))?.map_err(|outcome| self.reject(outcome))?;
        let mut set = self.locked();
        set.moved_to(records.revision, &ranges);
        let record = records.records.into_iter().next().ok_or_else(Error::protocol)?;
        set.reads.insert(key, record.clone());
        Ok(record.map(|record| record.value))
    }

    /// Returns up to `limit` keys and values in order, as the transaction sees them.
    ///
    /// The commit also checks that no key was inserted into the range. If the scan hit its limit,
    /// the check stops at the last key returned, so taking the head of a queue does not conflict
    /// with appends. A range without a `{tag}` is read on all shards, and all of them
    /// participate in the commit.
    ///
    /// # Errors
    /// `Conflict` if an earlier read is no longer valid. Return this error from the closure to
    /// retry the transaction.
    pub async fn scan(
        &self,
        range: impl Into<KeyRange>,
        limit: Option<usize>,
    ) -> Result<Vec<(Key, Value)>, Error> {
        let limit = limit.unwrap_or(usize::MAX);
        if limit == 0 {
            return Ok(vec![]);
        }
        let mut range: KeyRange = range.into();
        // The scan may end anywhere in the range.
        self.reserve(|locks| locks.ranges.insert(&range)).await?;
        let mut found = BTreeMap::new();
        loop {
            // The rest of the range may lie within one tag, which the other shards do not serve.
            let shards = self.client.router().range_shards(&range);
            self.locked().shards.extend(&shards);
            // Each buffered delete may hide one entry.
            let deletes = self.locked().writes.len();
            let wanted = (limit - found.len()).saturating_add(deletes);
            let pages = shards.iter().map(|shard| self.page(*shard, range.clone(), wanted));
            let pages = try_join_all(pages).await?;
            // Results are complete only up to the lowest key at which a page was cut off. Entries
            // after that key are read again.
            let lasts = pages.iter().filter(|page| page.more).filter_map(|page| page.items.last());
            let rest = lasts.map(|last| &last.key).min().map(|last| range.beyond(last, false));
            let end = rest.as_ref().map(|rest: &KeyRange| rest.start.clone());
            let passed = KeyRange { start: range.start.clone(), end: end.or(range.end.clone()) };
            let pages = shards.iter().copied().zip(pages);
            self.locked().take_pages(&passed, limit, pages, &mut found);
            match rest {
                Some(rest) if found.len() < limit => range = rest,
                _ => return Ok(found.into_iter().collect()),
            }
        }
    }

    /// Reserves the keys that `add` lists, if this attempt has a reservation.
    async fn reserve(&self, add: impl FnOnce(&mut LockSet)) -> Result<(), Error> {
        let Some(reserved) = &self.reserved else { return Ok(()) };
        let mut locks = LockSet::default();
        add(&mut locks);
        // The future is boxed because it is large and rarely needed.
        Box::pin(reserved.add(locks)).await.map_err(|error| self.restart(error))
    }

    fn reservation(&self) -> Option<TxnId> {
        self.reserved.as_ref()?.id()
    }

    /// Reads up to `limit` more entries from one shard, if all earlier reads there are still valid.
    async fn page(&self, shard: ShardId, range: KeyRange, limit: usize) -> Result<Page, Error> {
        let (reads, ranges) = {
            let set = self.locked();
            (set.read_set(|other| other == shard, &self.client.router()), set.ranges.on(shard))
        };
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let scan = ScanRequest {
            shard,
            range,
            reverse: false,
            keys_only: false,
            fields: None,
            limit,
            bytes: u32::MAX,
            reads,
            consistency: Consistency::Linearizable,
            view: None,
        };
        let page = self.client.read_page(scan).await.map_err(|error| self.restart(error))?;
        let page = page.map_err(|outcome| self.reject(outcome))?;
        if page.more && page.items.is_empty() {
            return Err(Error::protocol());
        }
        self.locked().moved_to(page.revision, &ranges);
        Ok(page)
    }

    /// Creates or replaces a key at commit time. Size limit errors are reported by the commit.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.put_expiring(key, value, Expiry::Never);
    }

    /// Like [`Self::put`], with a TTL or a lease.
    pub fn put_expiring(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, expiry: Expiry) {
        let value = Value::new(value).map_err(BuildError::from);
        self.write(key, |key| Ok(WriteOp::Set { key, value: value?, expiry }));
    }

    /// Removes a key when the transaction commits.
    pub fn delete(&self, key: impl AsRef<[u8]>) {
        self.write(key, |key| Ok(WriteOp::Delete { key }));
    }

    /// Creates a `FailedPrecondition` error that the closure can return to abort without writing.
    pub fn abort(&self, reason: impl Into<String>) -> Error {
        Error::precondition(reason)
    }

    fn write(&self, key: impl AsRef<[u8]>, make: impl FnOnce(Key) -> Result<WriteOp, BuildError>) {
        let write = || -> Result<WriteOp, Error> { Ok(make(to_key(key)?)?) };
        let mut set = self.locked();
        match write() {
            Ok(write) => {
                let key = write.key().clone();
                set.shards.insert(self.client.router().shard(key.as_bytes()));
                set.writes.insert(key, write);
            }
            Err(error) => set.error = set.error.take().or(Some(error)),
        }
    }

    /// Saves the current records after a read is invalidated, and returns the error for the closure
    /// to propagate.
    fn reject(&self, outcome: Outcome) -> Error {
        let mut set = self.locked();
        match set.after_conflict(outcome) {
            Ok(present) => set.changed = Some(present),
            Err(error) => return error,
        }
        Error::new(ErrorKind::Conflict, "data read by the transaction has changed")
    }

    /// Converts the error of a read that a reshard has interrupted, so that the closure runs again.
    fn restart(&self, error: Error) -> Error {
        if !error.is_resharded() {
            return error;
        }
        self.locked().changed = Some(CurrentRecords::new());
        Error::new(ErrorKind::Conflict, "the shard count has changed during the transaction")
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the keys that the next attempt will probably use.
    pub(super) fn footprint(&self, returned: &CurrentRecords) -> LockSet {
        self.locked().footprint(returned)
    }

    /// Takes the conflict that ended this attempt.
    pub(super) fn take_conflict(&self) -> Option<Error> {
        self.locked().conflict.take()
    }

    /// Takes the current records if an earlier read was invalidated.
    ///
    /// A closure may fail because its reads on different shards contradict each other, so those
    /// reads are validated first. If the validation cannot run, the closure's error stands.
    pub(super) async fn take_changed(&self, has_failed: bool) -> Option<CurrentRecords> {
        let router = &self.client.router();
        let reads = {
            let mut set = self.locked();
            if set.changed.is_some() || !has_failed {
                return set.changed.take();
            }
            set.read_set(|_| true, router)
        };
        if reads.windows(2).all(|pair| pair[0].shard(router) == pair[1].shard(router)) {
            return None;
        }
        let client = self.client.without_idempotency_key();
        let reservation = self.reservation();
        let validate = Transact { reads, return_values: true, reservation, ..Transact::default() };
        let validated = Box::pin(client.commit(validate)).await;
        self.retry_on_conflict(validated).ok()?.err()
    }

    /// Commits the closure's writes. On conflict, the inner `Err` holds the current records.
    pub(super) async fn commit(&self) -> Result<Result<Revision, CurrentRecords>, Error> {
        if self.client.has_idempotency_key() {
            return Err(Error::invalid(
                "a transaction closure with an idempotency key must state its arguments: use \
                 `transact_once` (`transactOnce` in JavaScript)",
            ));
        }
        let transact = self.build()?;
        if transact.then.is_empty() {
            let set = self.locked();
            // On a single shard, each read validated the earlier ones, so together they form a
            // consistent view. Records returned by a conflict still need validation.
            let is_view = set.shards.len() < 2 && set.present.is_empty();
            if is_view || transact.reads.is_empty() {
                return Ok(Ok(set.revision));
            }
        }
        self.retry_on_conflict(self.client.commit(transact).await.map(|commit| commit.revision))
    }

    /// Returns the closure's reads and writes.
    pub(super) fn build(&self) -> Result<Transact, Error> {
        let mut set = self.locked();
        if let Some(error) = set.error.take() {
            return Err(error);
        }
        let then = set.writes.values().cloned().map(Into::into).collect();
        let reads = set.read_set(|_| true, &self.client.router());
        if reads.is_empty() && set.writes.is_empty() {
            return Ok(Transact::default());
        }
        let reservation = self.reservation();
        Ok(Transact { return_values: !reads.is_empty(), reads, then, otherwise: None, reservation })
    }

    /// Converts a commit's conflict into the current records for the next attempt.
    pub(super) fn retry_on_conflict<T>(
        &self,
        committed: Result<T, Error>,
    ) -> Result<Result<T, CurrentRecords>, Error> {
        let error = match committed {
            Ok(committed) => return Ok(Ok(committed)),
            Err(error) if error.is_resharded() => return Ok(Err(CurrentRecords::new())),
            Err(error) => error,
        };
        let outcome = match (error.revision(), error.refusal()) {
            (Some(revision), _) => {
                Outcome::Conflict { revision, conflicts: error.conflicts().to_vec() }
            }
            (_, Some(refusal)) => Outcome::Refused(refusal.clone()),
            _ => return Err(error),
        };
        Ok(Err(self.locked().after_conflict(outcome)?))
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}
