//! Entry timestamps. They come from the machine's clock, clamped so that they stay close to the
//! other nodes' clocks and never fall behind the shard's entry time.
//!
//! ```text
//! machine clock  12:00:00  12:00:01  13:00:02 (wrong)  12:00:03
//! node clock     12:00:00  12:00:01  12:00:03          12:00:03  within 1 s of the nodes' median
//! shard clock    12:00:00  12:00:01  12:00:03          12:00:03  never behind the shard's entries
//! ```
//!
//! [`NodeClock`] guarantees that a faulty clock on one node cannot shift a shard's time by more
//! than [`CLOCK_SKEW_MAX`], as long as most clocks that respond are accurate. A single node has
//! nothing to compare against. [`ShardClock`] guarantees that time still advances in a shard whose
//! entries are ahead of all clocks: it runs one sixteenth slower until the clocks catch up.
//!
//! Out of scope: polling the other nodes (`replication/clock_sync.rs`). Outcomes never depend on
//! these clocks, because each entry carries its timestamp.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::Timestamp;
use aspen_core::sync::Mutex;
use tokio::time::Instant;

use crate::config::Clock;
use crate::limits::{CLIENT_AHEAD_MAX, CLOCK_SKEW_MAX};

/// How long a starting node waits for another clock if those that it has read are evenly divided.
/// It allows for several lost requests.
const CLOCK_TIE_WAIT: Duration = Duration::from_secs(2);

/// Controls how much entry time is slowed while it is ahead of the nodes' clocks: it loses one
/// second in every `CLOCK_SLEW_DIVISOR` seconds. A one-hour lead is eliminated in 16 hours, during
/// which leases last about one sixteenth longer.
const CLOCK_SLEW_DIVISOR: u64 = 16;

/// The clock of a node.
pub struct NodeClock {
    machine: Clock,
    /// The median of the nodes' clocks, and the time at which the clocks were sampled.
    median: Mutex<Option<(u64, Instant)>>,
    is_known: AtomicBool,
    /// When the clocks were first found to be evenly divided.
    tied_since: OnceLock<Instant>,
}

impl NodeClock {
    /// Creates a node clock with no samples from other nodes yet.
    pub fn new(machine: Clock) -> NodeClock {
        let (median, is_known, tied_since) = Default::default();
        NodeClock { machine, median, is_known, tied_since }
    }

    /// Returns the unadjusted time reported to other nodes, in milliseconds since the Unix epoch.
    pub fn machine_ms(&self) -> u64 {
        self.machine.now_ms()
    }

    /// Returns the timestamp for new entries, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        let own = self.machine_ms();
        let off = CLOCK_SKEW_MAX.as_millis() as u64;
        match self.median_ms() {
            Some(median) if !is_injected(Bug::UnboundedStamp) => {
                own.clamp(median.saturating_sub(off), median.saturating_add(off))
            }
            _ => own,
        }
    }

    /// Records current clock readings from other nodes. Has no effect unless those nodes and this
    /// one form a majority of `replicas`.
    pub fn compare(&self, others: &[u64], replicas: usize) {
        let mut clocks = [others, &[self.machine_ms()]].concat();
        if clocks.len() <= replicas / 2 {
            return;
        }
        clocks.sort_unstable();
        let low = clocks[(clocks.len() - 1) / 2];
        let high = clocks[clocks.len() / 2];
        // An even number of clocks can tie. The previous median breaks the tie. At startup, wait
        // for another clock, and then use the lower one: time may lag but must not run ahead.
        let is_tied = !self.is_known() && Duration::from_millis(high - low) > CLOCK_SKEW_MAX;
        if is_tied && self.tied_since.get_or_init(Instant::now).elapsed() < CLOCK_TIE_WAIT {
            return;
        }
        // The previous median drifts with this machine, so it overrules only a sudden change.
        let is_far =
            |previous: &u64| Duration::from_millis(previous.saturating_sub(low)) > CLOCK_SKEW_MAX;
        let median = self.median_ms().filter(is_far).map_or(low, |previous| previous.min(high));
        self.is_known.store(true, Ordering::Relaxed);
        *self.median.lock() = (!others.is_empty()).then(|| (median, Instant::now()));
    }

    /// Makes a clock that has had no peers ignore jumps until the next comparison.
    pub fn anchor(&self) {
        if self.is_known() {
            let mut median = self.median.lock();
            median.get_or_insert_with(|| (self.machine_ms(), Instant::now()));
        }
    }

    /// Returns true if a majority of the clocks have been sampled since startup.
    pub fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Relaxed)
    }

    /// Returns the machine clock's offset from the nodes' median in milliseconds, if it exceeds the
    /// skew allowed for entries. The offset is negative if the clock is behind.
    pub fn off_ms(&self) -> Option<i64> {
        let off = self.machine_ms() as i64 - self.median_ms()? as i64;
        (off.unsigned_abs() > CLOCK_SKEW_MAX.as_millis() as u64).then_some(off)
    }

    fn median_ms(&self) -> Option<u64> {
        let median = *self.median.lock();
        median.map(|(time, at)| time + at.elapsed().as_millis() as u64)
    }
}

/// The clock of a shard on a node.
pub struct ShardClock {
    node: Arc<NodeClock>,
    /// An entry timestamp, and when this node first saw it.
    seen: Mutex<Option<(Timestamp, Instant)>>,
}

impl ShardClock {
    /// Returns the milliseconds by which an entry time is ahead of the node's clock.
    pub fn ahead_ms(&self, time: Timestamp) -> u64 {
        time.get().saturating_sub(self.node.now_ms())
    }

    /// See [`NodeClock::is_known`].
    pub fn is_known(&self) -> bool {
        self.node.is_known()
    }

    /// Creates a replica's clock.
    pub fn new(node: Arc<NodeClock>) -> ShardClock {
        ShardClock { node, seen: Mutex::default() }
    }

    /// Returns the timestamp for a new entry, given the previous entry's timestamp `last`.
    pub fn now(&self, last: Timestamp) -> Timestamp {
        let mut seen = self.seen.lock();
        let continues = |(time, at): (Timestamp, Instant)| {
            let passed = self.node.machine.passed_ms(at);
            time.after(passed - passed / CLOCK_SLEW_DIVISOR)
        };
        let mut now = seen.map_or(last, continues);
        // Entries stamped by this clock are observed after a delay, so they are never ahead of the
        // clock and do not reset it.
        if seen.is_none() || last > now {
            (*seen, now) = (Some((last, Instant::now())), last);
        }
        now.max(Timestamp::new(self.node.now_ms()))
    }

    /// Advances the clock so that later entries are stamped no earlier than the client-supplied
    /// `time`. `last` is the previous entry's timestamp. If `time` is more than `allowance` ahead
    /// of the node's clock, returns how long the request must wait instead. A time more than
    /// [`CLIENT_AHEAD_MAX`] ahead is ignored.
    ///
    /// The bound is relative to the node's clock, which clients cannot move, so adjustments do not
    /// accumulate.
    pub fn follow(
        &self,
        last: Timestamp,
        time: Timestamp,
        allowance: Duration,
    ) -> Option<Duration> {
        let ahead = Duration::from_millis(time.since(self.now(last)));
        let of_node = Duration::from_millis(self.ahead_ms(time));
        if ahead.is_zero() || ahead > CLIENT_AHEAD_MAX {
            return None;
        }
        if of_node > allowance && !is_injected(Bug::ClientMovesClock) {
            return Some(ahead.min(of_node - allowance));
        }
        self.now(time);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// Creates a node whose clock is `ahead_ms` ahead of two accurate peers.
    fn node(ahead_ms: i64) -> (Clock, Arc<NodeClock>, u64) {
        let machine = Clock::system();
        let right = machine.now_ms();
        machine.set_ahead(ahead_ms);
        let clock = Arc::new(NodeClock::new(machine.clone()));
        clock.compare(&[right, right + 5], 3);
        (machine, clock, right)
    }

    #[test]
    fn node_with_a_wrong_clock_follows_the_majority() {
        for ahead in [HOUR, -HOUR] {
            let (machine, clock, right) = node(ahead);
            assert!(clock.now_ms().abs_diff(right) < 2 * CLOCK_SKEW_MAX.as_millis() as u64);
            assert!(clock.off_ms().unwrap().abs_diff(ahead) < 1_000);
            // The effect of a clock jump between two comparisons is also bounded.
            machine.set_ahead(-2 * ahead);
            assert!(clock.now_ms().abs_diff(right) < 2 * CLOCK_SKEW_MAX.as_millis() as u64);
            machine.set_ahead(0);
            assert_eq!(clock.off_ms(), None);
        }
    }

    #[test]
    fn single_node_follows_its_system_clock() {
        let (machine, clock, right) = node(0);
        clock.compare(&[], 1);
        machine.set_ahead(HOUR);
        assert!(clock.now_ms() >= right + HOUR as u64 && clock.off_ms().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn clock_that_drifts_ahead_of_its_only_peer_is_reported() {
        let (_, clock, right) = node(0);
        (1..=10).for_each(|round| clock.compare(&[right - 500 * round], 3));
        assert!(clock.off_ms() > Some(4_000));
    }

    #[test]
    fn wrong_clock_is_ignored_while_another_node_is_down() {
        for ahead in [HOUR, -HOUR] {
            let (_, clock, right) = node(0);
            clock.compare(&[right.saturating_add_signed(ahead)], 3);
            assert_eq!(clock.off_ms(), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn minority_clock_skew_is_ignored() {
        let clock = NodeClock::new(Clock::system());
        clock.compare(&[0], 5);
        assert!(!clock.is_known() && clock.now_ms() > 0);
        // With two clocks, the earlier one is used unless a third responds in time.
        clock.compare(&[1_000], 3);
        assert!(!clock.is_known());
        tokio::time::advance(CLOCK_TIE_WAIT).await;
        clock.compare(&[1_000], 3);
        assert!(clock.is_known() && clock.now_ms() < 60_000);
    }

    #[tokio::test(start_paused = true)]
    async fn time_advances_while_entries_are_ahead_of_the_clock() {
        let (_, node, right) = node(0);
        let shard = ShardClock::new(node);
        let ahead = Timestamp::new(right).after(HOUR as u64);
        assert_eq!(shard.now(ahead), ahead);
        tokio::time::advance(Duration::from_millis(1_600)).await;
        assert_eq!(shard.now(ahead), ahead.after(1_500));
        // Entries stamped by this clock and applied later do not slow the clock down.
        for _ in 0..1_600 {
            let stamp = shard.now(ahead);
            tokio::time::advance(Duration::from_millis(1)).await;
            shard.now(stamp);
        }
        assert_eq!(shard.now(ahead), ahead.after(3_000));
        // Another leader's entries may be further ahead.
        assert_eq!(shard.now(ahead.after(9_000)), ahead.after(9_000));
    }

    #[test]
    fn clock_follows_a_client_only_up_to_the_maximum_skew() {
        let (_, node, right) = node(0);
        let shard = ShardClock::new(node);
        let right = Timestamp::new(right);
        let follow = |ms| shard.follow(right, right.after(ms), CLIENT_AHEAD_MAX);
        assert_eq!(follow(9_000), None);
        assert!(shard.now(right) >= right.after(9_000));
        assert_eq!(follow(HOUR as u64), None);
        assert!(follow(18_000).is_some(), "steps do not add up");
        assert!(shard.now(right) < right.after(18_000));
    }

    #[test]
    fn tenant_waits_for_the_clock_instead_of_moving_it() {
        let (_, node, right) = node(0);
        let shard = ShardClock::new(node);
        let right = Timestamp::new(right);
        let wait = shard.follow(right, right.after(9_000), Duration::from_millis(100));
        assert!(wait.is_some_and(|wait| wait <= Duration::from_millis(8_900)), "{wait:?}");
        assert!(shard.now(right) < right.after(9_000));
    }
}
