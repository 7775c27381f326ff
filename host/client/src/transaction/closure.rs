//! Transaction closures, which are retried until they commit without a conflict.
//!
//! Guarantees that only one attempt commits. Retries back off with jitter so that clients
//! contending for a key make progress. That does not help against writers that never conflict, such
//! as functions, so later attempts reserve their keys. Out of scope: individual attempts
//! (`attempt.rs`).

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::time::Duration;

use aspen_core::ids::Revision;
use aspen_core::transaction::Fingerprint;
use aspen_core::two_phase::LockSet;
use aspen_net::Backoff;
use bytes::Bytes;

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::reservation::{Reservation, ReservationEnd};
use crate::transaction::attempt::Transaction;
use crate::transaction::read_write_set::CurrentRecords;

/// Maximum number of attempts per transaction. With 64 clients contending for one key and jittered
/// backoff alone, the worst case is about 30 attempts.
const ATTEMPTS_MAX: u32 = 200;

/// The number of attempts before a transaction reserves its keys. The backoff has then reached
/// [`PAUSE_MAX`]. A reservation costs two log entries per shard, and delays other writers.
const OPTIMISTIC_ATTEMPTS: u32 = 8;

/// An attempt that outlasts its reservation has delayed other writers for nothing. The next
/// reservation then waits until the number of attempts has grown by this factor.
const EXPIRED_BACKOFF_FACTOR: u32 = 4;

/// Initial backoff limit. It doubles with each attempt, up to [`PAUSE_MAX`]. The client waits a
/// random fraction of it ("full jitter": Brooker, "Exponential Backoff and Jitter", 2015).
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// See [`PAUSE_MIN`].
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The result of a closure whose transaction committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionReply<T> {
    /// The value that the closure returned.
    pub value: T,
    /// The commit revision or, for a read-only transaction, a revision at which all reads are
    /// valid.
    pub revision: Revision,
    /// The number of times the closure ran.
    pub attempts: u32,
}

impl Client {
    /// Runs `work` until it commits without a conflict.
    ///
    /// `work` may run several times. It should read and write only through its [`Transaction`], and
    /// propagate errors. Its reads on different shards may be inconsistent; it then runs again,
    /// even if it returned an error.
    ///
    /// After eight conflicts, an attempt reserves the keys that it reads, for up to 2 s. Other
    /// writes to them wait meanwhile. This applies only to keys that the client may write.
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client)
    /// # -> Result<(), aspen_client::Error> {
    /// let done = client.transact(|t| async move {
    ///     let count = t.get("count").await?.map_or(0, |value| value.as_bytes()[0]);
    ///     t.put("count", [count + 1]);
    ///     Ok(count + 1)
    /// });
    /// println!("now {}", done.await?.value);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Any error that `work` returns, or `Conflict` if all 200 attempts conflict. `OutcomeUnknown`
    /// if the write may have been applied.
    pub async fn transact<T, F, W>(&self, work: W) -> Result<TransactionReply<T>, Error>
    where
        W: Fn(Transaction) -> F,
        F: Future<Output = Result<T, Error>>,
    {
        let mut attempts = self.attempts();
        loop {
            let transaction = attempts.begin().await?;
            let result = work(transaction.clone()).await;
            if let Some(reply) = attempts.end(&transaction, result).await? {
                return Ok(reply);
            }
        }
    }

    /// Like [`Self::transact`], for a client [with an idempotency key](Self::with_idempotency_key).
    ///
    /// A closure may read and write different data each time, so `arguments` identifies the
    /// request. The closure's result, at most 64 KiB, is stored with the commit. A repeat runs
    /// `work`, discards its writes and its result or error, and returns the stored result.
    ///
    /// # Errors
    /// `IdempotencyMismatch` if the key was used with other arguments, and `InvalidArgument` if the
    /// client has no key. Otherwise the same as [`Self::transact`].
    pub async fn transact_once<T, F, W>(
        &self,
        arguments: impl AsRef<[u8]>,
        work: W,
    ) -> Result<TransactionReply<Bytes>, Error>
    where
        T: Into<Bytes>,
        W: Fn(Transaction) -> F,
        F: Future<Output = Result<T, Error>>,
    {
        let mut attempts = self.attempts();
        loop {
            let transaction = attempts.begin().await?;
            let result = work(transaction.clone()).await.map(Into::into);
            if let Some(reply) = attempts.end_once(&transaction, arguments.as_ref(), result).await?
            {
                return reply;
            }
        }
    }

    /// Returns a caller-driven retry loop, for language bindings that cannot pass a Rust closure.
    pub fn attempts(&self) -> Attempts {
        let backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        Attempts {
            client: self.clone(),
            known: BTreeMap::new(),
            conflict: None,
            footprint: LockSet::default(),
            reservation: None,
            reserves_after: OPTIMISTIC_ATTEMPTS,
            backoff,
            started: 0,
        }
    }
}

/// A transaction's retry state; see [`Client::attempts`].
pub struct Attempts {
    client: Client,
    /// The records returned by the last conflict.
    known: CurrentRecords,
    /// The last conflict, which names the contended keys.
    conflict: Option<Error>,
    /// What the last attempt read and wrote.
    footprint: LockSet,
    /// The reservation of the running attempt.
    reservation: Option<Reservation>,
    /// The number of attempts after which the next one reserves its keys.
    reserves_after: u32,
    backoff: Backoff,
    started: u32,
}

impl Attempts {
    /// Starts the next attempt, backing off first after a conflict.
    pub async fn begin(&mut self) -> Result<Transaction, Error> {
        // The caller may have abandoned the last attempt.
        self.release().await;
        if self.started > 0 {
            let pause = self.backoff.pause();
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.0..1.0))).await;
        }
        if self.started >= ATTEMPTS_MAX {
            let reason = format!(
                "transaction failed on all {ATTEMPTS_MAX} attempts (a closure can reserve hot keys \
                 only briefly, and only if it may write them; shorten it, read them from a \
                 snapshot, or update them with a function)"
            );
            return Err(match self.conflict.take() {
                Some(conflict) => conflict.context(&reason),
                None => Error::new(ErrorKind::Conflict, reason),
            });
        }
        // After a longer backoff, the records from the last conflict are probably outdated. Reusing
        // them would make every attempt fail for as long as another client keeps writing.
        if self.started > 1 {
            self.known.clear();
        }

        let client = self.client.pinned();
        if self.started >= self.reserves_after {
            self.reservation = Some(Reservation::new(&client, std::mem::take(&mut self.footprint)));
        }
        self.started += 1;
        let reserved = self.reservation.as_ref().map(Reservation::keys);
        Ok(Transaction::new(client, std::mem::take(&mut self.known), reserved))
    }

    /// Finishes an attempt, given the result of the application's code. Returns `None` if the
    /// attempt's reads were invalidated, in which case the caller should retry regardless of that
    /// result.
    pub async fn end<T>(
        &mut self,
        transaction: &Transaction,
        result: Result<T, Error>,
    ) -> Result<Option<TransactionReply<T>>, Error> {
        let ended = self.commit(transaction, result).await;
        self.release().await;
        ended
    }

    async fn commit<T>(
        &mut self,
        transaction: &Transaction,
        result: Result<T, Error>,
    ) -> Result<Option<TransactionReply<T>>, Error> {
        let attempts = self.started;
        let changed = transaction.take_changed(result.is_err()).await;
        let ended = match (changed, result) {
            (Some(changed), _) => Err(changed),
            (None, Err(error)) => return Err(error),
            (None, Ok(value)) => transaction.commit().await?.map(|revision| (value, revision)),
        };
        Ok(match ended {
            Ok((value, revision)) => Some(TransactionReply { value, revision, attempts }),
            Err(now) => {
                self.record_conflict(transaction, now);
                None
            }
        })
    }

    /// Like [`Self::end`], for [`Client::transact_once`]. The closure's error is returned as the
    /// inner `Err` if no earlier request has used the idempotency key.
    pub async fn end_once<E>(
        &mut self,
        transaction: &Transaction,
        arguments: &[u8],
        result: Result<Bytes, E>,
    ) -> Result<Option<Result<TransactionReply<Bytes>, E>>, Error> {
        let ended = self.commit_once(transaction, arguments, result).await;
        self.release().await;
        ended
    }

    async fn commit_once<E>(
        &mut self,
        transaction: &Transaction,
        arguments: &[u8],
        result: Result<Bytes, E>,
    ) -> Result<Option<Result<TransactionReply<Bytes>, E>>, Error> {
        let attempts = self.started;
        let arguments = Fingerprint::of(&("closure", arguments));
        let changed = transaction.take_changed(result.is_err()).await;
        let ended = match (changed, result) {
            (Some(changed), _) => Err(changed),
            // The first request's own writes may be the reason that this one failed.
            (None, Err(error)) => Ok(self.client.recall(arguments).await?.ok_or(error)),
            (None, Ok(result)) => {
                let committed =
                    transaction.client().commit_once(transaction.build()?, arguments, result);
                transaction.retry_on_conflict(committed.await)?.map(Ok)
            }
        };
        let reply = |(revision, value)| TransactionReply { value, revision, attempts };
        let ended = ended.map_err(|now| self.record_conflict(transaction, now));
        Ok(ended.ok().map(|first| first.map(reply)))
    }

    fn record_conflict(&mut self, transaction: &Transaction, now: CurrentRecords) {
        self.footprint = transaction.footprint(&now);
        self.known = now;
        self.conflict = transaction.take_conflict();
    }

    /// Releases the reservation of the last attempt, if it had one.
    async fn release(&mut self) {
        if let Some(reservation) = self.reservation.take()
            && reservation.release().await == ReservationEnd::Expired
        {
            self.reserves_after = self.started * EXPIRED_BACKOFF_FACTOR;
        }
    }
}

impl fmt::Debug for Attempts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempts").field("started", &self.started).finish_non_exhaustive()
    }
}
