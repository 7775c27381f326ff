//! Reclaims disk space: limits the size of a node's Raft logs and vacuums each shard's state.
//!
//! Raft purges a log by entry count, but 100,000 entries of 1 MiB take 100 GB. The node therefore
//! also enforces size limits:
//!
//! ```text
//!    purged | kept behind snapshot | since snapshot
//! log       | <= 1/64 of the limit | <= 1/16 of the limit    or 1/4 of the state, if larger
//! all logs  | <= the limit plus half the states; otherwise the largest logs are fully purged
//! ```
//!
//! A node with fewer than 8 shards has unused log capacity. Each log may then grow to the size of
//! its state before the next snapshot, within an equal share of half the limit.
//!
//! While a responsive follower is behind the leader's snapshot, only the total limit applies.
//! Otherwise, the entries written during a slow transfer would be purged before it ends, and the
//! follower would need one snapshot after another.
//!
//! Raft postpones a whole purge while it is sending any of those entries to a follower. At twice
//! the total limit, the node therefore cancels such appends, and the follower gets a snapshot.
//!
//! Under the space alarm, the total limit is a part of the reserve, and vacuums run every few
//! seconds.
//!
//! Otherwise guarantees that the total log size stays within the limit plus half the total state
//! size. Writes can temporarily exceed either bound between checks or during a snapshot. Once a
//! log exceeds a quarter of its state's size, building and sending a snapshot is cheaper than
//! sending the log. Out of scope: the log's files (`aspen-store`).

use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use tokio::time::{Instant, sleep};

use crate::limits::{LOG_CHECK_INTERVAL, LOG_KEPT_DIVISOR, LOG_SHARED_DIVISOR, LOG_SINCE_DIVISOR};
use crate::replica::{LogBytes, Replica};
use crate::replication::local_node::LocalNode;

/// A follower can delay a purge until the logs reach this multiple of their limit. The margin saves
/// a snapshot transfer if the follower is only slightly behind.
const LOG_OVERRUN_FACTOR: u64 = 2;

/// How often a node vacuums its shards under the space alarm.
const ALARM_VACUUM_INTERVAL: Duration = Duration::from_secs(2);

/// Purges oversized logs every [`LOG_CHECK_INTERVAL`] until the node is dropped.
pub async fn limit_log_sizes(node: Weak<LocalNode>) {
    loop {
        sleep(LOG_CHECK_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        if is_injected(Bug::CutByCount) {
            continue;
        }
        let works = |replica: &Arc<Replica>| replica.reader.failed().is_none();
        let replicas: Vec<Arc<Replica>> = node.replicas().filter(works).collect();
        let logs: Vec<LogBytes> = replicas.iter().map(|replica| replica.log_bytes()).collect();
        let all: u64 = logs.iter().map(|log| log.all).sum();
        node.space.observe_logs(all);
        let bytes_max = node.opener().log_bytes_max;
        let mut all_max = LogBytes::all_max(&logs, bytes_max);
        let mut cuts = cuts(&logs, bytes_max);
        if let Some(slack) = node.space.alarm_slack() {
            tighten(&mut cuts, &logs, slack);
            all_max = all_max.min(slack);
        }
        let is_overrun = all / LOG_OVERRUN_FACTOR > all_max && !is_injected(Bug::PinLog);
        for (replica, cut) in replicas.iter().zip(cuts) {
            let is_needed =
                replica.has_follower_behind_snapshot() && !is_injected(Bug::OutrunFollower);
            replica.reader.defer_snapshots(is_needed);
            if is_needed && cut.keep > 0 {
                continue;
            }
            // Another snapshot would move the purge ahead of the follower again.
            let awaits_follower = is_needed && !is_overrun && replica.log_bytes().kept > 0;
            if cut.snapshot && !awaits_follower {
                if cut.keep == 0 {
                    replica.reader.need_snapshot(2 * LOG_CHECK_INTERVAL);
                }
                replica.begin_snapshot().await;
            }
            if cut.keep == 0 {
                // The logs are too large: confirm the snapshot without waiting for the voters'
                // digests.
                replica.reader.confirm(replica.reader.applied());
            }
            let upto = replica.purge_log(cut.keep).await;
            if let Some(upto) = upto.filter(|_| is_overrun && cut.keep == 0) {
                replica.cancel_appends(upto).await;
            }
        }
    }
}

/// A plan for purging one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PurgePlan {
    /// True if a snapshot is due.
    snapshot: bool,
    /// Total size in bytes of the entries to retain even though the snapshot covers them.
    keep: u64,
}

/// Returns a purge plan for each log, in order, to stay within `bytes_max`.
fn cuts(logs: &[LogBytes], bytes_max: u64) -> Vec<PurgePlan> {
    // One of the logs belongs to the system group, which stays small.
    let share = bytes_max / LOG_SHARED_DIVISOR / (logs.len().max(2) as u64 - 1);
    let since_max = |log: &LogBytes| {
        log.of_state().max(log.state.min(share)).max(bytes_max / LOG_SINCE_DIVISOR)
    };
    let usual = |log: &LogBytes| PurgePlan {
        snapshot: log.since_snapshot > since_max(log),
        keep: log.of_state().max(bytes_max / LOG_KEPT_DIVISOR),
    };
    let mut cuts: Vec<PurgePlan> = logs.iter().map(usual).collect();
    let all: u64 = logs.iter().map(|log| log.all).sum();
    let mut excess = all.saturating_sub(LogBytes::all_max(logs, bytes_max));
    let mut largest: Vec<usize> = (0..logs.len()).collect();
    largest.sort_by_key(|at| Reverse(logs[*at].all.saturating_sub(2 * logs[*at].of_state())));
    for at in largest {
        if excess == 0 {
            break;
        }
        cuts[at] = PurgePlan { snapshot: logs[at].since_snapshot > 0, keep: 0 };
        excess = excess.saturating_sub(logs[at].all);
    }
    cuts
}

/// Limits the logs to a total of `slack` bytes, for the space alarm.
fn tighten(cuts: &mut [PurgePlan], logs: &[LogBytes], slack: u64) {
    let is_over = logs.iter().map(|log| log.all).sum::<u64>() > slack;
    for (cut, log) in cuts.iter_mut().zip(logs) {
        let share = slack / logs.len() as u64;
        cut.snapshot |= log.since_snapshot > share;
        cut.keep = cut.keep.min(share / LOG_KEPT_DIVISOR);
        // Only a full purge overrides a follower that is behind.
        if is_over && log.all > share {
            cut.keep = 0;
        }
    }
}

/// Vacuums each replica's state at the given interval until the node is dropped.
///
/// Guarantees that only one replica is vacuumed at a time, to leave disk bandwidth for clients, and
/// that vacuuming yields to that replica's writes (`aspen-store`). A snapshot is also replaced if
/// the state has shrunk substantially.
pub async fn vacuum_states(node: Weak<LocalNode>, every: Duration) {
    let mut last = Instant::now();
    loop {
        sleep(every.min(ALARM_VACUUM_INTERVAL)).await;
        let Some(node) = node.upgrade() else { return };
        let space = node.space.clone();
        if last.elapsed() < every && !space.status().is_alarmed {
            continue;
        }
        let replicas: Vec<Arc<Replica>> = node.replicas().collect();
        let budget = node.opener().log.throttle().space().clone();
        drop(node);
        for replica in replicas {
            replica.reader.vacuum().await;
            let status = replica.reader.status();
            if status.snapshot < status.applied && replica.reader.has_outgrown_snapshot() {
                replica.begin_snapshot().await;
            }
        }
        space.set_blocked(budget.take_deferred());
        last = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn log(kept: u64, since_snapshot: u64, state: u64) -> LogBytes {
        let kept = kept * MIB;
        let since_snapshot = since_snapshot * MIB;
        let state = state * MIB;
        LogBytes { all: kept + since_snapshot, since_snapshot, kept, state }
    }

    fn check(logs: &[LogBytes], want: &[(bool, u64)]) {
        let found = cuts(logs, 1024 * MIB);
        let found: Vec<_> = found.iter().map(|cut| (cut.snapshot, cut.keep / MIB)).collect();
        assert_eq!(found, want, "{logs:?}");
    }

    #[test]
    fn log_of_a_small_state_has_a_fixed_bound() {
        check(&[log(0, 64, 6), log(20, 65, 6)], &[(false, 16), (true, 16)]);
    }

    #[test]
    fn log_of_a_large_state_may_reach_a_quarter_of_its_size() {
        check(&[log(0, 2000, 8000), log(0, 2001, 8000)], &[(false, 2000), (true, 2000)]);
    }

    #[test]
    fn few_shards_use_the_spare_capacity_to_take_fewer_snapshots() {
        for (shards, state, bound) in [(1, 400, 400), (1, 900, 512), (2, 400, 256), (8, 400, 100)] {
            let mut logs = vec![log(0, 0, 0); shards + 1];
            for since in [bound, bound + 1] {
                logs[0] = log(0, since, state);
                assert_eq!(cuts(&logs, 1024 * MIB)[0].snapshot, since > bound, "{logs:?}");
            }
        }
    }

    #[test]
    fn logs_beyond_the_slack_of_the_alarm_are_purged_in_full() {
        for (kept, keep) in [(60, MIB / 2), (70, 0)] {
            let logs = [log(kept, 0, 8000), log(1, 0, 0)];
            let mut plans = cuts(&logs, 1024 * MIB);
            tighten(&mut plans, &logs, 64 * MIB);
            assert_eq!([plans[0].keep, plans[1].keep], [keep, MIB / 2]);
        }
    }

    #[test]
    fn largest_logs_are_compacted_when_the_total_exceeds_the_limit() {
        let mut logs = vec![log(8, 50, 0); 19];
        logs[3] = log(0, 60, 0);
        // This log is within the allowance for its state size.
        logs[7] = log(3000, 3000, 12_000);
        let mut want = vec![(false, 16); 19];
        (want[3], want[7]) = ((true, 0), (false, 3000));
        check(&logs, &want);
    }
}
