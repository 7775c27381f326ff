//! The simulated time that apply takes, which is zero unless a scenario sets it.
//!
//! The setting is process-wide, so simulation runs must not overlap.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

static APPLY_NS: AtomicU64 = AtomicU64::new(0);

/// Sets the simulated cost of applying an entry.
pub fn set(apply: Duration) {
    APPLY_NS.store(apply.as_nanos() as u64, Ordering::Relaxed);
}

/// Sleeps for the simulated time it takes to apply `entries` entries.
pub(crate) async fn apply(entries: usize) {
    let ns = APPLY_NS.load(Ordering::Relaxed) * entries as u64;
    if ns > 0 {
        madsim::time::sleep(Duration::from_nanos(ns)).await;
    }
}
