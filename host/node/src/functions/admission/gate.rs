//! A gate that limits the concurrency of heavy calls.
//!
//! Guarantees that after a heavy call, the gate remains closed for [`HEAVY_PAUSE_FACTOR`] times the
//! call's duration, provided that there is other work. The caller passes in the current time.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::{HEAVY_PAUSE_FACTOR, HEAVY_PAUSE_MAX, IDLE_AFTER, IDLE_CONCURRENCY};

/// A gate for a shard's apply loop, the background threads, or the whole node.
pub struct Gate {
    /// The maximum number of concurrent heavy calls while there is other work.
    pub slots: usize,
    /// The number of heavy calls in flight.
    pub running: usize,
    /// The time when the last heavy call was admitted.
    entered: Option<Instant>,
    /// The time when work other than a heavy call last arrived.
    pub other: Option<Instant>,
    /// The time until which the gate is closed. Applies only if other work has arrived since the
    /// last heavy call was admitted.
    pub closed_until: Option<Instant>,
}

impl Gate {
    /// Creates an open gate with capacity for `slots` heavy calls.
    pub fn new(slots: usize) -> Self {
        Self { slots, running: 0, entered: None, other: None, closed_until: None }
    }

    /// Returns true if a heavy call may enter.
    pub fn is_open(&self, now: Instant) -> bool {
        let is_idle = self.other.is_none_or(|at| now >= at + IDLE_AFTER);
        let slots = if is_idle { self.slots * IDLE_CONCURRENCY } else { self.slots };
        self.running < slots && !(self.is_wanted() && self.closed_until > Some(now))
    }

    /// Returns true if other work has arrived since the last heavy call was admitted.
    fn is_wanted(&self) -> bool {
        self.other.is_some() && self.other >= self.entered
    }

    /// Admits a heavy call.
    pub fn enter(&mut self, now: Instant) {
        self.running += 1;
        self.entered = Some(now);
    }

    /// Keeps the gate closed to compensate for the time that a heavy call used.
    pub fn charge(&mut self, now: Instant, took: Duration) {
        let begin = self.closed_until.map_or(now, |until| until.max(now));
        let pause = took * HEAVY_PAUSE_FACTOR / self.slots as u32;
        self.closed_until = Some((begin + pause).min(now + HEAVY_PAUSE_MAX));
    }

    /// Returns the time at which the gate will admit more calls, assuming nothing else changes.
    pub fn opens(&self, now: Instant) -> Option<Instant> {
        let closed = self.closed_until.filter(|_| self.is_wanted());
        let alone = self.other.map(|at| at + IDLE_AFTER);
        closed.into_iter().chain(alone).filter(|at| *at > now).min()
    }
}
