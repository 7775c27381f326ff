//! [`WriteThrottle`]: backpressure on a shard's clients while a reshard or a learner is behind.
//!
//! Guarantees that writes are admitted in their order of arrival, and that a limit ends by itself,
//! so a job that is stuck does not stop the shard. It affects no outcome.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aspen_core::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::limits::POLL_INTERVAL;

/// A batch above a throttle's limit delays later writes by at most this many periods.
const THROTTLE_DEBT_PERIODS_MAX: u64 = 10;

/// A limit on one replica's writes.
#[derive(Default)]
pub struct WriteThrottle {
    /// The number of further writes to admit, and when that limit ends. A batch may overdraw it.
    limit: Mutex<Option<(i64, Instant)>>,
    admitted: AtomicU64,
    queue: tokio::sync::Mutex<()>,
}

impl WriteThrottle {
    /// Admits only `writes` more writes during the next `time`.
    pub fn limit(&self, writes: u64, time: Duration) {
        *self.limit.lock() = Some((0i64.saturating_add_unsigned(writes), Instant::now() + time));
    }

    /// Like [`Self::limit`], but deducts the writes by which the current limit was exceeded.
    pub fn renew(&self, writes: u64, time: Duration) {
        let mut limit = self.limit.lock();
        let least = 0i64.saturating_sub_unsigned(writes.saturating_mul(THROTTLE_DEBT_PERIODS_MAX));
        let overdrawn = limit.map_or(0, |(left, _)| left.clamp(least, 0));
        *limit = Some((overdrawn.saturating_add_unsigned(writes), Instant::now() + time));
    }

    /// Returns the number of writes that all limits so far have admitted.
    pub fn admitted(&self) -> u64 {
        self.admitted.load(Ordering::Relaxed)
    }

    /// Ends the limit.
    pub fn lift(&self) {
        *self.limit.lock() = None;
    }

    /// True if the clients have used up the limit.
    pub fn is_reached(&self) -> bool {
        self.limit.lock().is_some_and(|(left, _)| left <= 0)
    }

    /// True while there is a limit.
    pub fn is_on(&self) -> bool {
        let mut limit = self.limit.lock();
        limit.take_if(|(_, until)| *until <= Instant::now());
        limit.is_some()
    }

    /// Waits until a batch may be proposed. It may exceed what is left of the limit.
    pub async fn admit(&self, writes: u64) {
        let _turn = self.queue.lock().await;
        while self.is_on() {
            if let Some((left @ 1.., _)) = &mut *self.limit.lock() {
                *left = left.saturating_sub_unsigned(writes);
                self.admitted.fetch_add(writes, Ordering::Relaxed);
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn writes_wait_for_the_next_limit_or_the_end_of_this_one() {
        let throttle = WriteThrottle::default();
        let is_admitted = |writes| throttle.admit(writes).now_or_never().is_some();
        let hour = Duration::from_secs(3_600);
        assert!(is_admitted(1_000));
        throttle.limit(3, hour);
        assert_eq!([2, 5, 1].map(is_admitted), [true, true, false]);
        throttle.renew(4, hour);
        assert_eq!((is_admitted(1), throttle.admitted()), (false, 7));
        throttle.renew(1, hour);
        assert!(is_admitted(1_000));
        let is_paid = |_: &u64| {
            throttle.renew(1, hour);
            is_admitted(1)
        };
        assert_eq!((0..1_000).find(is_paid), Some(THROTTLE_DEBT_PERIODS_MAX));
        throttle.limit(1, hour);
        assert_eq!([1, 1].map(is_admitted), [true, false]);
        assert!(throttle.is_reached());
        throttle.lift();
        assert!(is_admitted(1) && !throttle.is_reached());
        throttle.limit(0, Duration::ZERO);
        assert!(is_admitted(1) && !throttle.is_on());
    }
}
