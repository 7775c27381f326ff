//! Simulated processing costs. Without them, simulated time passes only during message delivery and
//! explicit waits.
//!
//! Each replica's apply worker models one core and applies entries serially at the configured cost.
//! A node's log writer pays a cost for each entry in a commit, from any shard, plus the commit
//! latency ([`crate::Log::slow_down`]). Costs are zero unless a scenario or a measurement sets
//! them. The setting is process-wide, so simulation runs must not overlap.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

static APPLY_NS: AtomicU64 = AtomicU64::new(0);
static LOG_NS: AtomicU64 = AtomicU64::new(0);

/// Sets the simulated cost of applying an entry and of writing it to the log.
pub fn set(apply: Duration, log: Duration) {
    APPLY_NS.store(apply.as_nanos() as u64, Ordering::Relaxed);
    LOG_NS.store(log.as_nanos() as u64, Ordering::Relaxed);
}

/// Sleeps for the simulated time it takes to apply `entries` entries.
pub(crate) async fn apply(entries: usize) {
    pass(&APPLY_NS, entries).await;
}

/// Sleeps for the simulated time it takes to log `entries` entries.
pub(crate) async fn log(entries: usize) {
    pass(&LOG_NS, entries).await;
}

async fn pass(each: &AtomicU64, entries: usize) {
    let ns = each.load(Ordering::Relaxed) * entries as u64;
    if ns > 0 {
        madsim::time::sleep(Duration::from_nanos(ns)).await;
    }
}
