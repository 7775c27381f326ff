//! A replica's recent apply rate, in entries per second.
//!
//! The rate covers the last [`RATE_WINDOW`] and costs almost nothing to track for idle replicas:
//! the node periodically samples each applied index and computes the slope. Entries received in a
//! snapshot count as applied.

use std::collections::VecDeque;
use std::time::Duration;

use aspen_core::sync::Mutex;
use tokio::time::Instant;

/// The time over which the rate of applied entries is measured.
const RATE_WINDOW: Duration = Duration::from_secs(5);

/// Timestamped samples of the applied index.
#[derive(Debug, Default)]
pub struct Rate(Mutex<VecDeque<(Instant, u64)>>);

impl Rate {
    /// Records a sample of the applied index.
    pub fn record(&self, now: Instant, applied: u64) {
        let mut samples = self.0.lock();
        while samples.pop_front_if(|(at, _)| now.duration_since(*at) > RATE_WINDOW).is_some() {}
        samples.push_back((now, applied));
    }

    /// Returns entries per second since the oldest sample, rounded down, or 0 if there are no
    /// samples.
    pub fn per_second(&self, now: Instant, applied: u64) -> u64 {
        let samples = self.0.lock();
        let Some((since, before)) = samples.front() else { return 0 };
        let passed = now.duration_since(*since).max(Duration::from_millis(1));
        applied.saturating_sub(*before) * 1000 / passed.as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_covers_the_last_few_seconds() {
        let rate = Rate::default();
        let start = Instant::now();
        let at = |second: u64| start + Duration::from_secs(second);
        assert_eq!(rate.per_second(at(0), 700), 0, "nothing is known yet");
        (0..=4).for_each(|second| rate.record(at(second), 700 + 100 * second));
        assert_eq!(rate.per_second(at(4), 1100), 100);
        // With no new entries, the old samples age out.
        (5..=20).for_each(|second| rate.record(at(second), 1100));
        assert_eq!(rate.per_second(at(20), 1100), 0);
        assert_eq!(rate.0.lock().len() as u64, RATE_WINDOW.as_secs() + 1);
    }
}
