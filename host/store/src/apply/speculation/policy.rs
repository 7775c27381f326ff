//! Decides whether a batch is worth running in parallel, and on how many threads.
//!
//! These decisions depend on the clock and on the machine. They affect only speed.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::limits::SPECULATION_THREADS;

/// Maximum number of threads that run a node's calls in parallel. The serial part of apply is about
/// a quarter of its work, so more threads would idle.
pub const APPLY_THREADS_MAX: usize = SPECULATION_THREADS;

/// The mean duration of calls below which handing them to another thread costs the apply worker
/// about as much as running them.
const CALL_TIME_MIN: Duration = Duration::from_micros(25);

/// The least time that a parallel batch must be expected to save. It covers waking the threads.
const SAVING_MIN: Duration = Duration::from_micros(100);

/// The most that a call counts in the mean. A thread that loses its core makes any call look long.
const CALL_TIME_MAX: Duration = Duration::from_micros(500);

/// The weight of a call in the mean is one in this many.
const SMOOTHING: u32 = 32;

/// The highest speedup that is reported. If the calls then turn out to conflict, other requests
/// wait up to this many times as long behind them.
const SPEEDUP_MAX: f32 = 4.0;

/// The weight of a batch in the speedup is one in this many.
const SPEEDUP_SMOOTHING: f32 = 4.0;

/// Number of batches that run serially after one that wasted most of its calls' time.
const CONFLICT_PAUSE_BATCHES: u32 = 32;

/// The threads that apply entries on a node. Clones share them, so that shards which are busy at
/// the same time do not each start threads for all cores.
#[derive(Clone, Debug)]
pub struct ApplyThreads {
    count: usize,
    is_eager: bool,
    busy: Arc<AtomicUsize>,
}

/// Counts a thread as busy until it is dropped.
pub struct Busy(Arc<AtomicUsize>);

/// What one replica has observed about its calls.
pub struct Policy {
    pub threads: ApplyThreads,
    mean_call: Duration,
    /// True if the last batch had a call. Planning a batch of plain writes would be wasted work.
    has_calls: bool,
    paused_batches: u32,
    speedup: f32,
}

impl ApplyThreads {
    /// Runs calls on `count` threads, at most [`APPLY_THREADS_MAX`]. With 1, apply is serial.
    pub fn new(count: usize) -> Self {
        // Calls take no simulated time, so the simulator would never find a batch worthwhile.
        Self { count: count.min(APPLY_THREADS_MAX), is_eager: cfg!(madsim), busy: Arc::default() }
    }

    /// Like [`Self::new`], but runs every call ahead of its turn, however short it is. For tests.
    #[doc(hidden)]
    pub fn eager(count: usize) -> Self {
        Self { is_eager: true, ..Self::new(count) }
    }

    /// Counts an apply worker, which runs however many threads are busy.
    pub(crate) fn occupy(&self) -> Busy {
        self.busy.fetch_add(1, Relaxed);
        Busy(self.busy.clone())
    }

    /// Counts another thread for calls, unless all are busy. One apply worker is free, because it
    /// mostly waits for those threads.
    pub(super) fn try_occupy(&self) -> Option<Busy> {
        let add = |busy| (busy <= self.count).then_some(busy + 1);
        self.busy.fetch_update(Relaxed, Relaxed, add).ok()?;
        Some(Busy(self.busy.clone()))
    }

    fn has_idle_thread(&self) -> bool {
        self.count > 1 && self.busy.load(Relaxed) < self.count
    }
}

impl Default for ApplyThreads {
    /// Returns one thread for each core.
    fn default() -> Self {
        Self::new(std::thread::available_parallelism().map_or(1, usize::from))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Policy {
    pub fn new(threads: ApplyThreads) -> Self {
        Self {
            threads,
            mean_call: Duration::ZERO,
            has_calls: false,
            paused_batches: 0,
            speedup: 1.0,
        }
    }

    /// Records the duration of a call.
    pub fn record_call(&mut self, took: Duration) {
        self.mean_call = (self.mean_call * (SMOOTHING - 1) + took.min(CALL_TIME_MAX)) / SMOOTHING;
        self.has_calls = true;
    }

    /// Returns by how much parallel apply has shortened the recent batches.
    pub fn speedup(&self) -> f32 {
        self.speedup
    }

    /// Records a parallel batch: the time of the calls whose results it used, the time of the
    /// others, and how long the worker waited for results or computed them itself.
    pub(super) fn record_batch(&mut self, used: Duration, wasted: Duration, waited: Duration) {
        if wasted > used {
            self.paused_batches = CONFLICT_PAUSE_BATCHES;
        }
        // Calls take no simulated time.
        if !waited.is_zero() {
            self.record_speedup(used.div_duration_f32(waited + wasted));
        }
    }

    /// Records a batch that runs serially.
    pub(super) fn record_serial_batch(&mut self) {
        self.record_speedup(1.0);
    }

    fn record_speedup(&mut self, speedup: f32) {
        self.speedup += (speedup.clamp(1.0, SPEEDUP_MAX) - self.speedup) / SPEEDUP_SMOOTHING;
    }

    /// Starts a batch of `entries` entries. Returns true if it should be planned.
    pub(super) fn begin_batch(&mut self, entries: usize) -> bool {
        let had_calls = std::mem::take(&mut self.has_calls);
        if self.threads.is_eager {
            return self.threads.count > 1;
        }
        if self.paused_batches > 0 {
            self.paused_batches -= 1;
            return false;
        }
        had_calls && self.threads.has_idle_thread() && self.is_worthwhile(entries.saturating_sub(1))
    }

    /// Returns true if it pays to run this many calls beside those of the longest lane.
    pub(super) fn is_worthwhile(&self, overlapping_calls: usize) -> bool {
        self.threads.is_eager
            || (self.mean_call >= CALL_TIME_MIN
                && self.mean_call * overlapping_calls as u32 >= SAVING_MIN)
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    fn after_calls(threads: usize, micros: u64) -> Policy {
        let mut policy = Policy::new(ApplyThreads::new(threads));
        (0..200).for_each(|_| policy.record_call(Duration::from_micros(micros)));
        policy
    }

    #[test]
    fn only_batches_of_long_calls_are_planned() {
        assert!(after_calls(8, 150).begin_batch(4));
        assert!(!after_calls(8, 150).begin_batch(1), "a lone call");
        assert!(!after_calls(8, 5).begin_batch(250), "tiny calls");
        assert!(!after_calls(1, 150).begin_batch(4), "one thread");

        let mut policy = after_calls(8, 150);
        assert!(policy.begin_batch(4) && !policy.begin_batch(4), "the last batch had no call");
    }

    #[test]
    fn conflicts_pause_parallel_batches() {
        let mut policy = after_calls(8, 150);
        policy.record_batch(MILLISECOND, 9 * MILLISECOND, MILLISECOND);
        let mut serial = 0;
        while !policy.begin_batch(10) {
            policy.record_call(Duration::from_micros(150));
            serial += 1;
        }
        assert_eq!(serial, CONFLICT_PAUSE_BATCHES);
    }

    #[test]
    fn speedup_is_bounded_and_ends_with_the_parallel_batches() {
        let mut policy = after_calls(16, 150);
        (0..50).for_each(|_| policy.record_batch(16 * MILLISECOND, Duration::ZERO, MILLISECOND));
        assert!((SPEEDUP_MAX - policy.speedup()).abs() < 0.01);
        (0..20).for_each(|_| policy.record_serial_batch());
        assert!(policy.speedup() < 1.01);
    }

    #[test]
    fn busy_shards_share_the_threads() {
        let threads = ApplyThreads::new(4);
        let _workers = [threads.occupy(), threads.occupy(), threads.occupy()];
        let helpers = Vec::from_iter(std::iter::from_fn(|| threads.try_occupy()));
        assert_eq!(helpers.len(), 2);
        assert!(!threads.has_idle_thread());
    }
}
