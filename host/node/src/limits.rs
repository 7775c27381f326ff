//! Node-local limits.
//!
//! Guarantees that changing these limits does not affect any replicated decision. Out of scope:
//! cluster-wide limits (`aspen_core::limits`).

use std::time::Duration;

/// Limit on the bytes of records read for one batch of gets. Once it is exceeded, the remaining
/// gets are deferred.
pub const BATCH_READ_BYTES: usize = 1 << 20;

/// How long a write waits for its outcome before the client is asked to retry. This is shorter than
/// the client's attempt timeout, so that the client learns the cause.
pub const WRITE_WAIT: Duration = Duration::from_secs(4);

/// Replaces [`WRITE_WAIT`] while a quorum responds, if the write is a bulk write or the shard keeps
/// applying earlier ones. Allows 1 MiB at 9 kB/s.
pub const BULK_WRITE_WAIT: Duration = Duration::from_secs(120);

/// How long a read waits for a quorum to confirm the leader. This is shorter than the client's
/// attempt timeout.
pub const READ_WAIT: Duration = Duration::from_secs(4);

/// Maximum number of bytes of change sets scanned per page. Scanning this much takes tens of
/// milliseconds. A client with a selective watch may get an empty page and request the next.
pub const CHANGES_READ_BYTES: usize = 4 << 20;

/// How often a request waiting for changes checks that its replica is still fresh.
pub const CHANGES_FRESHNESS_INTERVAL: Duration = Duration::from_secs(2);

/// How long a shard lets changes accumulate before checking its watches again, if the previous
/// batch matched no watch.
pub const CHANGES_PAUSE: Duration = Duration::from_millis(5);

/// How long a shard lets changes accumulate before checking its watches again, if the previous
/// batch matched a watch. This value is multiplied by the number of waiting clients.
pub const CHANGES_PAUSE_EACH: Duration = Duration::from_micros(1);

/// How often a node polls the leaders to learn how up to date its replicas are. A stale read needs
/// no quorum if its staleness bound is at least this interval plus two heartbeat intervals.
pub const FRESHNESS_INTERVAL: Duration = Duration::from_secs(1);

/// The age at which a node's copy of the access list expires. A partitioned node then stops serving
/// the listed clients, so a revocation takes effect everywhere within this time. This is longer
/// than a typical leader election in the system group.
pub const ACCESS_AGE_MAX: Duration = Duration::from_secs(10);

/// Margin added to [`ACCESS_AGE_MAX`] to allow for clock drift.
pub const ACCESS_AGE_MARGIN: Duration = Duration::from_secs(1);

/// How long a request about the node itself waits for the latest access list.
pub const ACCESS_TRY_WAIT: Duration = Duration::from_millis(500);

/// When a node is asked to confirm an access list change, how long it waits for requests that
/// started under the old permissions to finish. The affected clients are disconnected immediately.
pub const ACCESS_SETTLE_WAIT: Duration = Duration::from_secs(1);

/// Pause after writing denied requests to the audit log. Even a flood of denials produces only two
/// log entries per interval.
pub const AUDIT_PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of distinct denials of each kind queued for the audit log. Further denials are
/// counted but not logged individually.
pub const AUDIT_WAITING_MAX: usize = 32;

/// Window in milliseconds for deduplicating audit events. The same change arrives once per shard
/// and per attempt.
pub const AUDIT_REPEAT_MS: u64 = 60_000;

/// Number of keys (N) for which conflicts are tracked. Any key that accounts for more than 1/N of
/// all conflicts is included.
pub const HOT_KEYS_MAX: usize = 64;

/// Maximum number of audit events per response. This keeps a response under 1 MB.
pub const AUDIT_PAGE_EVENTS: usize = 1000;

/// How long a node keeps trying to commit a cross-shard transaction before the client is asked to
/// retry.
pub const CROSS_SHARD_WAIT: Duration = Duration::from_secs(4);

/// Timeout for a shard's vote in the prepare phase of a cross-shard transaction.
pub const PREPARE_WAIT: Duration = Duration::from_secs(3);

/// How long the coordinating node tries to deliver a transaction's decision to a shard before
/// leaving delivery to the background sweep.
pub const FINISH_WAIT: Duration = Duration::from_secs(5);

/// How long a request waits on a lock before the node queries the transaction's decision. This is
/// longer than a transaction normally takes.
pub const LOCK_RESOLVE_DELAY: Duration = Duration::from_millis(250);

/// How long a read or write waits for cross-shard transactions that block it.
pub const LOCKED_WAIT: Duration = Duration::from_secs(4);

/// How long a blocked write may delay the rest of its batch before it is deferred. This covers a
/// few groups on a busy shard.
pub const BATCH_LOCK_WAIT: Duration = Duration::from_millis(100);

/// How long a reservation waits for those ahead of it. Less than [`LEADER_ATTEMPT_WAIT`].
pub const RESERVE_WAIT: Duration = Duration::from_secs(1);

/// How long a tenant's reservation may block others. Less than [`LOCKED_WAIT`], and enough for
/// several runs with the default fuel limit.
pub const TENANT_RESERVATION_MAX: Duration = Duration::from_secs(2);

/// Maximum number of times that an attempt reserves keys. Each round fixes at least one more of a
/// function's dependent reads.
pub const RESERVE_ROUNDS_MAX: usize = 16;

/// The number of conflicts for which a transaction is retried even after [`CROSS_SHARD_WAIT`], so
/// that a slow function gets to reserve all of its keys with its original priority.
pub const CONFLICTS_MIN: u32 = 4;

/// How long an attempt waits for older single-shard requests to retry.
pub const WAITER_RETRY_WAIT: Duration = Duration::from_millis(100);

/// How often younger attempts may block a single-shard request before all new ones wait for it.
pub const LOCK_OVERTAKES_MAX: u32 = 2;

/// How long a group waits at least for the decision on its predecessor. It waits longer if the last
/// group was slow for another reason than the network.
pub const GROUP_WAIT: Duration = Duration::from_millis(10);

/// Like [`GROUP_WAIT`], under contention and on overloaded nodes. The groups would run one after
/// another anyway, and fewer, larger ones finish sooner.
pub const CONTENDED_GROUP_WAIT: Duration = Duration::from_millis(250);

/// Maximum number of undecided groups in one coordinator's queue for one principal.
pub const GROUPS_IN_FLIGHT_MAX: usize = 8;

/// The number of groups that reserve their keys after one that met contention. A reservation costs
/// one round trip, and a failed attempt costs two.
pub const CONTENDED_GROUPS: u32 = 4;

/// Maximum number of runs of a call in one attempt. It runs again if it has read the time, and then
/// a record that may be newer.
pub const CALL_TIME_RUNS_MAX: usize = 8;

/// Maximum number of table descriptors of other nodes' shards that a node caches for its calls.
pub const CACHED_DESCRIPTORS_MAX: usize = 1024;

/// The largest descriptor that is cached, so that the cache takes at most 16 MiB.
pub const CACHED_DESCRIPTOR_BYTES_MAX: usize = 16 << 10;

/// The number of threads for the first runs of cross-shard calls, and for cross-shard queries.
pub const CALL_THREADS: usize = 16;

/// The number of threads for sequencing groups. With [`CALL_THREADS`], they use at most three
/// quarters of the runtime's instances.
pub const GROUP_THREADS: usize = 8;

/// The number of threads that a large component counts as. The runtime has a quarter as many
/// instances for those.
pub const LARGE_GUEST_THREAD_WEIGHT: u32 = 4;

/// Delay between attempts to find another shard's leader.
pub const LEADER_RETRY: Duration = Duration::from_millis(50);

/// Per-node timeout for a request to another shard. The next node is then tried, in case the
/// response was lost or the node is down.
pub const LEADER_ATTEMPT_WAIT: Duration = Duration::from_secs(2);

/// The estimated function time that a leader keeps in a shard's log, beyond what covers the commit
/// latency. Short calls may add half as much again. Other requests wait behind this work.
pub const LOG_WORK: Duration = Duration::from_millis(10);

/// The lowest estimate of a call's duration, which bounds the number of calls in a log.
pub const CALL_COST_MIN: Duration = Duration::from_micros(10);

/// The longest that one unit of fuel is believed to take, in nanoseconds.
pub const FUEL_NANOS_MAX: u64 = 8;

/// The fuel that a call may use per nanosecond of its estimate before it is preempted. Ordinary
/// code uses about 4. The simulator counts 1, and should preempt often.
pub const QUANTUM_FUEL_PER_NANO: u64 = if cfg!(madsim) { 4 } else { 128 };

/// The factor by which a preempted call's estimate grows.
pub const QUANTUM_GROWTH: u32 = 8;

/// The least capacity that a query or cross-shard call occupies. They are not preempted, so this
/// bounds the effect of wrong estimates.
pub const BACKGROUND_WORK_MIN: Duration = Duration::from_millis(1);

/// The longest query that stays in its batch, and the longest call if the batch must queue. Longer
/// ones are resent separately, which costs about a quarter of this time.
pub const BATCHED_CALL_MAX: Duration = Duration::from_micros(200);

/// How long a principal counts as active after its last response. A client on the same network
/// sends its next request within this time.
pub const ANTICIPATION: Duration = Duration::from_millis(2);

/// How far a principal may exceed its fair share before it is throttled for another principal. This
/// is enough that a single request never causes throttling of short calls.
pub const SHARE_BURST: Duration = Duration::from_millis(20);

/// How often the scheduler checks whether throttled calls may start.
pub const SCHEDULER_TICK: Duration = Duration::from_micros(500);

/// How often the scheduler expires unused state and updates the commit latency.
pub const SCHEDULER_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How long a call queues before the client is asked to retry. This is shorter than the client's
/// attempt timeout.
pub const QUEUE_WAIT: Duration = Duration::from_secs(4);

/// Maximum number of queued calls and batches of calls per node.
pub const QUEUED_MAX: usize = 4096;

/// Maximum number of principals in a node's usage metrics. Each principal needs its own time
/// series.
pub const CLIENTS_MEASURED_MAX: usize = 50;

/// Number of recently called functions whose cost is cached, at about 150 bytes each.
pub const FUNCTIONS_KNOWN_MAX: usize = 4096;

/// Maximum number of open views per shard for consistent scans. Each view pins the shard's buffered
/// writes (at most 256 MiB, usually far less) and uses about 300 KiB for a database connection.
pub const VIEWS_MAX: usize = 16;

/// A view that is idle for this long is considered abandoned and is closed.
pub const VIEW_IDLE_MAX: Duration = Duration::from_secs(60);

/// Idle timeout for a view that has never been read. It is shorter than the normal idle timeout,
/// because the client may already have opened a replacement view.
pub const VIEW_UNREAD_MAX: Duration = Duration::from_secs(10);

/// Maximum age of a view. The limit exists because the state's write-ahead log keeps growing while
/// a view is open. At 300,000 entries per second, this is long enough to read 100 million entries.
pub const VIEW_AGE_MAX: Duration = Duration::from_secs(600);

/// Maximum time for which a shard stops applying entries while a view is pinned on all shards,
/// which usually takes a few milliseconds. On timeout, opening the view is retried. The timeout is
/// checked every [`RATE_INTERVAL`], so the pause may exceed it by up to that interval.
pub const GATE_MAX: Duration = Duration::from_secs(1);

/// Maximum time for which a shard is blocked from coordinating new transactions while a view is
/// being opened.
pub const HOLD_MAX: Duration = Duration::from_secs(3);

/// How long a view waits for in-flight cross-shard transactions.
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for a shard to complete one step of opening a view.
pub const VIEW_STEP_WAIT: Duration = Duration::from_secs(2);

/// Delay before each attempt to send a shard one of the steps of opening a view. Meanwhile, shards
/// that have already stopped applying entries stay paused for up to [`GATE_MAX`].
pub const VIEW_STEP_PAUSES: [Duration; 3] =
    [Duration::ZERO, Duration::from_millis(250), Duration::from_millis(500)];

/// How often a leader sweeps for abandoned cross-shard transactions. A transaction found by two
/// consecutive sweeps is considered abandoned.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of timers that a leader proposes together. Other requests wait for one batch.
pub const TIMER_BATCH_MAX: usize = 64;

/// The size at which a batch of timers ends. Only large key scopes reach it.
pub const TIMER_BATCH_BYTES: usize = 64 << 10;

/// How far ahead a leader looks for the next timer, in milliseconds. Looking further would read
/// the tombstones of more canceled timers.
pub const TIMER_LOOKAHEAD_MS: u64 = 10_000;

/// How often a leader rereads the timer index from its start. A timer that met a lock, was retried
/// or was set in the past may wait this long.
pub const TIMER_REWIND_INTERVAL: Duration = Duration::from_millis(500);

/// How often a leader checks for expired leases and due timers. An expiry or timer may
/// be late by this interval plus the time needed to commit its entry.
pub const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between expiry checks is at least this value times the number of shards. Above 100
/// shards, checks therefore become less frequent, which keeps the overhead of idle shards low.
pub const EXPIRY_CHECK_SHARE: Duration = Duration::from_millis(1);

/// How long a staging alias without a job is kept: one hour, in which a client can upload the
/// component to every shard.
pub const STAGING_IDLE_MS: u64 = 3_600_000;

/// The interval between checks for such aliases. Each check reads all aliases.
pub const STAGING_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Interval between checks for expired idempotency keys. A delay only wastes disk space.
pub const IDEMPOTENCY_EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

/// How far past the node's clock an administrator's request may advance a shard's time. Clients
/// send the latest timestamp that they have seen on other shards, and the shard catches up to it.
/// The limit allows for nodes that disagree on the cluster's median clock after a restart. If a
/// request is not allowed to advance the shard's clock, this is also the longest that it waits for
/// the clock to catch up.
pub const CLIENT_AHEAD_MAX: Duration = Duration::from_secs(10);

/// How far past the node's clock a tenant's request may advance a shard's time. A tenant can
/// therefore make other clients' leases expire early by at most this much. The limit exceeds
/// typical clock skew under NTP, so legitimate requests rarely wait.
pub const TENANT_AHEAD_MAX: Duration = Duration::from_millis(100);

/// Maximum offset from the cluster's median clock that is tolerated in entry timestamps. Leases and
/// timers may shift by this much after a leader change. Clocks synchronized by NTP differ by
/// milliseconds.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(1);

/// How often a node compares its clock with its peers' clocks. Between checks, the node relies on
/// locally measured elapsed time, which drifts by less than a millisecond.
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Interval between clock checks until a quorum has responded. It is short enough to allow several
/// attempts during the first election.
pub const CLOCK_RETRY: Duration = Duration::from_millis(100);

/// How long a starting node waits for another clock if those that it has read are evenly divided.
/// It allows for several lost requests.
pub const CLOCK_TIE_WAIT: Duration = Duration::from_secs(2);

/// Timeout for reading a peer's clock. It is no longer than the election timeout, in case a node is
/// down. A reading is off by at most half the round-trip time.
pub const CLOCK_WAIT: Duration = Duration::from_millis(250);

/// Controls how much entry time is slowed while it is ahead of the nodes' clocks: it loses one
/// second in every `CLOCK_SLEW_DIVISOR` seconds. A one-hour lead is eliminated in 16 hours, during
/// which leases last about one sixteenth longer.
pub const CLOCK_SLEW_DIVISOR: u64 = 16;

/// The shortest outage that counts as a service gap, after which leases receive a grace period.
/// This is shorter than a leader failover.
pub const SERVICE_GAP_MIN: Duration = Duration::from_millis(500);

/// The interval between entries on an idle shard when a lease, an upload or a part of the change
/// log is about to expire. A lease can gain about this much time in a failover.
pub const LEASE_CHECKPOINT: Duration = Duration::from_secs(1);

/// How long a leader waits for a quorum when it tries to resume service after an outage.
pub const RESUME_WAIT: Duration = Duration::from_secs(1);

/// How long a leader that is shutting down waits for another node to take over.
pub const HANDOVER_WAIT: Duration = Duration::from_millis(1500);

/// How often a node compares the number of shards that it leads with its peers' counts. After a
/// node rejoins, leadership stays unbalanced for about this long. A check takes microseconds.
pub const BALANCING_INTERVAL: Duration = Duration::from_secs(1);

/// Pause between a node's leadership transfers. At this rate, rebalancing 256 shards from one node
/// across three nodes takes 40 s, and clients rarely encounter a shard without a leader.
pub const BALANCING_PAUSE: Duration = Duration::from_millis(200);

/// Pause after a failed leadership transfer. It is long enough for any election triggered by the
/// transfer to finish.
pub const BALANCING_BACKOFF: Duration = Duration::from_secs(10);

/// How long a node in a preferred leader zone must respond to a shard's leader before it takes
/// over. This limits how often a node that keeps failing can interrupt the shard.
pub const PREFERRED_LEADER_WAIT: Duration = Duration::from_secs(10);

/// Maximum number of entries by which a replica may lag and still be the target of a leadership
/// transfer. Equal to the number of entries in one Raft message.
pub const BALANCING_LAG_MAX: u64 = APPEND_ENTRIES_MAX;

/// How often a node reconciles its replicas with the placement map during a move.
pub const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);

/// Reconciliation interval when no replica is being moved. Checking 256 shards takes about 100 us.
pub const RECONCILE_IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// After a full reconciliation pass finds no work, this many passes check only the system group. If
/// the node becomes leader of a shard with an unfinished placement change, it notices within this
/// many [`RECONCILE_IDLE_INTERVAL`] intervals.
pub const RECONCILE_IDLE_PASSES: u32 = 10;

/// Maximum number of shards that a leader copies concurrently. Each copy reads the shard's entire
/// state.
pub const CONCURRENT_MOVES_MAX: usize = 4;

/// Maximum lag, in entries, for a replica to count as caught up during a membership change. A
/// snapshot that lags by more is replaced before a member is added.
pub const CAUGHT_UP_LAG_MAX: u64 = 1000;

/// While a learner catches up, clients are slowed to this fraction of the entries that it receives.
pub const CATCH_UP_WRITE_RATIO: f64 = 2.0 / 3.0;

/// The period over which a leader limits the writes while a learner catches up.
pub const CATCH_UP_PERIOD: Duration = Duration::from_millis(200);

/// The shortest time over which the rates of the clients and of a learner are compared.
pub const CATCH_UP_SAMPLE_MIN: Duration = Duration::from_secs(1);

/// A batch above a throttle's limit delays later writes by at most this many periods.
pub const THROTTLE_DEBT_PERIODS_MAX: u64 = 10;

/// The share of their former rate that clients keep, however slow a learner is.
pub const CATCH_UP_SHARE_MIN: f64 = 1.0 / 3.0;

/// A learner that receives no entries for this long stops slowing the clients. Applying one message
/// of [`APPEND_ENTRIES_MAX`] calls can take a minute.
pub const CATCH_UP_STALL_MAX: Duration = Duration::from_secs(120);

/// How long a leader waits for a new snapshot before it adds a member anyway, in addition to the
/// time that [`FRESH_SNAPSHOT_BYTES_PER_SECOND`] allows.
pub const FRESH_SNAPSHOT_WAIT: Duration = Duration::from_secs(10);

/// The slowest rate at which such a snapshot is expected to be built. Several concurrent snapshots
/// share the I/O throttle.
pub const FRESH_SNAPSHOT_BYTES_PER_SECOND: u64 = 2 << 20;

/// Maximum number of voters in the system group. Five voters tolerate two failures, and more would
/// only slow the group down. The other nodes are learners.
pub const SYSTEM_VOTERS_MAX: usize = 5;

/// Timeout for a placement map update. It allows time for an election in which a message is lost.
pub const MAP_WAIT: Duration = Duration::from_secs(4);

/// Polling interval while waiting for a new cluster to become ready. It is longer than a commit
/// takes.
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long to wait for all shards in a new cluster to elect leaders. After that the node reports
/// ready anyway, and requests wait for the leaders.
pub const BOOTSTRAP_WAIT: Duration = Duration::from_secs(10);

/// How long a node waits for a newer placement map before requesting it or retrying.
pub const MAP_RETRY: Duration = Duration::from_millis(200);

/// Extra time that other replicas get to compile an upload, beyond the time that the leader took. A
/// replica that misses this deadline compiles the component when it applies the entry.
pub const COMPILE_AHEAD_WAIT: Duration = Duration::from_secs(3);

/// How long a replica waits for upload parts that the leader has applied.
pub const PARTS_WAIT: Duration = Duration::from_secs(2);

/// How often a replica polls for upload parts.
pub const PARTS_POLL: Duration = Duration::from_millis(20);

/// Timeout for fetching a peer's placement map, the number of shards that it leads, or the profiles
/// that it supports.
pub const PEER_QUERY_WAIT: Duration = Duration::from_secs(2);

/// Maximum number of addresses contacted per round to announce a new address: four for each of 16
/// members. The next round starts seconds later.
pub const ANNOUNCE_ADDRESSES_MAX: usize = 64;

/// Maximum number of forwarded long polls, and of other forwarded requests, that a node serves at
/// once. Both fit in one connection, so that no tenant can block a forwarder's connection.
pub const FORWARDED_REQUESTS_MAX: usize = 2_048;

/// A forwarded long poll above this size counts as an ordinary request.
pub const FORWARDED_POLL_BYTES_MAX: usize = 4 << 10;

/// A forwarded request counts as one more request for each multiple of this size.
pub const FORWARDED_UNIT_BYTES: usize = 16 << 10;

/// Timeout when probing for another process running as the same node.
pub const PROBE_WAIT: Duration = Duration::from_secs(2);

/// When a node is asked to host a replica, how long it waits to receive the placement map that
/// contains the assignment.
pub const HOST_WAIT: Duration = Duration::from_secs(2);

/// Number of log entries between snapshots. A batch counts as one entry.
pub const SNAPSHOT_INTERVAL: u64 = 100_000;

/// Number of entries kept in the log after a snapshot covers them, so that a node can catch up from
/// the log after a brief outage. A batch counts as one entry.
pub const LOG_KEEP: u64 = 20_000;

/// Base limit on the total size of a node's Raft logs; half of the node's total state size is added
/// to it. Eight replicas can all reach the limits set by [`LOG_SINCE_DIVISOR`] and
/// [`LOG_KEPT_DIVISOR`], leaving about half of the space for writes that arrive while snapshots are
/// being built.
pub const LOG_BYTES_MAX: u64 = 1 << 30;

/// A small shard's log since its last snapshot is limited to [`LOG_BYTES_MAX`] divided
/// by this value, or 64 MiB. Snapshotting a state of that size takes about a second.
pub const LOG_SINCE_DIVISOR: u64 = 16;

/// A node's shards share [`LOG_BYTES_MAX`] divided by this value equally. Within its share, a
/// shard's log may grow to the size of its state before the next snapshot.
pub const LOG_SHARED_DIVISOR: u64 = 2;

/// The log retained behind a snapshot is limited to [`LOG_BYTES_MAX`] divided by this value, or 16
/// MiB. This is smaller than most snapshots, so a lagging node catches up more cheaply from the log
/// than from a snapshot.
pub const LOG_KEPT_DIVISOR: u64 = 64;

/// A follower can delay a purge until the logs reach this multiple of their limit. The margin saves
/// a snapshot transfer if the follower is only slightly behind.
pub const LOG_OVERRUN_FACTOR: u64 = 2;

/// Scales the log limits for large shards. The limits on the log written since a snapshot and on
/// the log retained behind it are each at least the state size divided by this value. This prevents
/// a few writes from triggering a copy of a large state.
pub const LOG_STATE_DIVISOR: u64 = 4;

/// How often a node checks its log sizes. At 100 MB/s, the logs overshoot their limit by 25 MB.
pub const LOG_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How often a node vacuums its shards to reclaim disk space. Each pass flushes applied writes, so
/// that deleted rows are reclaimed even if no more writes arrive.
pub const VACUUM_INTERVAL: Duration = Duration::from_secs(60);

/// The pause between two scrubs of a node's replicas.
pub const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// The time from startup to the first scrub, in which requests warm the caches.
pub const SCRUB_DELAY: Duration = Duration::from_secs(600);

/// The pause after each step of a scrub. It limits the scrub to 4 MiB per second.
pub const SCRUB_PAUSE: Duration = Duration::from_millis(62);

/// The interval at which a node looks for replicas that corruption has stopped.
pub const REPAIR_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a repair has failed, for example on a full disk. An attempt reads all of the
/// replica's files.
pub const REPAIR_RETRY: Duration = Duration::from_secs(60);

/// The interval at which a starting replica logs how much of its log it has replayed.
pub const REPLAY_REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// How often a node measures its free disk space. At 100 MB/s, it notices a shortage 10 MB late.
pub const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The fixed part of a node's disk reserve. It absorbs the writes that arrive before a leader
/// learns of the space alarm, and the log entries of deletes and refused writes.
pub const SPACE_MARGIN_BYTES: u64 = 256 << 20;

/// On a small disk, [`SPACE_MARGIN_BYTES`] is reduced to the disk's size divided by this.
pub const SPACE_MARGIN_DIVISOR: u64 = 4;

/// Under the space alarm, the reserve grows by the margin divided by this, and the logs may grow by
/// the same amount between snapshots.
pub const SPACE_SLACK_DIVISOR: u64 = 4;

/// How often a node vacuums its shards under the space alarm.
pub const ALARM_VACUUM_INTERVAL: Duration = Duration::from_secs(2);

/// Under the space alarm, a transaction that deletes nothing is refused if its values exceed this
/// size, even if it replaces larger ones. Its values then stay out of the log.
pub const ALARM_WRITE_BYTES_MAX: usize = 1024;

/// Minimum interval between membership refreshes triggered by rejecting an unknown peer.
pub const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// Limits the heartbeats from one node to another to one per 2 ms across all shards. With up to 75
/// shards, each shard sends seven heartbeats per second. With more, the shards share 500 heartbeats
/// per second, so each of 256 shards sends about two. Failover then takes 2 to 3 s instead of 0.6
/// to 1 s (`raft_config`), but the overhead of 256 idle shards stays low.
pub const HEARTBEAT_SHARE: Duration = Duration::from_millis(2);

/// Number of heartbeat intervals without contact after which a node is no longer considered the
/// leader.
pub const LEADER_SILENCE_MAX: u32 = 5;

/// Maximum number of shards opened concurrently. Each shard is opened on a thread, and threads
/// allocate from separate memory pools: opening 256 idle shards simultaneously used 10% more
/// memory.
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

/// Maximum number of digests per request. At this size, searching all 65,536 digests that a replica
/// keeps takes three round trips.
pub const DIGESTS_PER_REQUEST_MAX: usize = 64;

/// How long a replica with no state waits before requesting a snapshot from the next peer.
pub const FETCH_RETRY: Duration = Duration::from_secs(1);

/// How long snapshot creation runs unthrottled after a replica requests a snapshot. The requesting
/// replica tries all other nodes before it asks this node again.
pub const SNAPSHOT_BOOST: Duration = Duration::from_secs(15);

/// How long a superseded snapshot is kept for a replica to fetch its next chunk. The time is
/// limited because the file uses disk space.
pub const OUTGOING_KEEP: Duration = Duration::from_secs(30);

/// Maximum number of prefixes with a budget. A node matches each request's keys against all of
/// them.
pub const BUDGETS_MAX: usize = 256;

/// How long a request waits for its budget before the client must retry. This is well below the
/// client's attempt timeout.
pub const BUDGET_WAIT: Duration = Duration::from_secs(1);

/// Interval at which a leader compares the budgets in its shard with those in the access list,
/// and pauses the tenants that add to the change log too fast.
pub const METERING_INTERVAL: Duration = Duration::from_millis(500);

/// Token bucket capacity, expressed as the time that it takes to refill. Fuel and response bytes
/// are charged only after a request completes, so this limits how many expensive requests can start
/// before the first one is charged.
pub const BUDGET_BURST: Duration = Duration::from_millis(100);

/// Minimum budget, in work units per second, for keep-alives and sessions. A client with a tiny
/// budget must still be able to open sessions and renew a few leases.
pub const UPKEEP_UNITS_MIN: u32 = 100;

/// Maximum bytes of unsent large responses per tenant on a node.
pub const TENANT_RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Size at which a response counts toward the per-tenant limit on unsent responses. Smaller
/// responses are exempt, because the transport already limits how many can be pending.
pub const LARGE_RESPONSE_BYTES: usize = 16 << 10;

/// The granularity at which the memory of a live query is accounted: its read set and result.
pub const LIVE_SLOT_BYTES: usize = 2 << 10;

/// Maximum memory of a node's live queries, shared among tenants.
pub const LIVE_BYTES_MAX: usize = 256 << 20;

/// Approximate memory that one key or range of a read set needs besides its bounds.
pub const LIVE_RANGE_BYTES: usize = 256;

/// How often live queries are checked for causes of change that the change log does not record,
/// such as a function upgrade.
pub const LIVE_SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// How long the result of a live query that read the time stays valid.
pub const LIVE_CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a live query is kept without a poll. This is longer than a client's pause between
/// polls.
pub const LIVE_IDLE_MAX: Duration = Duration::from_secs(3);

/// How long a leader without a quorum may keep reporting that nothing changed, in milliseconds.
pub const LIVE_STALE_MS_MAX: u64 = 3_000;

/// How long a leader holds a request for changed keys. Less than [`LEADER_ATTEMPT_WAIT`].
pub const CHANGED_KEYS_WAIT: Duration = Duration::from_secs(1);

/// Maximum total size of the entries in one Raft message. A message that exceeds this by one entry
/// still fits in an 8 MiB frame.
pub const APPEND_BYTES_MAX: usize = 1 << 20;

/// Maximum number of entries per Raft message.
pub const APPEND_ENTRIES_MAX: u64 = 1024;

/// How long a leader waits for more entries before sending a follower a message that carries only
/// the commit index. A client issuing back-to-back requests sends its next one within a millisecond
/// or two.
pub const COMMIT_WAIT: Duration = Duration::from_millis(5);

/// How long an append may make no progress, excluding round trips. It is longer than a typical disk
/// stall.
pub const APPEND_WAIT: Duration = Duration::from_secs(1);

/// A follower accepts no entries while more than this many committed ones wait to be applied. Raft
/// stops handling heartbeats and votes once 1,024 apply commands are queued.
pub const APPLY_LAG_ENTRIES_MAX: u64 = 512;

/// Like [`APPLY_LAG_ENTRIES_MAX`], for the size of the entries, which Raft reads into memory.
pub const APPLY_LAG_BYTES_MAX: u64 = 2 << 20;

/// How long a leader's request waits for a follower to apply entries. Less than [`APPEND_WAIT`].
pub const APPLY_LAG_WAIT: Duration = Duration::from_millis(500);

/// Maximum size of the first append to a follower, unless one entry is larger. The follower may
/// reject it or already have its entries.
pub const APPEND_PROBE_BYTES: usize = 8 << 10;

/// Maximum number of a shard's appends in flight to one follower. With one append per
/// [`BATCH_WAIT`], this fills a round trip of 320 ms.
pub const APPENDS_IN_FLIGHT_MAX: usize = 32;

/// No further append is sent to a follower while this many bytes of a shard are in flight to it.
/// This exceeds the transport's receive window.
pub const APPEND_WINDOW_BYTES: usize = 3 << 20;

/// Maximum time that a small proposal batch stays open while an earlier one is in flight. On a
/// local network, the earlier batch normally commits sooner.
pub const BATCH_WAIT: Duration = Duration::from_millis(10);

/// How long an append or a read index round waits for the previous one before it overlaps with it.
/// Appends to a follower with a shorter round trip do not overlap, which keeps batches large.
pub const PIPELINE_DELAY: Duration = Duration::from_millis(5);

/// How long an append or snapshot chunk waits for an earlier one that it has overtaken. It is then
/// rejected, and the leader sends it again. This allows for a full window at 26 kB/s. A stalled
/// transfer is detected much sooner, by the leader.
pub const REORDER_WAIT: Duration = Duration::from_secs(120);

/// Chunk size for snapshot transfers.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

/// Maximum number of a snapshot's chunks in flight. Two fill the transport's receive window, and
/// the others cover the time that the receiver takes to write them.
pub const SNAPSHOT_CHUNKS_IN_FLIGHT_MAX: usize = 4;

/// How long the transfer of a snapshot chunk may make no progress.
pub const SNAPSHOT_CHUNK_WAIT: Duration = Duration::from_secs(10);

/// Rate limit for sending a snapshot, so that shards on both nodes keep making progress. At this
/// rate, sending a gigabyte takes 16 seconds.
pub const SNAPSHOT_BYTES_PER_SECOND: u64 = 64 << 20;

/// The slowest rate at which a replica is expected to install a snapshot. The response to the last
/// chunk follows the installation, and a timeout makes the leader send the whole snapshot again.
pub const SNAPSHOT_INSTALL_BYTES_PER_SECOND: u64 = 8 << 20;

/// The longest round-trip time that timeouts allow for. It bounds how much a slow node can delay
/// failover.
pub const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// Minimum heartbeat timeout, in round trips. The other Raft timeouts grow in proportion.
pub const HEARTBEAT_ROUND_TRIPS: u32 = 2;

/// Round trips added to a wait for a shard's leader: a redirect, the request, a read index and a
/// commit.
pub const REQUEST_ROUND_TRIPS: u32 = 4;

/// Round trips added to a wait for an operation that takes several requests, such as a cross-shard
/// commit or a leadership transfer.
pub const OPERATION_ROUND_TRIPS: u32 = 6;

/// Number of heartbeat intervals between measurements of the round-trip time to each peer.
pub const PING_HEARTBEATS: u32 = 6;

/// Maximum number of consecutive pings in one measurement. The fastest counts, so a handshake, a
/// retransmission or a pause does not affect the result.
pub const PINGS_MAX: usize = 4;

/// Timeout for a ping, including the time to connect.
pub const PING_WAIT: Duration = Duration::from_secs(3);

/// Number of consecutive measurements that must agree before the replicated round-trip time
/// changes.
pub const TIMING_CONFIRMATIONS: usize = 3;

/// How long a late response to a heartbeat extends the leader's timeouts. If the delay lasts, pings
/// have measured it by then.
pub const LATE_HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(2);

/// How long pings to a peer must fail before a warning is logged and its space alarm is ignored. A
/// restart is usually faster.
pub const OUTAGE_DELAY: Duration = Duration::from_secs(3);

/// How long a request waits for a reshard's switch before its client must retry. It is shorter
/// than a client's attempt timeout.
pub const SEALED_WAIT: Duration = Duration::from_secs(1);

/// How long a reshard may pause the shards before it gives up the attempt. Each failed attempt
/// doubles this, up to [`RESHARD_PAUSE_MAX`].
pub const RESHARD_PAUSE_MIN: Duration = Duration::from_secs(1);

/// The longest pause of a reshard. It is below a client's default timeout.
pub const RESHARD_PAUSE_MAX: Duration = Duration::from_secs(4);

/// Timeout for one step of a reshard, which sends up to a few megabytes.
pub const RESHARD_STEP_WAIT: Duration = Duration::from_secs(10);

/// Maximum size of the change sets whose keys one step of a reshard sends.
pub const RESHARD_CHANGES_BYTES: usize = 16 << 20;

/// A source that finds more unsent changes than this slows its clients, so that they write about
/// this much during a step. The copy then gains on them, and the pause has little left to send.
pub const RESHARD_BACKLOG_BYTES: usize = 4 << 20;

/// The longest that one step of a reshard slows the clients. It is below their attempt timeout.
pub const RESHARD_THROTTLE_MAX: Duration = Duration::from_secs(4);

/// Number of pages that a reshard deletes from a shard per round trip.
pub const RESHARD_SWEEP_PAGES: usize = 8;

/// Delay before a reshard continues after a failure.
pub const RESHARD_RETRY: Duration = Duration::from_millis(500);

/// Number of nodes per shard that a reshard scans at a time. A scan pauses as long as it has run,
/// so clients keep most of each node's time.
pub const RESHARD_NODES_PER_COPY: usize = 3;

/// Maximum number of consecutive steps in which a reshard follows one shard's change log, before
/// the other shards get a turn.
pub const RESHARD_CATCH_UP_STEPS: usize = 8;
