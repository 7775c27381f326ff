//! [`ReadLatency`]: whether a replica's reads currently wait for the disk.
//!
//! Concurrent reads hide a disk's latency, but only add overhead if the pages are cached.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The average time to read a record above which a replica issues its reads concurrently. A read
/// from the operating system's cache takes less than half as long.
const SLOW_READ: Duration = Duration::from_micros(60);

/// The inverse of a new sample's weight.
const WINDOW: u32 = 32;

/// An exponentially weighted moving average, in nanoseconds. Concurrent samples may be lost.
#[derive(Default)]
pub struct ReadLatency(AtomicU64);

impl ReadLatency {
    /// Measures the read of one record from the state file.
    pub fn measure<T>(&self, read: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = read();
        // A single preemption must not make the disk appear slow.
        let sample = (started.elapsed() / WINDOW).min(SLOW_READ / 2).as_nanos() as u64;
        let average = self.0.load(Ordering::Relaxed);
        self.0.store(average - average / u64::from(WINDOW) + sample, Ordering::Relaxed);
        result
    }

    pub fn is_slow(&self) -> bool {
        u128::from(self.0.load(Ordering::Relaxed)) > SLOW_READ.as_nanos()
    }
}
