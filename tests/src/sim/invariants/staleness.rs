//! A stale read never returns data older than its staleness bound.

use std::collections::VecDeque;
use std::time::Duration;

use madsim::time::Instant;

/// Records when each write was acknowledged, for a client that writes increasing numbers.
#[derive(Debug, Default)]
pub struct Acknowledgements {
    writes: VecDeque<(Instant, u64)>,
}

impl Acknowledgements {
    /// Records that `number` was just acknowledged.
    pub fn note(&mut self, number: u64) {
        self.writes.push_back((Instant::now(), number));
    }

    /// Checks a read that started at `started` with maximum staleness `bound` and returned
    /// `number`.
    ///
    /// # Panics
    /// Panics if the value is too stale.
    pub fn check(&self, started: Instant, bound: Duration, number: u64) {
        let is_due = |(at, _): &&(Instant, u64)| *at + bound < started;
        let due = self.writes.iter().rev().find(is_due).map_or(0, |(_, number)| *number);
        assert!(number >= due, "staleness: read {number}, but {due} is older than {bound:?}");
    }
}
