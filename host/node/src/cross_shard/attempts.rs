//! Tracks the cross-shard transactions that this node drives, and controls when new transactions
//! may start.
//!
//! Guarantees that an attempt is tracked from its first message to its last, and that a shard
//! coordinates no new attempts while a view has placed a hold on it. The shards therefore have no
//! locks once in-flight attempts finish. Holds expire automatically and are best effort: another
//! node that believes it is the leader can still start an attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::{ShardId, TxnId, ViewId};
use aspen_core::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

/// This node's transaction attempts.
#[derive(Default)]
pub struct Attempts {
    inner: Mutex<Inner>,
    /// Signaled when an attempt or a hold ends.
    changed: Notify,
}

#[derive(Default)]
struct Inner {
    attempts: BTreeSet<TxnId>,
    /// Transactions that have committed on every shard, whose decisions the coordinator's shard may
    /// discard.
    done: BTreeMap<ShardId, Vec<TxnId>>,
    /// Shards that may not coordinate new transactions while a snapshot read is starting. Each maps
    /// to the ID of that read and the time at which the restriction expires.
    held: BTreeMap<ShardId, (ViewId, Instant)>,
}

/// Removes an attempt from [`Attempts`] on drop.
pub struct AttemptGuard {
    attempts: Arc<Attempts>,
    txn: TxnId,
}

impl AttemptGuard {
    /// Records that every shard has applied the transaction's decision.
    pub fn mark_done(&self) {
        self.attempts.inner().done.entry(self.txn.coordinator).or_default().push(self.txn);
    }
}

impl Drop for AttemptGuard {
    fn drop(&mut self) {
        self.attempts.inner().attempts.remove(&self.txn);
        self.attempts.changed.notify_waiters();
    }
}

impl Attempts {
    /// Begins an attempt, first waiting for any hold on the coordinator's shard to be released.
    pub async fn begin(self: &Arc<Self>, txn: TxnId) -> AttemptGuard {
        loop {
            // Subscribe before checking, so that no notification is missed.
            let changed = self.changed.notified();
            let Some(until) = self.try_begin(txn) else {
                return AttemptGuard { attempts: self.clone(), txn };
            };
            // Check again after either a timeout or a change.
            let _ = tokio::time::timeout(left(until), changed).await;
        }
    }

    /// Returns true if an attempt is in flight.
    pub fn has(&self, txn: &TxnId) -> bool {
        self.inner().attempts.contains(txn)
    }

    /// Registers an attempt, or returns the hold's expiration time if its shard is held.
    fn try_begin(&self, txn: TxnId) -> Option<Instant> {
        let mut inner = self.inner();
        let until = inner.held.get(&txn.coordinator).map(|(_, until)| *until);
        if let Some(until) = until.filter(|until| Instant::now() < *until) {
            return Some(until);
        }
        inner.attempts.insert(txn);
        None
    }

    /// Takes the transactions whose decisions the coordinator's shard may discard.
    pub fn take_done(&self, shard: ShardId) -> Vec<TxnId> {
        self.inner().done.remove(&shard).unwrap_or_default()
    }

    /// Blocks `shard` from coordinating new attempts until `until`. Waits for its in-flight
    /// attempts to finish, with `patience` as the deadline.
    pub async fn hold(&self, shard: ShardId, view: ViewId, until: Instant, patience: Instant) {
        self.inner().held.insert(shard, (view, until));
        loop {
            let changed = self.changed.notified();
            let is_busy = self.inner().attempts.iter().any(|txn| txn.coordinator == shard);
            if !is_busy || tokio::time::timeout(left(patience), changed).await.is_err() {
                return;
            }
        }
    }

    /// Releases the hold that `view` placed on `shard`.
    pub fn release(&self, shard: ShardId, view: ViewId) {
        let mut inner = self.inner();
        if inner.held.get(&shard).is_some_and(|(of, _)| *of == view) {
            inner.held.remove(&shard);
            self.changed.notify_waiters();
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

fn left(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hold_waits_for_the_attempts_of_its_shard() {
        let attempts = Arc::new(Attempts::default());
        let coordinator = ShardId::new(0);
        let attempt =
            attempts.begin(TxnId { started: Default::default(), coordinator, nonce: 1 }).await;
        let late = Instant::now() + Duration::from_secs(3_600);
        let mut hold = Box::pin(attempts.hold(coordinator, ViewId::new(1), late, late));
        assert!(tokio::time::timeout(Duration::from_millis(50), &mut hold).await.is_err());
        drop(attempt);
        hold.await;
    }
}
