//! Request metrics for monitoring this node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aspen_core::entry::OutcomeKind;
use aspen_core::function::Histogram;
use aspen_core::key::Key;
use aspen_core::sync::Mutex;
use aspen_protocol::{RequestKind, RequestMetrics};
use tokio::time::Instant;

use crate::monitoring::hot_keys::HotKeys;

/// Metrics for each request kind since the node started.
pub struct RequestRecorder {
    began: Instant,
    /// The metrics for each request kind, in the order of [`RequestKind::ALL`].
    kinds: [Mutex<KindMetrics>; RequestKind::ALL.len()],
    /// The threshold for the slow request log, in microseconds.
    slow: AtomicU64,
    hot_keys: Mutex<HotKeys>,
}

#[derive(Default)]
struct KindMetrics {
    done: u64,
    conflicts: u64,
    refused: u64,
    failed: u64,
    micros: Histogram,
}

impl RequestRecorder {
    /// Creates an empty recorder.
    pub fn new() -> RequestRecorder {
        let began = Instant::now();
        let slow = AtomicU64::new(u64::MAX);
        let (kinds, hot_keys) = Default::default();
        RequestRecorder { began, kinds, slow, hot_keys }
    }

    /// Enables logging of requests that take `limit` or longer.
    pub fn log_slow(&self, limit: Duration) {
        self.slow.store(micros(limit), Ordering::Relaxed);
    }

    /// Returns true if slow request logging is enabled.
    pub fn logs_slow(&self) -> bool {
        self.slow.load(Ordering::Relaxed) < u64::MAX
    }

    /// Returns true if a request of this duration should be logged.
    pub fn is_slow(&self, took: Duration) -> bool {
        self.logs_slow() && micros(took) >= self.slow.load(Ordering::Relaxed)
    }

    /// Returns the time since the node started.
    pub fn up(&self) -> Duration {
        self.began.elapsed()
    }

    /// Records a request. `end` is its outcome, or `None` if it was not executed.
    pub fn record(&self, kind: RequestKind, end: Option<OutcomeKind>, took: Duration) {
        let mut recorder = self.kinds[kind as usize].lock();
        match end {
            Some(OutcomeKind::Done) => recorder.done += 1,
            Some(OutcomeKind::Conflict) => recorder.conflicts += 1,
            Some(OutcomeKind::Refused) => recorder.refused += 1,
            None => recorder.failed += 1,
        }
        recorder.micros.count(micros(took));
    }

    /// Records a conflict on a key.
    pub fn record_conflict(&self, key: Key) {
        self.hot_keys.lock().record(key);
    }

    /// Returns the keys with the most conflicts.
    pub fn hot_keys(&self) -> Vec<(Key, u64)> {
        self.hot_keys.lock().all()
    }

    /// Returns the metrics for each request kind.
    pub fn all(&self) -> Vec<RequestMetrics> {
        let of = |(kind, recorder): (RequestKind, &Mutex<KindMetrics>)| {
            let KindMetrics { done, conflicts, refused, failed, ref micros } = *recorder.lock();
            RequestMetrics { kind, done, conflicts, refused, failed, micros: micros.clone() }
        };
        RequestKind::ALL.into_iter().zip(&self.kinds).map(of).collect()
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
