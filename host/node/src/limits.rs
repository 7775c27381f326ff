//! The node-local limits that several modules share, or that users can observe.
//!
//! Guarantees that changing these limits does not affect any replicated decision. Out of scope:
//! cluster-wide limits (`aspen_core::limits`), and limits with one user, which are
//! beside that user.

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

/// Maximum size of the changes that a historical cross-shard query reads to undo them, on all
/// shards together. Each read from another node goes through that shard's later changes again.
pub const QUERY_CHANGES_BYTES_MAX: u64 = 1 << 30;

/// How long a shard lets changes accumulate before checking its watches again, if the previous
/// batch matched no watch.
pub const CHANGES_PAUSE: Duration = Duration::from_millis(5);

/// How often a node polls the leaders to learn how up to date its replicas are. A stale read needs
/// no quorum if its staleness bound is at least this interval plus two heartbeat intervals.
pub const FRESHNESS_INTERVAL: Duration = Duration::from_secs(1);

/// The age at which a node's copy of the access list expires. A partitioned node then stops serving
/// the listed clients, so a revocation takes effect everywhere within this time. This is longer
/// than a typical leader election in the system group.
pub const ACCESS_AGE_MAX: Duration = Duration::from_secs(10);

/// Maximum number of distinct denials of each kind queued for the audit log. Further denials are
/// counted but not logged individually.
pub const AUDIT_WAITING_MAX: usize = 32;

/// Number of keys (N) for which conflicts are tracked. Any key that accounts for more than 1/N of
/// all conflicts is included.
pub const HOT_KEYS_MAX: usize = 64;

/// How long a node keeps trying to commit a cross-shard transaction before the client is asked to
/// retry.
pub const CROSS_SHARD_WAIT: Duration = Duration::from_secs(4);

/// Timeout for a shard's vote in the prepare phase of a cross-shard transaction.
pub const PREPARE_WAIT: Duration = Duration::from_secs(3);

/// How long the coordinating node tries to deliver a transaction's decision to a shard before
/// leaving delivery to the background sweep.
pub const FINISH_WAIT: Duration = Duration::from_secs(5);

/// How long a read or write waits for cross-shard transactions that block it.
pub const LOCKED_WAIT: Duration = Duration::from_secs(4);

/// How long a blocked write may delay the rest of its batch before it is deferred. This covers a
/// few groups on a busy shard.
pub const BATCH_LOCK_WAIT: Duration = Duration::from_millis(100);

/// How long a reservation waits for those ahead of it. Less than `LEADER_ATTEMPT_WAIT`.
pub const RESERVE_WAIT: Duration = Duration::from_secs(1);

/// How long the reservation of a client, or of a tenant's call, may block others. Less than
/// [`LOCKED_WAIT`], and enough for several runs with the default fuel limit.
pub const RESERVATION_AGE_MAX: Duration = Duration::from_secs(2);

/// Delay between attempts to find another shard's leader.
pub const LEADER_RETRY: Duration = Duration::from_millis(50);

/// The estimated function time that a leader keeps in a shard's log, beyond what covers the commit
/// latency. Short calls may add half as much again. Other requests wait behind this work.
pub const LOG_WORK: Duration = Duration::from_millis(10);

/// The fuel that a call may use per nanosecond of its estimate before it is preempted. Ordinary
/// code uses about 4. The simulator counts 1, and should preempt often.
pub const QUANTUM_FUEL_PER_NANO: u64 = if cfg!(madsim) { 4 } else { 128 };

/// The longest query that stays in its batch, and the longest call if the batch must queue. Longer
/// ones are resent separately, which costs about a quarter of this time.
pub const BATCHED_CALL_MAX: Duration = Duration::from_micros(200);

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

/// How often a leader checks for expired leases and due timers. An expiry or timer may
/// be late by this interval plus the time needed to commit its entry.
pub const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between expiry checks is at least this value times the number of shards. Above 100
/// shards, checks therefore become less frequent, which keeps the overhead of idle shards low.
pub const EXPIRY_CHECK_SHARE: Duration = Duration::from_millis(1);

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

/// The interval between entries on an idle shard when a lease, an upload or a part of the change
/// log is about to expire. A lease can gain about this much time in a failover.
pub const LEASE_CHECKPOINT: Duration = Duration::from_secs(1);

/// How long a leader that is shutting down waits for another node to take over.
pub const HANDOVER_WAIT: Duration = Duration::from_millis(1500);

/// How often a node reconciles its replicas with the placement map during a move.
pub const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of shards that a leader copies concurrently. Each copy reads the shard's entire
/// state.
pub const CONCURRENT_MOVES_MAX: usize = 4;

/// Maximum lag, in entries, for a replica to count as caught up during a membership change. A
/// snapshot that lags by more is replaced before a member is added.
pub const CAUGHT_UP_LAG_MAX: u64 = 1000;

/// Maximum number of voters in the system group. Five voters tolerate two failures, and more would
/// only slow the group down. The other nodes are learners.
pub const SYSTEM_VOTERS_MAX: usize = 5;

/// Polling interval while waiting for a new cluster to become ready. It is longer than a commit
/// takes.
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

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

/// When a node is asked to host a replica, how long it waits to receive the placement map that
/// contains the assignment.
pub const HOST_WAIT: Duration = Duration::from_secs(2);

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

/// How often a node checks its log sizes. At 100 MB/s, the logs overshoot their limit by 25 MB.
pub const LOG_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The pause between two scrubs of a node's replicas.
pub const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// The fixed part of a node's disk reserve. It absorbs the writes that arrive before a leader
/// learns of the space alarm, and the log entries of deletes and refused writes.
pub const SPACE_MARGIN_BYTES: u64 = 256 << 20;

/// On a small disk, [`SPACE_MARGIN_BYTES`] is reduced to the disk's size divided by this.
pub const SPACE_MARGIN_DIVISOR: u64 = 4;

/// Limits the heartbeats from one node to another to one per 2 ms across all shards. With up to 75
/// shards, each shard sends seven heartbeats per second. With more, the shards share 500 heartbeats
/// per second, so each of 256 shards sends about two. Failover then takes 2 to 3 s instead of 0.6
/// to 1 s (`raft_config`), but the overhead of 256 idle shards stays low.
pub const HEARTBEAT_SHARE: Duration = Duration::from_millis(2);

/// How often a replica compares digests with the other voters. A diverged replica serves incorrect
/// data for about this long.
pub const DIGEST_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of digests per request. At this size, searching all 65,536 digests that a replica
/// keeps takes three round trips.
pub const DIGESTS_PER_REQUEST_MAX: usize = 64;

/// How long a superseded snapshot is kept for a replica to fetch its next chunk. The time is
/// limited because the file uses disk space.
pub const OUTGOING_KEEP: Duration = Duration::from_secs(30);

/// Maximum number of prefixes with a budget. A node matches each request's keys against all of
/// them.
pub const BUDGETS_MAX: usize = 256;

/// How long a request waits for its budget before the client must retry. This is well below the
/// client's attempt timeout.
pub const BUDGET_WAIT: Duration = Duration::from_secs(1);

/// Token bucket capacity, expressed as the time that it takes to refill. Fuel and response bytes
/// are charged only after a request completes, so this limits how many expensive requests can start
/// before the first one is charged.
pub const BUDGET_BURST: Duration = Duration::from_millis(100);

/// Maximum bytes of unsent large responses per tenant on a node.
pub const TENANT_RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Maximum memory of a node's live queries, shared among tenants.
pub const LIVE_BYTES_MAX: usize = 256 << 20;

/// How often live queries are checked for causes of change that the change log does not record,
/// such as a function upgrade.
pub const LIVE_SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// How long a live query is kept without a poll. This is longer than a client's pause between
/// polls.
pub const LIVE_IDLE_MAX: Duration = Duration::from_secs(3);

/// How long a leader without a quorum may keep reporting that nothing changed, in milliseconds.
pub const LIVE_STALE_MS_MAX: u64 = 3_000;

/// Maximum number of entries per Raft message.
pub const APPEND_ENTRIES_MAX: u64 = 1024;

/// How long an append may make no progress, excluding round trips. It is longer than a typical disk
/// stall.
pub const APPEND_WAIT: Duration = Duration::from_secs(1);

/// How long a leader's request waits for a follower to apply entries. Less than [`APPEND_WAIT`].
pub const APPLY_LAG_WAIT: Duration = Duration::from_millis(500);

/// How long an append or a read index round waits for the previous one before it overlaps with it.
/// Appends to a follower with a shorter round trip do not overlap, which keeps batches large.
pub const PIPELINE_DELAY: Duration = Duration::from_millis(5);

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
