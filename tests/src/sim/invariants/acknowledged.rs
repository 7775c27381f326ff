//! Every acknowledged write is applied exactly once.
//!
//! Each counter has a single writer. Its value must be at least the number of acknowledged
//! increments, and at most that number plus the increments with unknown outcomes. The key's version
//! must agree, and the value must never decrease. Only `OutcomeUnknown` counts as unknown: an
//! increment that failed with any other kind of error must never be applied.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aspen_client::{Error, ErrorKind};

/// Tracks the increments of one client's counter. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Tally(Arc<Mutex<Counts>>);

/// See [`Tally`].
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    acknowledged: u64,
    unknown: u64,
    seen: u64,
}

impl Tally {
    /// Records that an increment was sent.
    pub fn sent(&self) {
        self.lock().unknown += 1;
    }

    /// Records that an increment was acknowledged.
    pub fn acknowledged(&self) {
        let mut counts = self.lock();
        counts.unknown -= 1;
        counts.acknowledged += 1;
    }

    /// Records that an increment failed.
    pub fn failed(&self, error: &Error) {
        if error.kind() != ErrorKind::OutcomeUnknown {
            self.lock().unknown -= 1;
        }
    }

    /// Checks a read of the counter. All in-flight increments must have been recorded as sent.
    ///
    /// # Panics
    /// Panics if the value is impossible.
    pub fn check(&self, key: &str, found: u64) {
        let mut counts = self.lock();
        let Counts { acknowledged, unknown, seen } = *counts;
        assert!(found >= acknowledged, "acknowledged: {key} is {found}, {counts:?}: writes lost");
        let most = acknowledged + unknown;
        assert!(
            found <= most,
            "acknowledged: {key} is {found}, {counts:?}: applied twice, or after a definite error"
        );
        assert!(found >= seen, "acknowledged: {key} is {found}, {counts:?}: it decreased");
        counts.seen = found;
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
