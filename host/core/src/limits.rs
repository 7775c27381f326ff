//! State machine limits and some per-node limits, each with its rationale.
//!
//! Cluster limits affect replicated decisions, so changing one is a format change. Process limits
//! are local to a node. Most of those (queues, timeouts, frames) are defined in the crate that
//! enforces them; the ones for this crate's types are at the end of this file.

// Cluster limits.

/// Maximum key length. A 4 KiB SQLite index page still holds several keys. Enforced by
/// [`crate::key::Key`].
pub const KEY_BYTES_MAX: usize = 1024;

/// Maximum value size: 1 MiB. Keep larger objects in an object store and store their address here.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// Total reads and writes per transaction or call.
pub const TXN_OPS_MAX: usize = 1024;

/// Total key and value bytes per transaction or call write set: 4 MiB. With framing, this is well
/// below the 8 MiB network frame.
pub const TXN_BYTES_MAX: usize = 4 << 20;

/// Keys that a transaction's range reads may scan. At about 0.3 us per key, this takes no longer
/// than the longest call.
pub const RANGE_READ_KEYS_MAX: usize = 10_000;

/// Key and operand bytes in a read set, which a conflict returns. Fits a comparison with the
/// largest value, plus its key and a few others.
pub const READS_BYTES_MAX: usize = (1 << 20) + (128 << 10);

/// Key and value bytes read by one request: half a network frame.
pub const READ_BYTES_MAX: usize = 4 << 20;

/// Key and value bytes in a transaction's results or conflicts. Fits the largest record and its
/// key, plus a few others.
pub const RESULTS_BYTES_MAX: usize = (1 << 20) + (128 << 10);

/// Tombstones kept per shard to validate range reads. At 10,000 deletes per second they cover 6 s,
/// longer than a transaction lasts. An older range read is refused, and the client rereads.
pub const TOMBSTONES_MAX: usize = 65_536;

/// Leases per shard, including those that back TTLs. Each uses about 260 bytes of memory plus a
/// copy of its key, so a million use 250 MB per replica. Renewing that many after an outage takes a
/// second.
pub const LEASES_MAX: usize = 1_000_000;

/// Keys per lease. One entry deletes them all on expiry, and one response lists them (4 MiB with
/// the longest keys). Use several leases for more keys.
pub const LEASE_KEYS_MAX: usize = 4096;

/// Maximum TTL: ten 365-day years.
pub const LEASE_TTL_MS_MAX: u64 = 10 * 365 * 24 * 3_600_000;

/// A lease's grace period after an outage, unless it had less time left before. A disconnected
/// client reconnects within ten seconds.
pub const LEASE_RESUME_MS: u64 = 10_000;

/// Approximate number of keys that one entry expires; the rest wait for the next entry.
pub const EXPIRE_KEYS_MAX: usize = 1024;

/// Maximum length of a component, function or schedule name. Fits on a terminal line.
pub const NAME_BYTES_MAX: usize = 64;

/// Largest uploaded component. Real Rust guests measure 20 KiB to 1.2 MiB.
pub const COMPONENT_BYTES_MAX: usize = 2 << 20;

/// Maximum size of a large component (one above [`COMPONENT_BYTES_MAX`]), such as an interpreter
/// bundled with its program. JavaScript measures 12 MB and Python 18 MB. These are uploaded in
/// parts.
pub const LARGE_COMPONENT_BYTES_MAX: usize = 24 << 20;

/// Large components per shard: at most 384 MiB on disk.
pub const LARGE_COMPONENTS_MAX: usize = 16;

/// Upload part size: 1 MiB, so that a part does not delay other entries or heartbeats for long.
pub const UPLOAD_PART_BYTES_MAX: usize = 1 << 20;

/// Concurrent multipart uploads per shard: at most 192 MiB on disk.
pub const UPLOADS_MAX: usize = 8;

/// Idle timeout for uploads, in entry time (15 minutes). Longer than the leader may take to compile
/// the component before the final entry.
pub const UPLOAD_IDLE_MS: u64 = 900_000;

/// Components per shard; further uploads are rejected.
pub const COMPONENTS_MAX: usize = 1000;

/// Aliases per shard; further ones are rejected.
pub const ALIASES_MAX: usize = 1000;

/// Components in an alias's history, including the current one. The oldest is evicted first, and
/// deleted unless another alias references it.
pub const ALIAS_HISTORY_MAX: usize = 32;

/// Encoded arguments, or encoded result, of one call.
pub const VALS_BYTES_MAX: usize = 1 << 20;

/// Nesting depth of a typed value. Protects the decoder from stack overflow.
pub const VAL_DEPTH_MAX: usize = 32;

/// Values in one encoded argument list, counting every list element.
pub const VAL_NODES_MAX: usize = 1 << 16;

/// Fuel per call: at most 100 ms of CPU for any guest (`aspen-bench attacks`).
pub const CALL_FUEL_MAX: u64 = 100_000_000;

/// Linear memory per call. Faulting all of it in costs about 6 ms.
pub const GUEST_MEMORY_BYTES_MAX: usize = 16 << 20;

/// Fuel per call for a large component: at most half a second of CPU. An interpreter uses a hundred
/// times as much fuel for the same work.
pub const LARGE_CALL_FUEL_MAX: u64 = 500_000_000;

/// Linear memory per call for a large component. Interpreters start with 9 to 13 MiB.
pub const LARGE_GUEST_MEMORY_BYTES_MAX: usize = 64 << 20;

/// Elements per guest table.
pub const GUEST_TABLE_ELEMENTS_MAX: usize = 20_000;

/// Stack slots per call. Each frame uses 8, plus its locals, its operand stack height and an
/// allowance for its body size; see `aspen-functions`.
pub const GUEST_STACK_SLOTS_MAX: u32 = 65_536;

/// Entries in one page of a scan.
pub const SCAN_ENTRIES_MAX: usize = 1000;

/// Key and value bytes per scan page. A function's page includes the entry that crosses this limit.
/// A client's page excludes it, unless it is the only entry. A page therefore exceeds the limit by
/// at most one entry.
pub const SCAN_PAGE_BYTES: usize = 1 << 20;

/// Schedules per shard.
pub const SCHEDULES_MAX: usize = 1000;

/// Encoded argument size for a scheduled call. All of a shard's schedules fit in one 8 MiB
/// response.
pub const SCHEDULE_ARGS_BYTES_MAX: usize = 4 << 10;

/// Schedule interval in milliseconds: one second to ten 365-day years.
pub const SCHEDULE_INTERVAL_MS: std::ops::RangeInclusive<u64> = 1000..=10 * 365 * 24 * 3_600_000;

/// Outcomes that a session remembers: the number of requests that one client may have in flight on
/// one shard.
pub const SESSION_WINDOW: usize = 1024;

/// Bytes of outcomes that a session remembers; the oldest are forgotten first.
pub const SESSION_BYTES_MAX: usize = 4 << 20;

/// Bytes of outcomes in all sessions of a shard. Above it, the owner with the most bytes loses its
/// longest idle sessions.
pub const SESSIONS_BYTES_MAX: usize = 64 << 20;

/// Sessions per shard. Above this, the owner with the most sessions loses its longest idle one.
pub const SESSIONS_MAX: usize = 10_000;

/// A session idle for this long in entry time (one hour) is closed.
pub const SESSION_IDLE_MS: u64 = 3_600_000;

/// Shards per cluster.
pub const SHARDS_MAX: u16 = 256;

/// Default shard count. High enough to spread leaders over three nodes and apply on several cores,
/// and low enough that scans, which query every shard, remain cheap.
pub const SHARDS_DEFAULT: u16 = 8;

/// Shards that one transaction may touch: each shard is one more vote to wait for.
pub const TXN_SHARDS_MAX: usize = 16;

/// Concurrent prepared transactions per shard; further prepares are rejected.
pub const PREPARED_MAX: usize = 4096;

/// Key and value bytes in all of a shard's prepares: 64 MiB of memory.
pub const PREPARED_BYTES_MAX: usize = 64 << 20;

/// Decisions kept per shard. A commit is kept until every shard has applied it, and an abort until
/// the attempt is too old to prepare. At the limit, no new cross-shard transactions start.
pub const DECISIONS_MAX: usize = 65_536;

/// Age in entry time (one minute) at which the coordinator's shard refuses to prepare a cross-shard
/// attempt. Far longer than any client waits.
pub const TXN_AGE_MS_MAX: u64 = 60_000;

/// Conflicts per response. Equal to the read limit, so all conflicts are listed.
pub const CONFLICTS_MAX: usize = TXN_OPS_MAX;

/// Maximum size of a retained change set, counting keys, new values and [`CHANGE_OVERHEAD_BYTES`]
/// per change: 6 MiB. That is more than any transaction writes or any entry expires, and together
/// with the previous values it fits in an 8 MiB network frame. A larger change set is discarded,
/// and the change log restarts after it. Only a transaction that revokes several full leases can
/// produce one.
pub const CHANGE_SET_BYTES_MAX: usize = 6 << 20;

/// Total size of the previous values retained per revision. Fits the largest value plus a few
/// others; a transaction could delete a thousand of that size.
pub const VALUES_BEFORE_BYTES_MAX: usize = 3 << 19;

/// Argument bytes that the change log retains for replaying a call. They do not count toward its
/// size.
pub const CALL_ARGUMENTS_KEPT_MAX: usize = 256;

/// Accounting overhead per change, in addition to its key and values.
pub const CHANGE_OVERHEAD_BYTES: usize = 64;

/// Default change log retention time: one hour.
pub const CHANGE_LOG_MS_DEFAULT: u64 = 3_600_000;

/// Default change log size: 64 MiB, since it is copied to snapshots and new replicas. That covers a
/// few minutes at a thousand small writes per second per shard.
pub const CHANGE_LOG_BYTES_DEFAULT: u64 = 64 << 20;

/// The change log is trimmed in steps of its retention divided by this, so it may exceed the
/// retention by one step.
pub const CHANGE_LOG_PARTS: u64 = 256;

/// The encoded changes in a shard's catalog log, which one response returns. A run of a schedule
/// takes about 200 bytes, so this holds an hour of a schedule that runs every second.
pub const CATALOG_LOG_BYTES_MAX: usize = 1 << 20;

/// Largest encoded log entry: a transaction or a component, with its frame.
pub const ENTRY_BYTES_MAX: usize = 6 << 20;

/// Entries per proposal batch. Replies are sent together, so larger batches would delay the first
/// callers.
pub const PROPOSAL_ENTRIES_MAX: usize = 32;

/// Nodes per cluster. More would only make the placement map and the status harder to read.
pub const NODES_MAX: usize = 16;

/// A tenant holds at most one of this many parts of a shared resource, and one part is reserved for
/// administrators. With four, one tenant still has 250,000 leases per shard and 256 connections.
pub const SHARE_DIVISOR: usize = 4;

/// The shortest overlap for an administrator who rotates its own key: longer than the command takes
/// to return the new ticket.
pub const OWN_ROTATION_MS_MIN: u64 = 60_000;

/// Roles per cluster, and alias patterns with a key scope.
pub const ROLES_MAX: usize = 256;

/// Permissions per role, and key patterns per key scope.
pub const PERMISSIONS_MAX: usize = 64;

/// Principals per cluster. With typical names and roles, they fill half of the maximum value size.
pub const PRINCIPALS_MAX: usize = 4096;

/// Roles per principal.
pub const PRINCIPAL_ROLES_MAX: usize = 16;

/// Changes kept in the access list's history.
pub const ACCESS_EVENTS_MAX: usize = 100;

/// Maximum size of an event description, in bytes.
pub const ACCESS_EVENT_BYTES_MAX: usize = 512;

/// Audit events retained per kind: at most 7 MB on each node. The oldest are evicted first.
pub const AUDIT_EVENTS_MAX: u64 = 10_000;

/// Signatures kept per alias: twice its history length. The oldest are evicted first.
pub const SIGNATURES_MAX: usize = 64;

/// Quotas per shard; further ones are rejected. With the longest prefixes, the list is 5 MiB and
/// fits in one response.
pub const QUOTAS_MAX: usize = 1024;

/// Keys that one entry counts for a new quota, which takes a few milliseconds. Later entries count
/// the rest.
pub const QUOTA_COUNT_KEYS_MAX: u64 = 4096;

/// Bytes that one entry counts for a new quota.
pub const QUOTA_COUNT_BYTES_MAX: u64 = 4 << 20;

/// Supported replication factors. An even factor needs a larger quorum but tolerates no more
/// failures.
pub const REPLICATION_FACTORS: [u8; 3] = [1, 3, 5];

/// The default replication factor.
pub const REPLICATION_FACTOR_DEFAULT: u8 = 3;

const _: () = assert!(TXN_BYTES_MAX + TXN_OPS_MAX * 64 <= ENTRY_BYTES_MAX);
const _: () = assert!(COMPONENT_BYTES_MAX + 4096 <= ENTRY_BYTES_MAX);
const _: () = assert!(TXN_BYTES_MAX + TXN_OPS_MAX * CHANGE_OVERHEAD_BYTES <= CHANGE_SET_BYTES_MAX);
const _: () = assert!(
    (EXPIRE_KEYS_MAX + LEASE_KEYS_MAX) * (KEY_BYTES_MAX + CHANGE_OVERHEAD_BYTES)
        <= CHANGE_SET_BYTES_MAX
);
const _: () = assert!(VALUE_BYTES_MAX <= VALUES_BEFORE_BYTES_MAX);
// Includes two keys: the call's routing key, and one that it should not have accessed.
const _: () =
    assert!(SCHEDULES_MAX * (SCHEDULE_ARGS_BYTES_MAX + 2 * KEY_BYTES_MAX + 512) < 7 << 20);
const _: () =
    assert!(PROPOSAL_ENTRIES_MAX <= u8::MAX as usize, "the batch length must fit in one byte");
const _: () = assert!(VALS_BYTES_MAX + 4096 <= ENTRY_BYTES_MAX);
const _: () = assert!(KEY_BYTES_MAX + VALUE_BYTES_MAX <= TXN_BYTES_MAX);
const _: () = assert!(SESSION_BYTES_MAX > RESULTS_BYTES_MAX + TXN_OPS_MAX * 64);
const _: () = assert!(RESULTS_BYTES_MAX >= VALUE_BYTES_MAX + KEY_BYTES_MAX);
const _: () = assert!(READS_BYTES_MAX >= VALUE_BYTES_MAX + KEY_BYTES_MAX);
// The largest conflict holds the expectations, the range keys and the current records.
const _: () = assert!(
    READS_BYTES_MAX + CONFLICTS_MAX * (KEY_BYTES_MAX + 64) + RESULTS_BYTES_MAX < SESSION_BYTES_MAX
);
const _: () = assert!(SESSION_BYTES_MAX < SESSIONS_BYTES_MAX / SHARE_DIVISOR);
const _: () = assert!(SESSION_BYTES_MAX > VALS_BYTES_MAX + 4096);

// Process limits: response sizes and memory on one node.

/// Bytes per page of change sets. A page always holds at least one set, even a larger one.
pub const CHANGES_PAGE_BYTES: usize = 1 << 20;

/// Maximum long-poll time for changes, in milliseconds.
pub const CHANGES_WAIT_MS_MAX: u32 = 30_000;

/// Read keys that a dry run reports.
pub const QUERY_READS_MAX: usize = 1024;

/// Memory for a replica's call log (log lines and faults). The oldest records are evicted first.
/// With 256 shards, this is up to 64 MiB per node.
pub const CALL_LOG_BYTES_MAX: usize = 256 << 10;

/// Functions for which a replica keeps metrics. Those called first are tracked.
pub const FUNCTIONS_COUNTED_MAX: usize = 256;

/// State hashes that a replica computes or caches at a time. A hash in progress holds a view, so a
/// new request evicts the oldest.
pub const VERIFICATIONS_MAX: usize = 2;
