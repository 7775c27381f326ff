//! Measures and purges a replica's log.
//!
//! Raft guarantees that only entries covered by a snapshot are purged. Out of scope: log size
//! limits (`replication/compaction.rs`).

use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::NodeId;
use openraft::LogIdOptionExt;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep};

use crate::limits::{CAUGHT_UP_LAG_MAX, LOG_CHECK_INTERVAL};
use crate::replica::parts::Replica;

/// How long a leader waits for a new snapshot before it adds a member anyway, in addition to the
/// time that [`FRESH_SNAPSHOT_BYTES_PER_SECOND`] allows.
const FRESH_SNAPSHOT_WAIT: Duration = Duration::from_secs(10);

/// The slowest rate at which such a snapshot is expected to be built. Several concurrent snapshots
/// share the I/O throttle.
const FRESH_SNAPSHOT_BYTES_PER_SECOND: u64 = 2 << 20;

/// Scales the log limits for large shards. The limits on the log written since a snapshot and on
/// the log retained behind it are each at least the state size divided by this value. This prevents
/// a few writes from triggering a copy of a large state.
const LOG_STATE_DIVISOR: u64 = 4;

/// The sizes of a replica's log and state, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogBytes {
    /// Size of the whole log.
    pub all: u64,
    /// Size of the applied entries that are not in the snapshot.
    pub since_snapshot: u64,
    /// Size of the entries that are covered by the snapshot but retained for nodes that were
    /// briefly offline.
    pub kept: u64,
    /// The size of the state, without the changes that exceed its retention. Those grow with the
    /// writes during a reshard, so a limit that followed them would not bound the log.
    pub state: u64,
}

impl LogBytes {
    /// Returns the log size allowed for a state of this size. The allowance applies separately to
    /// entries before and after the snapshot.
    pub fn of_state(&self) -> u64 {
        self.state / LOG_STATE_DIVISOR
    }

    /// Returns the combined limit for these logs: `bytes_max` plus the allowance that each log gets
    /// for the size of its state.
    pub fn all_max(logs: &[LogBytes], bytes_max: u64) -> u64 {
        bytes_max + logs.iter().map(|log| 2 * log.of_state()).sum::<u64>()
    }
}

impl Replica {
    /// Returns the size of this replica's log.
    pub fn log_bytes(&self) -> LogBytes {
        let snapshot = self.snapshot_index();
        let applied = self.reader.applied();
        let excess =
            if is_injected(Bug::HoldExtendsLog) { 0 } else { self.reader.excess_change_bytes() };
        LogBytes {
            all: self.log.bytes_between(0, u64::MAX),
            since_snapshot: self.log.bytes_between(snapshot, applied),
            kept: self.log.bytes_between(0, snapshot),
            state: self.reader.used_bytes().saturating_sub(excess),
        }
    }

    /// Triggers a snapshot of the applied state, unless one is already being built.
    pub async fn begin_snapshot(&self) {
        self.reader.want_snapshot();
        // This fails only if the Raft group has stopped.
        let _ = self.raft.trigger().snapshot().await;
    }

    /// Prepares for a new member, which would otherwise run every call since an old snapshot again,
    /// about as slowly as this replica runs new ones. Gives up if the snapshot takes too long.
    pub async fn refresh_snapshot(&self) {
        let applied = self.reader.applied();
        let is_fresh = || self.snapshot_index() + CAUGHT_UP_LAG_MAX >= applied;
        if is_fresh() {
            return;
        }
        let copying = self.reader.used_bytes() / FRESH_SNAPSHOT_BYTES_PER_SECOND;
        let deadline = Instant::now() + FRESH_SNAPSHOT_WAIT + Duration::from_secs(copying);
        while !is_fresh() && Instant::now() < deadline {
            self.begin_snapshot().await;
            sleep(LOG_CHECK_INTERVAL).await;
        }
        // Raft sends its snapshot only if the log is incomplete. This fails only if it has stopped.
        let _ = self.raft.trigger().purge_log(0).await;
    }

    /// Asks Raft to purge entries covered by the snapshot until about `bytes` of them remain.
    /// Returns the last index to be purged, if any.
    pub async fn purge_log(&self, bytes: u64) -> Option<u64> {
        let upto = self.log.cut(self.snapshot_index(), bytes)?;
        self.raft.trigger().purge_log(upto).await.ok().map(|()| upto)
    }

    /// Cancels the appends that delay the requested purge through index `upto`.
    pub async fn cancel_appends(&self, upto: u64) {
        self.log_floor.send_replace(upto + 1);
        // An append that is waiting for a retry also delays the purge. An empty list means all
        // followers. This fails only if the Raft group has stopped.
        let _ = self.raft.trigger().reset_backoff([]).await;
    }

    /// Returns true if this replica leads a responsive member that has not reached its snapshot.
    pub fn has_follower_behind_snapshot(&self) -> bool {
        let in_contact = self.responsive_members();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut members = metrics.replication.iter().flatten();
        members.any(|(id, has)| *has < metrics.snapshot && in_contact.contains(&NodeId::new(*id)))
    }

    fn snapshot_index(&self) -> u64 {
        self.raft.metrics().borrow_watched().snapshot.index().unwrap_or(0)
    }
}
