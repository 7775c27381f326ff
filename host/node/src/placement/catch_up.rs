//! Slows a shard's clients while a learner cannot gain on them. Runs on the leader.
//!
//! A learner repeats the leader's work, so it never catches up with a shard at its maximum
//! throughput. The leader therefore admits only a share of the clients' former rate of writes, and
//! adjusts that share whenever the learner advances.
//!
//! Guarantees that clients keep [`CATCH_UP_SHARE_MIN`] of their rate, and that a learner which is
//! fast enough or unresponsive does not slow them. Out of scope: voters that lag, because one slow
//! machine must not slow the shard.

use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::NodeId;
use tokio::time::{Instant, sleep};

use crate::limits::CAUGHT_UP_LAG_MAX;
use crate::replica::{Progress, Replica};

/// While a learner catches up, clients are slowed to this fraction of the entries that it receives.
const CATCH_UP_WRITE_RATIO: f64 = 2.0 / 3.0;

/// The period over which a leader limits the writes while a learner catches up.
const CATCH_UP_PERIOD: Duration = Duration::from_millis(200);

/// The shortest time over which the rates of the clients and of a learner are compared.
const CATCH_UP_SAMPLE_MIN: Duration = Duration::from_secs(1);

/// The share of their former rate that clients keep, however slow a learner is.
const CATCH_UP_SHARE_MIN: f64 = 1.0 / 3.0;

/// A learner that receives no entries for this long stops slowing the clients. Applying one message
/// of `APPEND_ENTRIES_MAX` calls can take a minute.
const CATCH_UP_STALL_MAX: Duration = Duration::from_secs(120);

/// Returns when the learner has caught up or has stopped, or is no longer wanted.
pub async fn await_learner(replica: &Replica, learner: NodeId, is_wanted: impl Fn() -> bool) {
    let Some(mut before) = replica.progress(learner) else { return };
    let throttle = &replica.learner_throttle;
    let mut advanced = Instant::now();
    let mut admitted = throttle.admitted();
    // The most writes per period that the clients have made while they were not slowed.
    let mut full_rate = 0.0;
    let mut share = 1.0;
    while is_wanted()
        && advanced.elapsed() < CATCH_UP_STALL_MAX
        && replica.responsive_members().contains(&learner)
    {
        // If the entries are not from clients, slowing those would not help.
        let is_slowed = share < 1.0 && full_rate >= 1.0 && !is_injected(Bug::OutrunLearner);
        let writes = if is_slowed { f64::ceil(full_rate * share) as u64 } else { u64::MAX };
        throttle.renew(writes, 2 * CATCH_UP_PERIOD);
        sleep(CATCH_UP_PERIOD).await;
        let now = replica.progress(learner);
        // The margin lasts until the next step promotes the learner.
        let Some(now) = now.filter(|it| it.lag() > CAUGHT_UP_LAG_MAX / 2) else { return };
        if now.matched <= before.matched || advanced.elapsed() < CATCH_UP_SAMPLE_MIN {
            continue;
        }
        if !is_slowed {
            let periods = advanced.elapsed().div_duration_f64(CATCH_UP_PERIOD);
            full_rate = f64::max(full_rate, (throttle.admitted() - admitted) as f64 / periods);
        }
        let next = next_share(share, before, now);
        if next == CATCH_UP_SHARE_MIN && share > next {
            let shard = replica.id;
            tracing::warn!(
                lag = now.lag(),
                "{shard}: writes are slowed to their minimum rate until {learner} has caught up"
            );
        }
        share = next;
        before = now;
        admitted = throttle.admitted();
        advanced = Instant::now();
    }
}

/// Returns the share of their full rate at which clients may write, given its effect so far.
fn next_share(share: f64, before: Progress, now: Progress) -> f64 {
    let received = (now.matched - before.matched) as f64;
    // Without writes, the quotient is infinite.
    let written = now.last.saturating_sub(before.last) as f64;
    (share * CATCH_UP_WRITE_RATIO * received / written).clamp(CATCH_UP_SHARE_MIN, 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_slowed_only_as_far_as_the_learner_needs() {
        let percent = |share, written: u64, matched| {
            let before = Progress { last: 5_000, matched: 0 };
            let now = Progress { last: 5_000 + written, matched };
            (100.0 * next_share(share, before, now)).round() as u32
        };
        assert_eq!([0, 600, 900, 9_000].map(|it| percent(1.0, it, 900)), [100, 100, 67, 33]);
        assert_eq!([0, 400, 600].map(|it| percent(0.5, it, 900)), [100, 75, 50]);
        assert_eq!(percent(1.0, 0, 1), 100);
    }
}
