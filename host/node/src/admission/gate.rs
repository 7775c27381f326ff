//! A gate that limits the concurrency of heavy calls.
//!
//! Guarantees that after a heavy call, the gate remains closed for [`HEAVY_REST`] times the call's
//! duration, provided that there is other work. The caller supplies the time.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::{ALONE_AFTER, ALONE_PLACES, HEAVY_REST, HEAVY_REST_MAX};

/// A gate for a shard's apply loop, the background threads, or the whole node.
pub struct Gate {
    /// The maximum number of concurrent heavy calls while there is other work.
    pub places: usize,
    /// The number of heavy calls in flight.
    pub inside: usize,
    /// The time when the last heavy call was admitted.
    entered: Option<Instant>,
    /// The time when other work last arrived.
    pub other: Option<Instant>,
    /// Applies only if other work has arrived since the last heavy call was admitted.
    pub closed_until: Option<Instant>,
}

impl Gate {
    /// Creates an open gate with capacity for `places` heavy calls.
    pub fn new(places: usize) -> Self {
        Self { places, inside: 0, entered: None, other: None, closed_until: None }
    }

    /// Returns true if a heavy call may enter.
    pub fn is_open(&self, now: Instant) -> bool {
        let is_alone = self.other.is_none_or(|at| now >= at + ALONE_AFTER);
        let places = if is_alone { self.places * ALONE_PLACES } else { self.places };
        self.inside < places && !(self.is_wanted() && self.closed_until > Some(now))
    }

    /// Returns true if other work has arrived since the last heavy call was admitted.
    fn is_wanted(&self) -> bool {
        self.other.is_some() && self.other >= self.entered
    }

    /// Admits a heavy call.
    pub fn enter(&mut self, now: Instant) {
        self.inside += 1;
        self.entered = Some(now);
    }

    /// Keeps the gate closed to compensate for the time that a heavy call used.
    pub fn charge(&mut self, now: Instant, took: Duration) {
        let begin = self.closed_until.map_or(now, |until| until.max(now));
        let rest = took * HEAVY_REST / self.places as u32;
        self.closed_until = Some((begin + rest).min(now + HEAVY_REST_MAX));
    }

    /// Returns when the gate will admit more calls if nothing else changes.
    pub fn opens(&self, now: Instant) -> Option<Instant> {
        let closed = self.closed_until.filter(|_| self.is_wanted());
        let alone = self.other.map(|at| at + ALONE_AFTER);
        closed.into_iter().chain(alone).filter(|at| *at > now).min()
    }
}
