//! The rate limiter for a node's background I/O: flushes, snapshots, vacuums and log segment
//! rewrites. It leaves disk and CPU capacity for requests.
//!
//! The throttle is a token bucket that counts bytes. It refills at [`THROTTLE_BYTES_PER_SECOND`],
//! plus [`THROTTLE_WRITE_CREDIT`] bytes for every byte appended to the Raft log, so background work
//! speeds up with the write load that causes it.
//!
//! Guarantees that requests are granted in order, and that a boost (a temporary suspension of
//! throttling) releases all waiting requests within one [`THROTTLE_TICK`]. A boost applies to the
//! whole node, because a paused task may hold a thread or a lock that the urgent task needs.
//! A [`Yielder`] additionally lets request threads use a background task's core.
//! Out of scope: single calls that cannot be paused, such as a SQLite commit or the deletion of a
//! file.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aspen_core::sync::Mutex;

use crate::limits::THROTTLE_TICK;
use crate::space::SpaceBudget;

/// Base rate limit for a node's background I/O. At this rate, background work uses roughly a tenth
/// of a CPU core.
const THROTTLE_BYTES_PER_SECOND: u64 = 32 << 20;

/// Number of additional bytes of background I/O allowed for each byte appended to the Raft log.
/// This covers the flushes, snapshots, vacuums and log rewrites that the write later causes.
const THROTTLE_WRITE_CREDIT: u64 = 16;

/// Maximum I/O budget that the throttle accumulates while idle. It covers about two polling
/// intervals, so no budget is lost when a task wakes up late.
const THROTTLE_BURST_BYTES: u64 = 128 << 10;

/// Time that a flush or a copy of the state runs before it yields its core to other threads. At
/// four times this interval, about half of the gain in request throughput is lost.
const YIELD_INTERVAL: Duration = Duration::from_micros(50);

/// Limits the rate and disk space of one node's background I/O. Clones share the same budget.
#[derive(Clone, Debug)]
pub struct IoThrottle(Arc<Mutex<Bucket>>, SpaceBudget);

/// A guard that suspends throttling until it is dropped.
#[must_use]
pub struct Boost(IoThrottle);

/// A position in the throttle's queue. The default value is always granted.
#[derive(Clone, Copy, Default)]
pub struct Reservation(u64);

/// Makes a CPU-bound background task yield its core to other runnable threads.
///
/// A request passes through several threads, and each could otherwise wait a whole time slice for
/// the task. A lower priority has the same effect, but an unprivileged thread cannot undo it, and
/// would starve on a busy machine. A task spends at most a quarter of its time in yields.
pub struct Yielder {
    started: Instant,
    resumed: Instant,
    /// The total time spent in yields.
    yielded: Duration,
}

#[derive(Debug)]
struct Bucket {
    /// Total number of bytes requested.
    requested: u64,
    /// Total number of bytes granted. Any excess over `requested` is available immediately.
    granted: u64,
    refilled_at: Instant,
    /// The number of live [`Boost`] guards.
    boosts: usize,
    boosted_until: Instant,
}

impl IoThrottle {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Bucket::new(Instant::now()))), SpaceBudget::default())
    }

    /// Returns a throttle that never pauses, for offline work.
    pub fn unlimited() -> Self {
        let bucket = Bucket { boosts: 1, ..Bucket::new(Instant::now()) };
        Self(Arc::new(Mutex::new(bucket)), SpaceBudget::default())
    }

    /// Returns the disk space that the node's snapshots and vacuums share.
    pub fn space(&self) -> &SpaceBudget {
        &self.1
    }

    /// Blocks until `bytes` are granted. The simulator's only thread cannot block, so a simulated
    /// task waits at its next call to `drain` instead.
    pub(crate) fn acquire(&self, bytes: u64) {
        let reservation = self.reserve(bytes);
        while !cfg!(madsim) && !self.is_granted(reservation) {
            std::thread::sleep(THROTTLE_TICK);
        }
    }

    /// Waits in simulated time until all earlier requests are granted.
    #[cfg(madsim)]
    pub(crate) async fn drain(&self) {
        let reservation = self.reserve(0);
        while !self.is_granted(reservation) {
            madsim::time::sleep(THROTTLE_TICK).await;
        }
    }

    /// Requests `bytes` without blocking, for a caller that has other work to do.
    pub(crate) fn reserve(&self, bytes: u64) -> Reservation {
        self.0.lock().reserve(bytes, Instant::now())
    }

    pub(crate) fn is_granted(&self, reservation: Reservation) -> bool {
        self.0.lock().is_granted(reservation, Instant::now())
    }

    /// Raises the budget in proportion to `bytes` appended to the Raft log.
    pub(crate) fn credit(&self, bytes: u64) {
        self.0.lock().credit(bytes);
    }

    /// Suspends throttling while the caller waits for background work.
    pub(crate) fn boost(&self) -> Boost {
        self.0.lock().boosts += 1;
        Boost(self.clone())
    }

    /// Suspends throttling for `duration`, on behalf of a caller that polls for the result.
    pub(crate) fn boost_for(&self, duration: Duration) {
        let mut bucket = self.0.lock();
        bucket.boosted_until = bucket.boosted_until.max(Instant::now() + duration);
    }

    pub(crate) fn is_boosted(&self) -> bool {
        self.0.lock().is_boosted(Instant::now())
    }
}

impl Drop for Boost {
    fn drop(&mut self) {
        self.0.0.lock().boosts -= 1;
    }
}

impl Yielder {
    pub fn new() -> Self {
        let now = Instant::now();
        Self { started: now, resumed: now, yielded: Duration::ZERO }
    }

    /// Yields at most once per [`YIELD_INTERVAL`]. Returns at once if no other thread is runnable.
    pub fn yield_if_due(&mut self) {
        self.pause_if_due(Instant::now(), || {
            std::thread::yield_now();
            Instant::now()
        });
    }

    /// `pause` returns the time at which the task resumes.
    fn pause_if_due(&mut self, now: Instant, pause: impl FnOnce() -> Instant) {
        if now - self.resumed >= YIELD_INTERVAL && now - self.started >= 4 * self.yielded {
            self.resumed = pause();
            self.yielded += self.resumed - now;
        }
    }
}

impl Bucket {
    fn new(now: Instant) -> Self {
        let granted = THROTTLE_BURST_BYTES;
        Self { requested: 0, granted, refilled_at: now, boosts: 0, boosted_until: now }
    }

    fn reserve(&mut self, bytes: u64, now: Instant) -> Reservation {
        self.refill(now);
        if !self.is_boosted(now) {
            self.requested += bytes;
        }
        Reservation(self.requested)
    }

    fn is_granted(&mut self, reservation: Reservation, now: Instant) -> bool {
        self.refill(now);
        reservation.0 <= self.granted
    }

    fn is_boosted(&self, now: Instant) -> bool {
        self.boosts > 0 || now < self.boosted_until
    }

    fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.refilled_at);
        self.refilled_at = now;
        let earned = (elapsed.as_secs_f64() * THROTTLE_BYTES_PER_SECOND as f64) as u64;
        self.grant(if self.is_boosted(now) { u64::MAX } else { earned }, THROTTLE_BURST_BYTES);
    }

    fn credit(&mut self, appended: u64) {
        let earned = appended * THROTTLE_WRITE_CREDIT;
        self.grant(earned, earned + THROTTLE_BURST_BYTES);
    }

    /// Grants `bytes`, but does not raise the unused budget above `unused_max`.
    fn grant(&mut self, bytes: u64, unused_max: u64) {
        self.granted += bytes.min((self.requested + unused_max).saturating_sub(self.granted));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const YEAR_OF_BYTES: u64 = 365 * 86_400 * THROTTLE_BYTES_PER_SECOND;

    #[test]
    fn storage_throttle_grants_requests_in_order_at_the_base_rate() {
        let start = Instant::now();
        let mut bucket = Bucket::new(start);
        let queue = [THROTTLE_BYTES_PER_SECOND; 2].map(|bytes| bucket.reserve(bytes, start));
        let granted = [0, 1, 2].map(|n| queue.map(|it| bucket.is_granted(it, start + n * SECOND)));
        assert_eq!(granted, [[false, false], [true, false], [true, true]]);
    }

    #[test]
    fn storage_yielding_task_keeps_most_of_a_busy_core() {
        // Returns the time that one second of work takes if each yield lasts `pause`.
        let duration = |pause: Duration| {
            let mut yielder = Yielder::new();
            let mut now = yielder.started;
            for _ in 0..100_000 {
                now += SECOND / 100_000;
                yielder.pause_if_due(now, || {
                    now += pause;
                    now
                });
            }
            (now - yielder.started).as_millis()
        };
        assert_eq!(duration(YIELD_INTERVAL / 10), 1100, "short yields are never skipped");
        assert!((1333..=1338).contains(&duration(Duration::from_millis(4))));
    }

    #[test]
    fn storage_idle_throttle_accumulates_only_one_burst() {
        let mut bucket = Bucket::new(Instant::now());
        (0..1_000_000).for_each(|_| bucket.credit(1));
        let later = Instant::now() + 100 * SECOND;
        let queue = [THROTTLE_BURST_BYTES; 2].map(|bytes| bucket.reserve(bytes, later));
        assert_eq!(queue.map(|it| bucket.is_granted(it, later)), [true, false]);
    }

    #[test]
    fn storage_throttle_keeps_up_with_any_write_rate() {
        let now = Instant::now();
        let mut bucket = Bucket::new(now);
        for _ in 0..100 {
            let reservation = bucket.reserve(THROTTLE_WRITE_CREDIT << 20, now);
            assert!(!bucket.is_granted(reservation, now));
            bucket.credit(1 << 20);
            assert!(bucket.is_granted(reservation, now));
        }
    }

    #[test]
    fn storage_boost_releases_a_blocked_thread_on_its_own_node_only() {
        let throttle = IoThrottle::new();
        let other = IoThrottle::new();
        let clone = throttle.clone();
        let blocked = std::thread::spawn(move || clone.acquire(YEAR_OF_BYTES));
        while throttle.is_granted(throttle.reserve(0)) {
            std::thread::yield_now();
        }
        let boost = throttle.boost();
        blocked.join().unwrap();
        throttle.acquire(YEAR_OF_BYTES);
        assert!(!other.is_granted(other.reserve(YEAR_OF_BYTES)));
        drop(boost);
        assert!(throttle.is_granted(throttle.reserve(1)), "boosted work leaves no debt");
        assert!(!throttle.is_granted(throttle.reserve(YEAR_OF_BYTES)));
    }

    #[test]
    fn storage_timed_boost_expires() {
        let throttle = IoThrottle::new();
        let start = Instant::now();
        throttle.boost_for(10 * SECOND);
        throttle.boost_for(SECOND);
        assert!(throttle.0.lock().is_boosted(start + 9 * SECOND));
        assert!(!throttle.0.lock().is_boosted(Instant::now() + 10 * SECOND));
    }
}
