//! Node-local limits.
//!
//! Guarantees that changing these limits does not affect any replicated decision. Out of scope:
//! cluster-wide limits (`aspen_core::limits`).

use std::time::Duration;

/// Maximum entry bytes per Raft message. One additional entry still fits in an 8 MiB frame.
pub const APPEND_BYTES_MAX: usize = 1 << 20;

/// Maximum size of a proposal batch. A larger entry is proposed separately, because its size
/// outweighs the per-entry overhead.
pub const PROPOSAL_BYTES_MAX: usize = 64 << 10;

/// Maximum entries per Raft message.
pub const APPEND_ENTRIES_MAX: u64 = 1024;

/// How long a leader waits for more entries before sending a follower only the commit index. A
/// client issuing back-to-back requests needs a millisecond or two.
pub const COMMIT_WAIT: Duration = Duration::from_millis(5);

/// Timeout for a follower to write entries. Longer than a typical disk stall.
pub const APPEND_WAIT: Duration = Duration::from_secs(1);

/// Chunk size for snapshot transfers.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

/// Rate limit for sending a snapshot, so that shards on both nodes keep making progress. A gigabyte
/// takes 16 seconds.
pub const SNAPSHOT_BYTES_PER_SECOND: u64 = 64 << 20;

/// How long a write waits for its outcome before the client is asked to retry. Shorter than the
/// client's attempt timeout, so that the client learns the cause.
pub const WRITE_WAIT: Duration = Duration::from_secs(4);

/// How long a read waits for a quorum to confirm the leader. Also below the client's timeout.
pub const READ_WAIT: Duration = Duration::from_secs(4);

/// Maximum change set bytes scanned per page, which takes tens of milliseconds. A client with a
/// selective watch may get an empty page and request the next.
pub const CHANGES_READ_BYTES: usize = 4 << 20;

/// How often a request waiting for changes checks that its replica is still fresh.
pub const CHANGES_FRESHNESS_INTERVAL: Duration = Duration::from_secs(2);

/// How long changes accumulate after a batch that no client was waiting for.
pub const CHANGES_PAUSE: Duration = Duration::from_millis(5);

/// How long changes accumulate, per waiting client, after a batch that woke one of them.
pub const CHANGES_PAUSE_EACH: Duration = Duration::from_micros(1);

/// How often a node polls leaders for the freshness of its replicas. A stale read needs no quorum
/// if it tolerates this age plus two heartbeats.
pub const FRESHNESS_INTERVAL: Duration = Duration::from_secs(1);

/// The age at which a node's copy of the access list expires. A partitioned node then stops serving
/// the listed clients, so a revocation takes effect everywhere within this time. Longer than the
/// system group is typically without a leader.
pub const ACCESS_AGE_MAX: Duration = Duration::from_secs(10);

/// Margin added to [`ACCESS_AGE_MAX`] to allow for clock drift.
pub const ACCESS_AGE_MARGIN: Duration = Duration::from_secs(1);

/// How long a request about the node itself waits for the latest access list.
pub const ACCESS_TRY_WAIT: Duration = Duration::from_millis(500);

/// How long a polled node waits for requests that started under old permissions. Those clients are
/// disconnected immediately.
pub const ACCESS_SETTLE_WAIT: Duration = Duration::from_secs(1);

/// Pause after writing denials to the audit log. A flood produces two entries per interval.
pub const AUDIT_PAUSE: Duration = Duration::from_secs(1);

/// Maximum distinct denials of each kind queued for the audit log. The rest are only counted.
pub const AUDIT_WAITING_MAX: usize = 32;

/// Window in milliseconds for deduplicating audit events. The same change arrives once per shard
/// and per attempt.
pub const AUDIT_REPEAT_MS: u64 = 60_000;

/// Number of keys (N) tracked for conflicts. Any key with over 1/N of the conflicts is included.
pub const HOT_KEYS_MAX: usize = 64;

/// Maximum events per response, which keeps it under 1 MB.
pub const AUDIT_PAGE_EVENTS: usize = 1000;

/// How long a cross-shard transaction is attempted before the client is asked to retry.
pub const CROSS_SHARD_WAIT: Duration = Duration::from_secs(4);

/// Timeout for a shard's vote.
pub const PREPARE_WAIT: Duration = Duration::from_secs(3);

/// How long the driver tries to deliver a decision to a shard before leaving it to the sweep.
pub const FINISH_WAIT: Duration = Duration::from_secs(5);

/// How long a request waits on a lock before the node queries the transaction's decision. Longer
/// than a transaction normally takes.
pub const LOCK_RESOLVE_DELAY: Duration = Duration::from_millis(250);

/// How long a read or write waits for cross-shard transactions that block it.
pub const LOCKED_WAIT: Duration = Duration::from_secs(4);

/// Delay between attempts to find another shard's leader.
pub const LEADER_RETRY: Duration = Duration::from_millis(50);

/// Per-node timeout for a request to another shard. The next node is then tried, in case the
/// response was lost or the node is down.
pub const LEADER_ATTEMPT_WAIT: Duration = Duration::from_secs(2);

/// A call is heavy if it exceeds both this duration and [`HEAVY_FUEL`]. A typical call takes a
/// hundredth of this.
pub const HEAVY_TIME: Duration = Duration::from_millis(1);

/// An amount of fuel that takes less than [`HEAVY_TIME`] on an idle machine.
pub const HEAVY_FUEL: u64 = 1_000_000;

/// While there is other work, heavy calls pause for this multiple of the previous one's duration.
/// This gives them a fifth of the time. With a third, three two-core nodes would each spend half a
/// core.
pub const HEAVY_PAUSE_FACTOR: u32 = 4;

/// Maximum pause after heavy calls. Caps the debt from many concurrent calls, so that other
/// clients' heavy calls still complete before they time out.
pub const HEAVY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// How long a heavy call queues before the client is asked to retry. Shorter than the client's
/// attempt timeout.
pub const HEAVY_WAIT: Duration = Duration::from_secs(4);

/// After this long without other work, more heavy calls may run concurrently.
pub const IDLE_AFTER: Duration = Duration::from_secs(1);

/// Concurrency multiplier for heavy calls when there is no other work. Keeps apply busy while a
/// call is being replicated. Newly arriving work waits for these calls once.
pub const IDLE_CONCURRENCY: usize = 4;

/// Maximum queued heavy calls per node.
pub const WAITING_MAX: usize = 1024;

/// Maximum queued heavy calls per caller on a node.
pub const WAITING_OF_CALLER_MAX: usize = 256;

/// Maximum principals in a node's usage metrics, since each needs its own time series.
pub const CLIENTS_MEASURED_MAX: usize = 50;

/// Number of recently called functions whose cost is cached, at about 300 bytes each.
pub const FUNCTIONS_KNOWN_MAX: usize = 1024;

/// Maximum open views per shard for consistent scans. Each retains the shard's buffered writes (at
/// most 64 MiB, usually far less) and about 300 KiB for a connection.
pub const VIEWS_MAX: usize = 16;

/// A view that is idle for this long is considered abandoned and is closed.
pub const VIEW_IDLE_MAX: Duration = Duration::from_secs(60);

/// A view that was never read is closed sooner: the client may have opened another one meanwhile.
pub const VIEW_UNREAD_MAX: Duration = Duration::from_secs(10);

/// Maximum age of a view, because the state's write-ahead log grows while it is open. At 300,000
/// entries per second, this is enough to read 100 million.
pub const VIEW_AGE_MAX: Duration = Duration::from_secs(600);

/// Maximum time apply is paused while all shards pin a view, which usually takes a few
/// milliseconds. On timeout, the view is retried. Checked every [`RATE_INTERVAL`], so the pause may
/// be that much longer.
pub const GATE_MAX: Duration = Duration::from_secs(1);

/// Timeout for the hold that keeps a shard from coordinating transactions while a view opens.
pub const HOLD_MAX: Duration = Duration::from_secs(3);

/// How long a view waits for in-flight cross-shard transactions.
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for a shard to complete one step of opening a view.
pub const VIEW_STEP_WAIT: Duration = Duration::from_secs(2);

/// Delays before each attempt to send a step to a shard. Gates that are already closed remain
/// closed for [`GATE_MAX`].
pub const VIEW_STEP_PAUSES: [Duration; 3] =
    [Duration::ZERO, Duration::from_millis(250), Duration::from_millis(500)];

/// How often a leader sweeps for abandoned cross-shard transactions. A transaction found twice is
/// considered abandoned.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How often a leader checks for expired leases and due schedules. Either may be late by this
/// interval plus the entry's latency.
pub const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Per-shard share of the expiry check interval. Above 100 shards, checks become less frequent to
/// keep idle shards cheap.
pub const EXPIRY_CHECK_SHARE: Duration = Duration::from_millis(1);

/// How far a timestamp that an administrator saw on other shards may advance a shard's time past
/// the node's clock. Allows for nodes with different medians after a restart. Also the longest that
/// a request waits for the shard's clock instead.
pub const CLIENT_AHEAD_MAX: Duration = Duration::from_secs(10);

/// The corresponding limit for a tenant, which can expire other clients' leases this much earlier.
/// Exceeds clock skew under NTP, so legitimate requests rarely wait.
pub const TENANT_AHEAD_MAX: Duration = Duration::from_millis(100);

/// Maximum offset from the cluster's median clock that is tolerated in entry timestamps. Leases and
/// schedules may shift by this much after a leader change. Clocks synchronized by NTP differ by
/// milliseconds.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(1);

/// How often a node compares clocks with its peers. In between it measures elapsed time locally,
/// which drifts by less than a millisecond.
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Clock check interval until a quorum responds. Allows several tries during the first election.
pub const CLOCK_RETRY: Duration = Duration::from_millis(100);

/// Timeout for reading a peer's clock. No longer than the election timeout, in case a node is down.
/// A reading is off by at most half the round-trip time.
pub const CLOCK_WAIT: Duration = Duration::from_millis(250);

/// Slew divisor used while entry time is ahead of the clocks. A one-hour lead is absorbed in 16
/// hours, during which leases last a sixteenth longer.
pub const CLOCK_SLEW_DIVISOR: u64 = 16;

/// The shortest outage that counts as a service gap. Less than a leader failover takes.
pub const SERVICE_GAP_MIN: Duration = Duration::from_millis(500);

/// How long a leader waits for a quorum before closing a service gap.
pub const RESUME_WAIT: Duration = Duration::from_secs(1);

/// Timeout for transferring one snapshot chunk.
pub const SNAPSHOT_CHUNK_WAIT: Duration = Duration::from_secs(10);

/// How long a leader that is shutting down waits for another node to take over.
pub const HANDOVER_WAIT: Duration = Duration::from_millis(1500);

/// How often a node compares its leader count with its peers'. Leadership is unbalanced for this
/// long after a node rejoins. A check takes microseconds.
pub const BALANCING_INTERVAL: Duration = Duration::from_secs(1);

/// Pause between a node's leadership transfers. Spreading 256 shards from one node over three takes
/// 40 s, and clients rarely hit a leaderless shard.
pub const BALANCING_PAUSE: Duration = Duration::from_millis(200);

/// Pause after a failed leadership transfer. Outlasts any election that it triggered.
pub const BALANCING_BACKOFF: Duration = Duration::from_secs(10);

/// Maximum lag, in entries, of a leadership transfer target. Equal to one message.
pub const BALANCING_LAG_MAX: u64 = APPEND_ENTRIES_MAX;

/// How often a node reconciles its replicas with the placement map during a move.
pub const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);

/// Reconciliation interval when nothing is moving. Checking 256 shards takes about 100 us.
pub const RECONCILE_IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Number of passes that check only the system group after a full pass finds no work. If the node
/// becomes leader of a shard with an unfinished change, it notices within this many
/// [`RECONCILE_IDLE_INTERVAL`] intervals.
pub const RECONCILE_IDLE_PASSES: u32 = 10;

/// Maximum shards that a leader copies concurrently. Each copy reads the shard's entire state.
pub const CONCURRENT_MOVES_MAX: usize = 4;

/// Maximum lag, in entries, for a replica to count as caught up during a membership change.
pub const CAUGHT_UP_LAG_MAX: u64 = 1000;

/// Maximum voters in the system group. Five tolerate two failures, and more would only slow it
/// down. The other nodes are learners.
pub const SYSTEM_VOTERS_MAX: usize = 5;

/// Timeout for a placement map update. Allows for an election with a lost message.
pub const MAP_WAIT: Duration = Duration::from_secs(4);

/// Polling interval while waiting for a new cluster. Longer than a commit takes.
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Timeout before a shard's first election is retried. All shards in a new cluster hold elections
/// concurrently.
pub const FIRST_ELECTION_WAIT: Duration = Duration::from_secs(2);

/// How long to wait for all shards in a new cluster to elect leaders. After that the node reports
/// ready anyway, and requests wait for the leaders.
pub const BOOTSTRAP_WAIT: Duration = Duration::from_secs(10);

/// How long a node waits for a newer placement map before requesting it or retrying.
pub const MAP_RETRY: Duration = Duration::from_millis(200);

/// How much longer than the leader other replicas may take to compile an upload. A slower replica
/// compiles when it applies the entry.
pub const COMPILE_AHEAD_WAIT: Duration = Duration::from_secs(3);

/// How long a replica waits for upload parts that the leader has applied.
pub const PARTS_WAIT: Duration = Duration::from_secs(2);

/// How often a replica polls for upload parts.
pub const PARTS_POLL: Duration = Duration::from_millis(20);

/// Timeout for fetching a peer's placement map, leader count or profiles.
pub const PEER_QUERY_WAIT: Duration = Duration::from_secs(2);

/// Maximum addresses contacted per round to announce a new address: four for each of 16 members.
/// The next round starts seconds later.
pub const ANNOUNCE_ADDRESSES_MAX: usize = 64;

/// Timeout when probing for another process running as the same node.
pub const PROBE_WAIT: Duration = Duration::from_secs(2);

/// How long a node asked to host a replica waits for the placement map that assigns it.
pub const HOST_WAIT: Duration = Duration::from_secs(2);

/// Entries between snapshots. A batch counts as one entry.
pub const SNAPSHOT_INTERVAL: u64 = 100_000;

/// Entries or batches retained behind a snapshot, so that a node can catch up from the log after a
/// brief outage.
pub const LOG_KEEP: u64 = 20_000;

/// Total log size limit for a node, in addition to half the size of its states. A typical cluster's
/// 8 shards can use what [`LOG_SINCE_DIVISOR`] and [`LOG_KEPT_DIVISOR`] allow, with half left for
/// writes that arrive while snapshots are built.
pub const LOG_BYTES_MAX: u64 = 1 << 30;

/// Divisor of [`LOG_BYTES_MAX`] that limits a shard's log since its last snapshot to 64 MiB.
/// Snapshotting a state of that size takes about a second.
pub const LOG_SINCE_DIVISOR: u64 = 16;

/// Divisor of [`LOG_BYTES_MAX`] that limits the log retained behind a snapshot to 16 MiB. That is
/// smaller than most snapshots, which a lagging node would otherwise need.
pub const LOG_KEPT_DIVISOR: u64 = 64;

/// The log limits on each side of a snapshot are at least the state size divided by this, so that a
/// few writes do not trigger a copy of a large state.
pub const LOG_STATE_DIVISOR: u64 = 4;

/// How often a node checks its log sizes. At 100 MB/s, the logs overshoot their limit by 25 MB.
pub const LOG_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How often a node's states reclaim disk space. Each pass flushes applied writes, so that deleted
/// rows are reclaimed even if no more writes arrive.
pub const VACUUM_INTERVAL: Duration = Duration::from_secs(60);

/// Minimum interval between membership refreshes triggered by rejecting an unknown peer.
pub const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// Limits the heartbeats from one node to another to one per 2 ms, over all shards. With up to 75
/// shards, each gets seven per second. Beyond that they share 500 per second, or about two each
/// with 256. Failover then takes 2 to 3 s instead of 0.6 to 1 s (`raft_config`), but 256 idle
/// shards remain cheap.
pub const HEARTBEAT_SHARE: Duration = Duration::from_millis(2);

/// Heartbeat intervals without contact after which a node is no longer considered the leader.
pub const LEADER_SILENCE_MAX: u32 = 5;

/// Maximum shards opened concurrently. Each uses a thread, and threads allocate from separate
/// pools: opening 256 idle shards simultaneously used 10% more memory.
pub const CONCURRENT_OPENS_MAX: usize = 4;

/// The time over which the rate of applied entries is measured.
pub const RATE_WINDOW: Duration = Duration::from_secs(5);

/// How often each replica's last applied index is sampled.
pub const RATE_INTERVAL: Duration = Duration::from_secs(1);

/// How often a replica compares digests with the other voters. A diverged replica serves incorrect
/// data for about this long.
pub const DIGEST_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for fetching another replica's digests.
pub const DIGEST_WAIT: Duration = Duration::from_secs(2);

/// Maximum digests per request. Searching the 65,536 that a replica keeps takes three rounds.
pub const DIGESTS_PER_REQUEST_MAX: usize = 64;

/// How long a replica with no state waits before requesting a snapshot from the next peer.
pub const FETCH_RETRY: Duration = Duration::from_secs(1);

/// How long snapshot creation is unthrottled after a replica requests one. That replica tries all
/// other nodes before retrying this one.
pub const SNAPSHOT_BOOST: Duration = Duration::from_secs(15);

/// How long a superseded snapshot is kept for a replica to fetch its next chunk. Limited because
/// the file uses disk space.
pub const OUTGOING_KEEP: Duration = Duration::from_secs(30);

/// Maximum prefixes with a budget. A node matches each request's keys against all of them.
pub const BUDGETS_MAX: usize = 256;

/// How long a request waits for its budget before the client must retry. Well below the client's
/// attempt timeout.
pub const BUDGET_WAIT: Duration = Duration::from_secs(1);

/// Token bucket capacity, expressed as refill time. Fuel and response bytes are charged afterward,
/// so this limits how many expensive requests start before the first is charged.
pub const BUDGET_BURST: Duration = Duration::from_millis(100);

/// Minimum units per second for keep-alives and sessions. A client with a tiny budget must still be
/// able to open sessions and renew a few leases.
pub const UPKEEP_UNITS_MIN: u32 = 100;

/// Maximum bytes of unsent large responses per tenant on a node.
pub const TENANT_RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Smaller responses are exempt from the tenant limit. The transport bounds their number.
pub const LARGE_RESPONSE_BYTES: usize = 16 << 10;
