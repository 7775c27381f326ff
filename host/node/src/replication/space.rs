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
use crate::peer::{LogSpace, SpaceReport};

/// Under the space alarm, the reserve grows by the margin divided by this, and the logs may grow by
/// the same amount between snapshots.
const SPACE_SLACK_DIVISOR: u64 = 4;

/// Under the space alarm, the logs are full once they have grown by this multiple of the slack,
/// which is half of the margin. Snapshots normally keep them within the slack.
const LOG_GROWTH_FACTOR: u64 = 2;

/// The allowances of a node's replicas add up to the margin divided by this. Five kinds of state
/// have one each, and a snapshot copies them, so together they take about half of the margin.
const ALLOWANCE_DIVISOR: u64 = 16;

/// The smallest allowance, which is enough for a few consumers of 256 shards.
const ALLOWANCE_BYTES_MIN: u32 = 16 << 10;

/// The latest measurement of this node's disk, and the reports of all nodes.
#[derive(Default)]
pub struct NodeSpace {
    status: Mutex<SpaceStatus>,
    is_blocked: AtomicBool,
    /// Set while this node's alarm is raised.
    logs: Mutex<Option<LogGrowth>>,
    /// The latest report of each node, including this one.
    reports: Mutex<BTreeMap<NodeId, SpaceReport>>,
    /// False if none of `reports` has a full log. Every write checks this.
    has_full_log: AtomicBool,
}

/// The growth of this node's Raft logs under the alarm.
#[derive(Clone, Copy)]
struct LogGrowth {
    /// Their least total size since the alarm was raised.
    least: u64,
    is_full: bool,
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

    /// Records the total size of the Raft logs.
    pub fn observe_logs(&self, bytes: u64) {
        let slack = self.alarm_slack();
        let mut logs = self.logs.lock();
        // Only growth uses the reserve. The logs may have been large when the alarm was raised.
        let least = logs.map_or(bytes, |earlier| earlier.least.min(bytes));
        let growth = bytes - least;
        *logs = slack.map(|slack| LogGrowth { least, is_full: growth > LOG_GROWTH_FACTOR * slack });
    }

    /// Returns the report of this node, which has this many replicas, and may be copying a state.
    pub fn own_report(&self, replicas: usize, is_copying: bool) -> SpaceReport {
        let SpaceStatus { total, free, reserve, is_alarmed, .. } = self.status();
        if total == 0 {
            return SpaceReport::Unconstrained;
        }
        if !is_alarmed {
            return SpaceReport::Sufficient { available: free.saturating_sub(reserve) };
        }
        let share = margin(total) / ALLOWANCE_DIVISOR / replicas.max(1) as u64;
        let allowance = (share as u32).max(ALLOWANCE_BYTES_MIN);
        let log = if !self.logs.lock().is_some_and(|logs| logs.is_full) {
            LogSpace::Available
        } else if is_copying {
            LogSpace::Compacting
        } else {
            LogSpace::Full
        };
        SpaceReport::Low { allowance, log }
    }

    /// Returns the latest report of `node`, or `None` before its first one.
    pub fn reported(&self, node: NodeId) -> Option<SpaceReport> {
        self.reports.lock().get(&node).copied()
    }

    /// Records a report of `node`.
    pub fn report(&self, node: NodeId, report: SpaceReport) {
        let mut reports = self.reports.lock();
        reports.insert(node, report);
        let has_full_log = reports.values().any(|report| full_log(report).is_some());
        self.has_full_log.store(has_full_log, Ordering::Relaxed);
    }

    /// Discards the reports of the nodes that have left the cluster.
    pub fn retain_reports(&self, is_member: impl Fn(NodeId) -> bool) {
        self.reports.lock().retain(|node, _| is_member(*node));
    }

    /// Returns the nodes that are running with their alarm raised.
    pub fn alarmed(&self) -> Vec<NodeId> {
        let mut nodes = vec![];
        for (node, report) in self.reports.lock().iter() {
            if matches!(report, SpaceReport::Low { .. }) {
                nodes.push(*node);
            }
        }
        nodes
    }

    /// Returns the nodes whose logs must not grow. Takes no lock if there are none.
    pub fn with_full_logs(&self) -> Vec<(NodeId, LogSpace)> {
        if !self.has_full_log.load(Ordering::Relaxed) {
            return vec![];
        }
        let reports = self.reports.lock();
        reports.iter().filter_map(|(node, report)| Some((*node, full_log(report)?))).collect()
    }

    /// Returns the allowance that a shard's members need, or `None` if they need no alarm. A new
    /// leader keeps the `current` one until it knows the state of every member.
    pub fn shard_allowance(
        &self,
        current: Option<u32>,
        members: impl IntoIterator<Item = NodeId>,
    ) -> Option<u32> {
        let allowances = members.into_iter().filter_map(|member| match self.reported(member) {
            Some(SpaceReport::Low { allowance, .. }) => Some(allowance),
            Some(SpaceReport::Unconstrained | SpaceReport::Sufficient { .. }) => None,
            None => current,
        });
        allowances.min()
    }
}

fn full_log(report: &SpaceReport) -> Option<LogSpace> {
    match report {
        SpaceReport::Low { log, .. } if *log != LogSpace::Available => Some(*log),
        _ => None,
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
    fn member_that_has_not_reported_neither_raises_nor_clears_an_alarm() {
        let space = NodeSpace::default();
        let members = [1, 2].map(NodeId::new);
        let next = || [None, Some(9)].map(|current| space.shard_allowance(current, members));
        space.report(members[0], SpaceReport::Sufficient { available: 1 });
        assert_eq!(next(), [None, Some(9)]);
        space.report(members[1], SpaceReport::Low { allowance: 5, log: LogSpace::Available });
        assert_eq!(next(), [Some(5); 2]);
        space.report(members[1], SpaceReport::Unconstrained);
        assert_eq!(next(), [None; 2]);
    }

    #[test]
    fn allowances_of_all_replicas_are_a_small_part_of_the_reserve() {
        let space = NodeSpace::default();
        let reserve = space.update(DiskSpace { total: 256 << 20, free: 0 }, 0).reserve;
        for replicas in [2, 9, 257] {
            let SpaceReport::Low { allowance, .. } = space.own_report(replicas, false) else {
                panic!()
            };
            assert!(u64::from(allowance) * replicas as u64 <= reserve / 16, "{replicas}");
        }
    }

    #[test]
    fn log_is_full_once_it_has_grown_by_half_of_the_margin() {
        let space = NodeSpace::default();
        let node = NodeId::new(1);
        space.update(DiskSpace { total: 1 << 30, free: 0 }, 0);
        for (mib, is_full) in [(500, false), (628, false), (629, true), (1, false), (130, true)] {
            space.observe_logs(mib << 20);
            for (is_copying, log) in [(false, LogSpace::Full), (true, LogSpace::Compacting)] {
                space.report(node, space.own_report(1, is_copying));
                assert_eq!(space.with_full_logs() == [(node, log)], is_full, "{mib}");
            }
        }
        space.retain_reports(|_| false);
        assert!(space.with_full_logs().is_empty(), "a removed node delays no write");
    }

    #[test]
    fn reserve_of_a_large_disk_depends_on_the_data() {
        assert_eq!(alarms(2_000_000, 100, [1_000]), [false]);
        assert_eq!(alarms(2_000_000, 100_000, [101_000, 100_000]), [false, true]);
    }
}
