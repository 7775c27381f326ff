//! Time for entries: this machine's clock, held near the clocks of the other nodes, and never behind entry
//! time.
//!
//! ```text
//! machine's clock  12:00:00   12:00:01   13:00:02 (wrong)   12:00:03
//! node's clock     12:00:00   12:00:01   12:00:03           12:00:03    at most 1 s from the median of the nodes
//! shard's clock    12:00:00   12:00:01   12:00:03           12:00:03    never behind the shard's entries
//! ```
//!
//! [`NodeClock`] promises that a wrong clock on one node moves no shard's time by more than
//! [`CLOCK_OFF_MAX`], as long as a majority of the nodes has a right clock. A node alone has nothing to
//! compare with. [`ShardClock`] promises that time goes on in a shard whose entries are ahead of all clocks:
//! it then runs a sixteenth slower than usual, until the clocks have caught up.
//!
//! Leaves out asking the other nodes (`periodic/clocks.rs`). No outcome depends on these clocks: entries
//! carry the time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::Timestamp;
use tokio::time::Instant;

use crate::config::Clock;
use crate::limits::{CLIENT_AHEAD_MAX, CLOCK_OFF_MAX, CLOCK_SLOWER};

/// The clock of a node.
pub struct NodeClock {
    machine: Clock,
    /// The median of the nodes' clocks, and the time when the node asked for them.
    median: Mutex<Option<(u64, Instant)>>,
    is_known: AtomicBool,
}

impl NodeClock {
    /// Makes the clock of a node that knows no other clock yet.
    pub fn new(machine: Clock) -> NodeClock {
        NodeClock { machine, median: Mutex::default(), is_known: AtomicBool::new(false) }
    }

    /// Returns the machine's own time, in milliseconds since 1970: for the other nodes.
    pub fn machine_ms(&self) -> u64 {
        self.machine.now_ms()
    }

    /// Returns the time for entries, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        let (own, off) = (self.machine_ms(), CLOCK_OFF_MAX.as_millis() as u64);
        match self.median_ms() {
            Some(median) if !is_planted(Defect::UnboundedStamp) => {
                own.clamp(median.saturating_sub(off), median.saturating_add(off))
            }
            _ => own,
        }
    }

    /// Takes the clocks of other nodes, as of now. Changes nothing unless these and the own clock are a
    /// majority of `replicas`.
    pub fn compare(&self, others: &[u64], replicas: usize) {
        let mut clocks = [others, &[self.machine_ms()]].concat();
        if clocks.len() <= replicas / 2 {
            return;
        }
        clocks.sort_unstable();
        // Of an even number the earlier one in the middle: time may be late, but not early.
        let median = clocks[(clocks.len() - 1) / 2];
        self.is_known.store(true, Ordering::Relaxed);
        *self.median.lock().expect("no panic while the lock is held") =
            (!others.is_empty()).then(|| (median, Instant::now()));
    }

    /// Returns true if the clocks of a majority were known once since the start.
    pub fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Relaxed)
    }

    /// Returns the milliseconds that the machine's clock is ahead of the nodes' median, if that is more than
    /// entries bear; negative if it is behind.
    pub fn off_ms(&self) -> Option<i64> {
        let off = self.machine_ms() as i64 - self.median_ms()? as i64;
        (off.unsigned_abs() > CLOCK_OFF_MAX.as_millis() as u64).then_some(off)
    }

    fn median_ms(&self) -> Option<u64> {
        let median = *self.median.lock().expect("no panic while the lock is held");
        median.map(|(time, at)| time + at.elapsed().as_millis() as u64)
    }
}

/// The clock of a shard on a node.
pub struct ShardClock {
    node: Arc<NodeClock>,
    /// An entry time, and the time when this node first knew it.
    seen: Mutex<Option<(Timestamp, Instant)>>,
}

impl ShardClock {
    /// Returns the milliseconds by which an entry time is ahead of the node's clock.
    pub fn ahead_ms(&self, time: Timestamp) -> u64 {
        time.get().saturating_sub(self.node.now_ms())
    }

    /// Makes the clock of a replica.
    pub fn new(node: Arc<NodeClock>) -> ShardClock {
        ShardClock { node, seen: Mutex::default() }
    }

    /// Returns the time of an entry that is made now, after one of time `last`.
    pub fn now(&self, last: Timestamp) -> Timestamp {
        let mut seen = self.seen.lock().expect("no panic while the lock is held");
        let goes_on = |(time, at): (Timestamp, Instant)| {
            let passed = self.node.machine.passed_ms(at);
            time.after(passed - passed / CLOCK_SLOWER)
        };
        let mut now = seen.map_or(last, goes_on);
        // An entry of this very clock is not ahead of it, though it is seen later than it was made.
        if seen.is_none() || last > now {
            (*seen, now) = (Some((last, Instant::now())), last);
        }
        now.max(Timestamp::new(self.node.now_ms()))
    }

    /// Lets no entry after one of time `last` be before `time`, which a client sent, if that is at
    /// most `allowance` ahead of the node's clock. Otherwise returns how long the client's request
    /// must wait. A time that is ahead by more than [`CLIENT_AHEAD_MAX`] is ignored.
    ///
    /// The bound is the node's clock, which no client moves: steps do not add up.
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
        if of_node > allowance && !is_planted(Defect::ClientMovesClock) {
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

    /// A node whose machine is this much ahead, among two others that are right.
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
            assert!(clock.now_ms().abs_diff(right) < 2 * CLOCK_OFF_MAX.as_millis() as u64);
            assert!(clock.off_ms().unwrap().abs_diff(ahead) < 1_000);
            // A jump between two comparisons is bounded as well.
            machine.set_ahead(-2 * ahead);
            assert!(clock.now_ms().abs_diff(right) < 2 * CLOCK_OFF_MAX.as_millis() as u64);
            machine.set_ahead(0);
            assert_eq!(clock.off_ms(), None);
        }
    }

    #[test]
    fn node_alone_follows_its_machine() {
        let (machine, clock, right) = node(0);
        clock.compare(&[], 1);
        machine.set_ahead(HOUR);
        assert!(clock.now_ms() >= right + HOUR as u64 && clock.off_ms().is_none());
    }

    #[test]
    fn clocks_of_a_minority_change_nothing() {
        let clock = NodeClock::new(Clock::system());
        clock.compare(&[0], 5);
        assert!(!clock.is_known() && clock.now_ms() > 0);
        // Of two, the earlier one.
        clock.compare(&[1_000], 3);
        assert!(clock.is_known() && clock.now_ms() < 60_000);
    }

    #[tokio::test(start_paused = true)]
    async fn time_goes_on_while_entries_are_ahead_of_the_clock() {
        let (_, node, right) = node(0);
        let shard = ShardClock::new(node);
        let ahead = Timestamp::new(right).after(HOUR as u64);
        assert_eq!(shard.now(ahead), ahead);
        tokio::time::advance(Duration::from_millis(1_600)).await;
        assert_eq!(shard.now(ahead), ahead.after(1_500));
        // Entries stamped by this clock, and applied some time later, do not hold it up.
        for _ in 0..1_600 {
            let stamp = shard.now(ahead);
            tokio::time::advance(Duration::from_millis(1)).await;
            shard.now(stamp);
        }
        assert_eq!(shard.now(ahead), ahead.after(3_000));
        // Another leader's entries may be further on.
        assert_eq!(shard.now(ahead.after(9_000)), ahead.after(9_000));
    }

    #[test]
    fn clock_follows_a_client_as_far_as_nodes_may_differ() {
        let (_, node, right) = node(0);
        let (shard, right) = (ShardClock::new(node), Timestamp::new(right));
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
        let (shard, right) = (ShardClock::new(node), Timestamp::new(right));
        let wait = shard.follow(right, right.after(9_000), Duration::from_millis(100));
        assert!(wait.is_some_and(|wait| wait <= Duration::from_millis(8_900)), "{wait:?}");
        assert!(shard.now(right) < right.after(9_000));
    }
}
