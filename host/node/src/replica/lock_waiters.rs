//! [`LockWaiters`]: the single-shard requests that wait for cross-shard locks.
//!
//! Such a request holds no reservation. It does not starve because younger attempts wait for it
//! here before they read or prepare. Out of scope: the waiting itself (`cross_shard/locks.rs`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use aspen_core::ids::{Timestamp, TxnId};
use aspen_core::sync::Mutex;
use aspen_core::two_phase::Locks;
use tokio::sync::Notify;

use crate::limits::LOCK_OVERTAKES_MAX;

/// A waiter's priority, and a number that makes it unique.
pub type WaiterId = (Timestamp, u64);

/// The blocked requests of one replica.
#[derive(Default)]
pub struct LockWaiters {
    /// The attempt that each request last waited for, and how often a younger one has blocked it.
    blocked: Mutex<BTreeMap<WaiterId, (TxnId, u32)>>,
    count: AtomicU64,
    /// Signaled when a request has had its retry.
    pub retried: Notify,
}

impl LockWaiters {
    /// Returns the id for a request that has been blocked for the first time.
    pub fn new_id(&self, priority: Timestamp) -> WaiterId {
        (priority, self.count.fetch_add(1, Ordering::Relaxed))
    }

    /// Records that a request waits for an attempt.
    pub fn block(&self, id: WaiterId, by: TxnId) {
        let mut blocked = self.blocked.lock();
        let overtakes = blocked.get(&id).map_or(0, |it| it.1 + u32::from(by.started > id.0));
        blocked.insert(id, (by, overtakes));
        self.retried.notify_waiters();
    }

    /// Records that a request has ended.
    pub fn remove(&self, id: WaiterId) {
        self.blocked.lock().remove(&id);
        self.retried.notify_waiters();
    }

    /// True if a request that is older than `priority` is about to retry, or needs several locks
    /// that are never free at the same time.
    pub fn is_ahead_of(&self, priority: Timestamp, locks: &Locks) -> bool {
        let blocked = self.blocked.lock();
        let mut older = blocked.range(..(priority, 0)).map(|(_, waiter)| waiter);
        older
            .any(|(by, overtakes)| locks.prepared(by).is_none() || *overtakes >= LOCK_OVERTAKES_MAX)
    }
}
