//! The settings that a node starts from: its identity, its files, its timing and its clock.
//!
//! Leaves out the bounds that no operator sets (`limits.rs`) and the file of the identity
//! (`folder.rs`).

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use aspen_core::defect::{Defect, is_planted};
use openraft::{Config, SnapshotPolicy};
use snafu::ResultExt;
use tokio::time::Instant;

use crate::error::{NodeError, RaftSnafu};
use crate::folder::Identity;
use crate::limits::{
    APPEND_ENTRIES_MAX, DIGEST_CHECK, HEARTBEAT_SHARE, LOG_BYTES_MAX, LOG_KEEP, SNAPSHOT_EVERY,
    TIDY_EVERY,
};

/// The times after which a node acts, and how often it makes snapshots.
///
/// With many shards heartbeats are rarer than this, and elections later, so that an idle shard
/// costs next to nothing: from 75 shards on each has a heartbeat every 2 ms times the number of
/// shards.
///
/// After the last heartbeat a voter keeps its promise to the leader for twice `election`, and waits once to
/// twice `election` more before it stands for election. By default a leader that is killed is replaced after
/// 0.6 to 1 s, and two heartbeats in a row may be lost.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The time between two heartbeats of a leader.
    pub heartbeat: Duration,
    /// A follower waits between this and twice this for a leader, once its promise to the last one is over. A
    /// vote that takes longer to reach the disk and to travel does not count.
    pub election: Duration,
    /// Entries between two snapshots.
    pub snapshot_every: u64,
    /// Entries kept behind a snapshot.
    pub log_keep: u64,
    /// Bytes of the logs of all shards together, besides half of the size of their states.
    pub log_bytes: u64,
    /// The time between two looks for room on the disk that can be given back.
    pub tidy: Duration,
    /// The time between two comparisons of digests with the other voters.
    pub digest_check: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(150),
            election: Duration::from_millis(250),
            snapshot_every: SNAPSHOT_EVERY,
            log_keep: LOG_KEEP,
            log_bytes: LOG_BYTES_MAX,
            tidy: TIDY_EVERY,
            digest_check: DIGEST_CHECK,
        }
    }
}

/// The settings that a node starts from.
pub struct NodeConfig {
    /// The node's identity, from its folder.
    pub identity: Identity,
    /// Folder of the shards' states.
    pub states: PathBuf,
    pub timing: Timing,
    pub clock: Clock,
}

/// A machine's clock: stamps the entries that its node proposes. Nothing else reads the clock.
#[derive(Clone, Debug, Default)]
pub struct Clock {
    ahead_ms: Arc<AtomicI64>,
    stands: Arc<AtomicBool>,
}

impl Clock {
    /// The clock of the system.
    pub fn system() -> Clock {
        Clock::default()
    }

    /// Lets the clock run `ahead_ms` ahead of the system's: machines' clocks never agree.
    pub fn set_ahead(&self, ahead_ms: i64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// Lets the clock run `by_ms` further ahead of the system's, or less far if negative.
    pub fn advance(&self, by_ms: i64) {
        self.ahead_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Lets no time pass for entries while the clock is behind them: for texts that name times.
    pub fn stand(&self, stands: bool) {
        self.stands.store(stands, Ordering::Relaxed);
    }

    /// Returns the milliseconds since `earlier`, whatever the time of day.
    pub(crate) fn passed_ms(&self, earlier: Instant) -> u64 {
        match self.stands.load(Ordering::Relaxed) {
            true => 0,
            false => earlier.elapsed().as_millis() as u64,
        }
    }

    /// Returns the milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = since.map_or(0, |since| since.as_millis() as u64);
        now.saturating_add_signed(self.ahead_ms.load(Ordering::Relaxed))
    }
}

/// Returns the timing as openraft takes it.
pub fn raft_config(timing: &Timing, shards: u16, cluster: u128) -> Result<Config, NodeError> {
    let heartbeat = timing.heartbeat.max(HEARTBEAT_SHARE * u32::from(shards));
    // A heartbeat that is lost or late must not cost the lead: a leader whom no majority answers for twice the
    // time of an election falls silent.
    let election = timing.election.max(heartbeat * 5 / 4);
    let (heartbeat, election) = (heartbeat.as_millis() as u64, election.as_millis() as u64);
    let config = Config {
        cluster_name: format!("{cluster:032x}"),
        heartbeat_interval: heartbeat,
        election_timeout_min: election,
        election_timeout_max: 2 * election,
        max_payload_entries: APPEND_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(timing.snapshot_every),
        max_in_snapshot_log_to_keep: timing.log_keep,
        // A restarted leader must not lead its old term without an election.
        enable_leader_restore: Some(false),
        // A node that was cut off must not depose a working leader when it comes back.
        enable_pre_vote: Some(true),
        // A leader that reaches no majority falls silent for as long as its last promise and an
        // election take: a voter that hears it, and a majority besides, can then elect another.
        quorum_loss_probe_interval: (!is_planted(Defect::HoldVoters)).then_some(4 * election),
        // Raft sees such a conflict only after the follower has stopped voting: `peer/raft_network.rs`.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().boxed().context(RaftSnafu { what: "the timing makes no sense" })
}
