//! What a node knows about its own disk space and that of its peers.
//!
//! ```text
//! reserve = margin + the largest shard (a snapshot or vacuum) + twice the memtables (a flush)
//! ```
//!
//! Guarantees that the alarm is raised exactly while free space is below the reserve, which grows
//! under the alarm so that it does not flap. Out of scope: acting on the alarm (`space_alarm.rs`,
//! `compaction.rs`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use aspen_core::ids::NodeId;
use aspen_core::sync::Mutex;
use aspen_protocol::SpaceStatus;
use aspen_store::DiskSpace;

use crate::limits::{SPACE_MARGIN_BYTES, SPACE_MARGIN_DIVISOR};

/// Under the space alarm, the reserve grows by the margin divided by this, and the logs may grow by
/// the same amount between snapshots.
const SPACE_SLACK_DIVISOR: u64 = 4;

/// The latest measurement of this node's disk, and the alarms of all nodes.
#[derive(Default)]
pub struct NodeSpace {
    status: Mutex<SpaceStatus>,
    is_blocked: AtomicBool,
    /// The latest report of each node, including this one.
    alarms: Mutex<BTreeMap<NodeId, bool>>,
}

impl NodeSpace {
    pub fn status(&self) -> SpaceStatus {
        *self.status.lock()
    }

    /// Records a measurement. `maintenance` is the part of the reserve that depends on the data.
    pub fn update(&self, DiskSpace { total, free }: DiskSpace, maintenance: u64) -> SpaceStatus {
        let mut status = self.status.lock();
        let slack = |is_alarmed| if is_alarmed { margin(total) / SPACE_SLACK_DIVISOR } else { 0 };
        let least = margin(total) + maintenance;
        let is_alarmed = free < least + slack(status.is_alarmed);
        let reserve = least + slack(is_alarmed);
        // This is enough for every step, and not only for those that are waiting now.
        let needed = DiskSpace { total, free }.needed(maintenance);
        let needed = if self.is_blocked.load(Ordering::Relaxed) { needed } else { 0 };
        *status = SpaceStatus { total, free, reserve, needed, is_alarmed };
        *status
    }

    /// Records whether reclamation is waiting for free space.
    pub fn set_blocked(&self, is_blocked: bool) {
        self.is_blocked.store(is_blocked, Ordering::Relaxed);
    }

    /// Returns the bytes described by [`SPACE_SLACK_DIVISOR`], if this node's alarm is raised.
    pub fn alarm_slack(&self) -> Option<u64> {
        let status = self.status();
        status.is_alarmed.then_some(margin(status.total) / SPACE_SLACK_DIVISOR)
    }

    /// Returns false if the flush and checkpoint of a memtable of this size could fill the disk.
    pub fn can_flush(&self, memtable_bytes: u64) -> bool {
        let SpaceStatus { total, free, is_alarmed, .. } = self.status();
        !is_alarmed || DiskSpace { total, free }.fits_briefly(2 * memtable_bytes)
    }

    /// Returns whether `node` is running with its alarm raised, or `None` before its first report.
    pub fn reported(&self, node: NodeId) -> Option<bool> {
        self.alarms.lock().get(&node).copied()
    }

    /// Records whether `node` is running with its alarm raised.
    pub fn report(&self, node: NodeId, is_alarmed: bool) {
        self.alarms.lock().insert(node, is_alarmed);
    }

    /// Returns the next state of a shard's alarm. A new leader keeps an alarm until it knows the
    /// state of every voter.
    pub fn shard_alarm(&self, is_raised: bool, voters: impl IntoIterator<Item = NodeId>) -> bool {
        voters.into_iter().any(|voter| self.reported(voter).unwrap_or(is_raised))
    }
}

fn margin(total: u64) -> u64 {
    SPACE_MARGIN_BYTES.min(total / SPACE_MARGIN_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the alarm after each measurement. Sizes are in MiB.
    fn alarms<const N: usize>(total: u64, maintenance: u64, free: [u64; N]) -> [bool; N] {
        let space = NodeSpace::default();
        let disk = |free: u64| DiskSpace { total: total << 20, free: free << 20 };
        free.map(|free| space.update(disk(free), maintenance << 20).is_alarmed)
    }

    #[test]
    fn alarm_clears_only_well_above_the_level_that_raised_it() {
        assert_eq!(alarms(200, 10, [60, 59, 72, 73, 60]), [false, true, true, false, false]);
    }

    #[test]
    fn reported_reserve_is_the_level_at_which_the_alarm_changes() {
        let space = NodeSpace::default();
        let update = |free| space.update(DiskSpace { total: 1 << 30, free }, 0);
        let raised = update(update(1 << 30).reserve - 1);
        assert!(raised.is_alarmed && update(raised.reserve - 1).is_alarmed);
        assert!(!update(raised.reserve).is_alarmed);
    }

    #[test]
    fn blocked_node_asks_for_the_space_of_its_largest_step() {
        let space = NodeSpace::default();
        let disk = |free| DiskSpace { total: 1 << 30, free };
        assert_eq!(space.update(disk(0), 50 << 20).needed, 0);
        space.set_blocked(true);
        assert!(disk(space.update(disk(0), 50 << 20).needed).fits(50 << 20));
    }

    #[test]
    fn voter_that_has_not_reported_neither_raises_nor_clears_an_alarm() {
        let space = NodeSpace::default();
        let voters = [1, 2].map(NodeId::new);
        let next = || [false, true].map(|is_raised| space.shard_alarm(is_raised, voters));
        space.report(voters[0], false);
        assert_eq!(next(), [false, true]);
        for is_alarmed in [true, false] {
            space.report(voters[1], is_alarmed);
            assert_eq!(next(), [is_alarmed; 2]);
        }
    }

    #[test]
    fn reserve_of_a_large_disk_depends_on_the_data() {
        assert_eq!(alarms(2_000_000, 100, [1_000]), [false]);
        assert_eq!(alarms(2_000_000, 100_000, [101_000, 100_000]), [false, true]);
    }
}
