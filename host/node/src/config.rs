//! A node's startup configuration: identity, files, timing and clock.
//!
//! Out of scope: fixed limits (`limits.rs`) and the identity file (`directory.rs`).

pub mod directory;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use aspen_core::bug::{Bug, is_injected};
use aspen_net::PeerId;
use openraft::{Config, SnapshotPolicy};
use snafu::ResultExt;
use tokio::time::Instant;

use crate::config::directory::Identity;
use crate::error::{NodeError, RaftSnafu};
use crate::limits::{
    APPEND_ENTRIES_MAX, DIGEST_CHECK_INTERVAL, HEARTBEAT_SHARE, LOG_BYTES_MAX, SCRUB_INTERVAL,
};

/// Number of log entries between snapshots. A batch counts as one entry.
const SNAPSHOT_INTERVAL: u64 = 100_000;

/// Number of entries kept in the log after a snapshot covers them, so that a node can catch up from
/// the log after a brief outage. A batch counts as one entry.
const LOG_KEEP: u64 = 20_000;

/// How often a node vacuums its shards to reclaim disk space. Each pass flushes applied writes, so
/// that deleted rows are reclaimed even if no more writes arrive.
const VACUUM_INTERVAL: Duration = Duration::from_secs(60);

/// A node's timeouts, intervals and snapshot frequency.
///
/// With many shards, heartbeat intervals and election timeouts grow to keep idle shards cheap: with
/// 75 or more shards, the heartbeat interval is 2 ms times the number of shards.
///
/// After the last heartbeat, a voter honors the leader's lease for twice `election`, then waits
/// another one to two times `election` before campaigning. By default, a killed leader is replaced
/// in 0.6 to 1 s, and two consecutive heartbeats may be lost.
///
/// These timeouts are minimums. They grow in proportion if the round-trip time between nodes
/// exceeds half of `heartbeat`.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// After the leader's lease expires, a follower waits one to two times this long for a leader.
    /// A vote that takes longer than this timeout to persist and deliver does not count.
    pub election: Duration,
    /// The number of entries between snapshots.
    pub snapshot_interval: u64,
    /// The number of entries kept in the log after a snapshot covers them.
    pub log_keep: u64,
    /// The size limit, in bytes, for the logs of all shards combined. Half of the shards' total
    /// state size is added to this limit.
    pub log_bytes: u64,
    /// The interval between checks for reclaimable disk space.
    pub vacuum: Duration,
    /// The pause between two scrubs of all replicas.
    pub scrub: Duration,
    /// The interval between digest comparisons with the other voters.
    pub digest_check: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(150),
            election: Duration::from_millis(250),
            snapshot_interval: SNAPSHOT_INTERVAL,
            log_keep: LOG_KEEP,
            log_bytes: LOG_BYTES_MAX,
            vacuum: VACUUM_INTERVAL,
            scrub: SCRUB_INTERVAL,
            digest_check: DIGEST_CHECK_INTERVAL,
        }
    }
}

/// A node's startup configuration.
pub struct NodeConfig {
    /// The node's identity, from its directory.
    pub identity: Identity,
    /// The directory that holds each shard's state.
    pub states: PathBuf,
    pub timing: Timing,
    pub clock: Clock,
    pub options: NodeOptions,
}

/// The settings in which the nodes of a cluster may differ. They apply to one run.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions {
    /// The memory budget that sizes the memtables and caches of all shards, or `None` for 512 MiB.
    pub memory_bytes: Option<u64>,
    /// The number of threads that run a batch's calls in parallel, or `None` for one per core. It
    /// is limited to [`APPLY_THREADS_MAX`](aspen_store::APPLY_THREADS_MAX). With 1, apply is
    /// serial.
    pub apply_threads: Option<usize>,
    /// If true, a leader serves linearizable reads by its lease, without asking a quorum. This is
    /// safe only if all nodes have the same [`Timing`], and no node's monotonic clock runs twice as
    /// fast as this node's. That clock may stop while the machine is suspended.
    pub lease_reads: bool,
    /// A client key that has full access to this node, regardless of the access list.
    pub admin_key: Option<PeerId>,
}

/// The clock that timestamps the entries a node proposes. Nothing else reads it.
#[derive(Clone, Debug, Default)]
pub struct Clock {
    ahead_ms: Arc<AtomicI64>,
    is_frozen: Arc<AtomicBool>,
}

impl Clock {
    /// Returns the system clock.
    pub fn system() -> Clock {
        Clock::default()
    }

    /// Sets the clock `ahead_ms` ahead of the system clock to simulate clock skew.
    pub fn set_ahead(&self, ahead_ms: i64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// Moves the clock forward by `by_ms`, or backward if negative.
    pub fn advance(&self, by_ms: i64) {
        self.ahead_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Stops entry timestamps from advancing while they are ahead of this clock, so that output
    /// containing timestamps is reproducible.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.is_frozen.store(is_frozen, Ordering::Relaxed);
    }

    /// Returns the milliseconds since `earlier`, independent of wall-clock time.
    pub(crate) fn passed_ms(&self, earlier: Instant) -> u64 {
        if self.is_frozen.load(Ordering::Relaxed) {
            0
        } else {
            earlier.elapsed().as_millis() as u64
        }
    }

    /// Returns the milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = since.map_or(0, |since| since.as_millis() as u64);
        now.saturating_add_signed(self.ahead_ms.load(Ordering::Relaxed))
    }
}

/// Converts the timing to an openraft configuration.
pub fn raft_config(timing: &Timing, shards: u16, cluster: u128) -> Result<Config, NodeError> {
    let heartbeat = timing.heartbeat.max(HEARTBEAT_SHARE * u32::from(shards));
    // One lost or late heartbeat must not cause a leader change. A leader stops sending heartbeats
    // after two election timeouts without a response from a quorum.
    let election = timing.election.max(heartbeat * 5 / 4);
    let heartbeat = heartbeat.as_millis() as u64;
    let election = election.as_millis() as u64;
    let config = Config {
        cluster_name: format!("{cluster:032x}"),
        heartbeat_interval: heartbeat,
        election_timeout_min: election,
        election_timeout_max: 2 * election,
        max_payload_entries: APPEND_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(timing.snapshot_interval),
        max_in_snapshot_log_to_keep: timing.log_keep,
        // See `replication/heartbeats.rs`.
        enable_tick: false,
        // Enabled per replica, once its log is known to have every acknowledged entry.
        enable_elect: false,
        // A restarted leader would campaign without a pre-vote, and disrupt its successor.
        enable_leader_restore: Some(false),
        // A partitioned node must not disrupt a working leader when it reconnects.
        enable_pre_vote: Some(true),
        // A leader that loses its quorum pauses its heartbeats, so that a voter that can reach both
        // it and a quorum can be elected. The pause covers that voter's lease (2), its longest
        // timeout (2) and the election (2). The voter draws a new timeout only when it campaigns,
        // so if it missed one pause, it would miss them all.
        quorum_loss_probe_interval: (!is_injected(Bug::HoldVoters)).then_some(6 * election),
        // Raft learns that a follower's log has reverted only after that follower has recorded
        // the loss; see `peer/append.rs`.
        allow_log_reversion: Some(true),
        // Lets a read learn the commit index without a message to Raft's task.
        enable_local_lease_read: Some(true),
        ..Config::default()
    };
    config.validate().boxed().context(RaftSnafu { what: "invalid Raft timing configuration" })
}
