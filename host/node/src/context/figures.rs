//! The figures of the requests that this node answers, for monitoring.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use aspen_core::function::Histogram;
use aspen_core::key::Key;
use aspen_core::protocol::{NodeActivity, OutcomeKind, RequestKind, RequestMetrics};
use tokio::time::Instant;

use super::hot_keys::HotKeys;

/// The figures of each kind of requests, since the node started.
pub struct RequestFigures {
    began: Instant,
    /// In the order of [`RequestKind::ALL`].
    kinds: [Mutex<Figures>; RequestKind::ALL.len()],
    /// Requests that take longer, in microseconds, are logged.
    slow: AtomicU64,
    hot_keys: Mutex<HotKeys>,
    watch_lag: Mutex<Histogram>,
}

#[derive(Default)]
struct Figures {
    done: u64,
    conflicts: u64,
    refused: u64,
    failed: u64,
    micros: Histogram,
}

impl RequestFigures {
    /// Begins to count.
    pub fn new() -> RequestFigures {
        let (began, slow) = (Instant::now(), AtomicU64::new(u64::MAX));
        let (kinds, hot_keys, watch_lag) = Default::default();
        RequestFigures { began, kinds, slow, hot_keys, watch_lag }
    }

    /// Lets requests that take `limit` or longer be logged.
    pub fn log_slow(&self, limit: Duration) {
        self.slow.store(micros(limit), Ordering::Relaxed);
    }

    /// Returns true if any request may be logged.
    pub fn logs_slow(&self) -> bool {
        self.slow.load(Ordering::Relaxed) < u64::MAX
    }

    /// Returns true if a request that took so long is logged.
    pub fn is_slow(&self, took: Duration) -> bool {
        self.logs_slow() && micros(took) >= self.slow.load(Ordering::Relaxed)
    }

    /// Returns the time since the node started.
    pub fn up(&self) -> Duration {
        self.began.elapsed()
    }

    /// Counts a request; `end` is the outcome, `None` if the node did not do the request.
    pub fn note(&self, kind: RequestKind, end: Option<OutcomeKind>, took: Duration) {
        let mut figures = lock(&self.kinds[kind as usize]);
        match end {
            Some(OutcomeKind::Done) => figures.done += 1,
            Some(OutcomeKind::Conflict) => figures.conflicts += 1,
            Some(OutcomeKind::Refused) => figures.refused += 1,
            None => figures.failed += 1,
        }
        figures.micros.count(micros(took));
    }

    /// Counts a conflict of a key.
    pub fn note_conflict(&self, key: Key) {
        lock(&self.hot_keys).note(key);
    }

    /// Counts a page for a watch, whose end is so far behind its shard.
    pub fn note_watch_lag(&self, lag: Duration) {
        lock(&self.watch_lag).count(micros(lag));
    }

    /// Returns the figures of conflicts and watches.
    pub fn activity(&self) -> NodeActivity {
        let (hot_keys, watch_lag) = (lock(&self.hot_keys).all(), lock(&self.watch_lag).clone());
        NodeActivity { hot_keys, watch_lag, ..NodeActivity::default() }
    }

    /// Returns the figures of each kind.
    pub fn all(&self) -> Vec<RequestMetrics> {
        let of = |(kind, figures): (RequestKind, &Mutex<Figures>)| {
            let Figures { done, conflicts, refused, failed, ref micros } = *lock(figures);
            RequestMetrics { kind, done, conflicts, refused, failed, micros: micros.clone() }
        };
        RequestKind::ALL.into_iter().zip(&self.kinds).map(of).collect()
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn lock<T>(figures: &Mutex<T>) -> MutexGuard<'_, T> {
    figures.lock().expect("no panic while the lock is held")
}
