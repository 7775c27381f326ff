//! [`LockWaiters`]: the single-shard requests that wait for cross-shard locks.
//!
//! Such a request holds no reservation. It does not starve because younger attempts wait for it
//! here before they read or prepare. Out of scope: the waiting itself (`cross_shard/locks.rs`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aspen_core::ids::{Owner, Timestamp, TxnId};
use aspen_core::sync::Mutex;
use aspen_core::two_phase::Locks;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How often younger attempts may block a single-shard request before all new ones wait for it.
const LOCK_OVERTAKES_MAX: u32 = 2;

/// A waiter's priority, and a number that makes it unique.
pub type WaiterId = (Timestamp, u64);

/// The blocked requests of one replica.
#[derive(Default)]
pub struct LockWaiters {
    blocked: Mutex<BTreeMap<WaiterId, Blocked>>,
    count: AtomicU64,
    /// Signaled when a request has had its retry.
    pub retried: Notify,
}

struct Blocked {
    by: TxnId,
    /// The owner of that attempt, unless it had already finished.
    owner: Option<Owner>,
    /// How often a younger attempt has blocked the request.
    overtakes: u32,
    deadline: Option<Instant>,
}

impl LockWaiters {
    /// Returns the id for a request that has been blocked for the first time.
    pub fn new_id(&self, priority: Timestamp) -> WaiterId {
        (priority, self.count.fetch_add(1, Ordering::Relaxed))
    }

    /// Records that a request waits for an attempt.
    pub fn block(&self, id: WaiterId, by: TxnId, owner: Option<Owner>) {
        let mut blocked = self.blocked.lock();
        let overtakes =
            blocked.get(&id).map_or(0, |it| it.overtakes + u32::from(by.started > id.0));
        blocked.insert(id, Blocked { by, owner, overtakes, deadline: None });
        self.retried.notify_waiters();
    }

    /// Records that a request has ended.
    pub fn remove(&self, id: WaiterId) {
        self.blocked.lock().remove(&id);
        self.retried.notify_waiters();
    }

    /// Returns until when an attempt of `owner` waits for a request that is older than `priority`.
    /// That request is about to retry, or needs several locks that are never free together. It
    /// gets `limit` for each retry, and delays only the owner that has blocked it. Without an
    /// `owner`, the attempt waits for every such request.
    pub fn ahead_until(
        &self,
        priority: Timestamp,
        owner: Option<Owner>,
        locks: &Locks,
        limit: Duration,
    ) -> Option<Instant> {
        let now = Instant::now();
        let mut blocked = self.blocked.lock();
        let older = blocked.range_mut(..(priority, 0)).map(|(_, waiter)| waiter);
        let ahead = older
            .filter(|it| it.owner.is_none() || owner.is_none() || it.owner == owner)
            .filter(|it| locks.prepared(&it.by).is_none() || it.overtakes >= LOCK_OVERTAKES_MAX);
        ahead.map(|it| *it.deadline.get_or_insert(now + limit)).max().filter(|it| *it > now)
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::ShardId;

    use super::*;

    #[tokio::test]
    async fn waiter_has_one_deadline_per_retry_and_delays_only_its_blocker() {
        let waiters = LockWaiters::default();
        let locks = Locks::default();
        let ahead =
            |owner, limit| waiters.ahead_until(Timestamp::new(3), Some(owner), &locks, limit);
        let hour = Duration::from_secs(3_600);
        let blocker = Owner::new(1);
        let by = TxnId { started: Timestamp::new(1), coordinator: ShardId::new(0), nonce: 1 };
        let id = waiters.new_id(Timestamp::new(2));
        waiters.block(id, by, Some(blocker));
        assert_eq!(ahead(blocker, Duration::ZERO), None);
        assert_eq!(ahead(blocker, hour), None, "the deadline has passed");
        waiters.block(id, by, Some(blocker));
        let deadline = ahead(blocker, hour).unwrap();
        assert_eq!(ahead(blocker, hour * 2), Some(deadline));
        assert_eq!(ahead(Owner::new(2), hour), None);
        assert_eq!(waiters.ahead_until(Timestamp::new(3), None, &locks, hour), Some(deadline));
    }
}
