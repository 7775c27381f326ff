//! State machine limits and some per-node limits, each with its rationale.
//!
//! Cluster limits affect replicated decisions, so changing one is a format change. Process limits
//! are local to a node. Most of those (queues, timeouts, frames) are defined in the crate that
//! enforces them; the ones for this crate's types are at the end of this file.

// Cluster limits.

/// Maximum key length. At this length, a 4 KiB SQLite index page still holds several keys. Enforced
/// by [`crate::key::Key`].
pub const KEY_BYTES_MAX: usize = 1024;

/// Maximum value size: 1 MiB. Keep larger objects in an object store and store their address here.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// Maximum number of reads and writes, combined, in one client transaction.
pub const TXN_OPS_MAX: usize = 1024;

/// Maximum number of keys that one call writes. This is enough to delete 2,000 rows with three
/// indexes, of which a count or sum may take two keys. During a schema change, a call may write as
/// many change markers in addition.
pub const CALL_WRITES_MAX: usize = 16_384;

/// Maximum number of changes in a call's revision: its writes, as many change markers, and the
/// record of its timer.
pub const CALL_CHANGES_MAX: usize = 2 * CALL_WRITES_MAX + 1;

/// Replaces [`TXN_OPS_MAX`] for a transaction that only checks and sets the keys of tables, as an
/// import does. Applying this many takes a few milliseconds, and amortizes the round trip.
pub const BULK_OPS_MAX: usize = 4096;

/// Maximum total size of the keys and values in a transaction or in a call's write set: 4 MiB. Even
/// with framing overhead, this fits easily in an 8 MiB network frame.
pub const TXN_BYTES_MAX: usize = 4 << 20;

/// Maximum number of keys that a transaction's range reads may scan. At about 0.3 us per key,
/// scanning this many keys takes no longer than the longest function call.
pub const RANGE_READ_KEYS_MAX: usize = 10_000;

/// Maximum total size of the keys and comparison operands in a read set, which are sent back to the
/// client on a conflict. Large enough for a comparison against a maximum-size value, plus its key
/// and a few other keys.
pub const READS_BYTES_MAX: usize = (1 << 20) + (128 << 10);

/// Maximum total size of the keys and values read by one request: half a network frame.
pub const READ_BYTES_MAX: usize = 4 << 20;

/// Maximum total size of the keys and values in a transaction's results or conflicts. Large enough
/// for a maximum-size record and its key, plus a few small records.
pub const RESULTS_BYTES_MAX: usize = (1 << 20) + (128 << 10);

/// Maximum number of deletions on a shard between a range read and its validation. At 10,000
/// deletes per second, this many cover 6 s, which is longer than a transaction lasts. An older read
/// is rejected, and the client reads the range again. The tombstones are stored on disk.
pub const TOMBSTONES_MAX: usize = 65_536;

/// Maximum number of leases per shard, including those that implement TTLs. Each lease uses about
/// 260 bytes of memory plus a copy of its key, so a million leases use 250 MB per replica. Renewing
/// that many after an outage takes one second.
pub const LEASES_MAX: usize = 1_000_000;

/// Maximum number of keys attached to one lease. All of them must be deleted in a single log entry
/// when the lease expires, and must fit in a single response (4 MiB with maximum-length keys). Use
/// several leases for more keys.
pub const LEASE_KEYS_MAX: usize = 4096;

/// Maximum memory for the keys that are attached to a shard's leases, without keys that have a TTL.
/// Each counts as its length plus 96 bytes, so about two million typical keys fit. A reshard or a
/// restore may exceed the limit, after which no more keys can be attached.
pub const LEASED_KEYS_BYTES_MAX: usize = 256 << 20;

/// Maximum TTL: ten 365-day years.
pub const LEASE_TTL_MS_MAX: u64 = 10 * 365 * 24 * 3_600_000;

/// Grace period for renewing a lease after an outage, capped at the time that the lease had left
/// before the outage. A disconnected client reconnects within ten seconds.
pub const LEASE_RESUME_MS: u64 = 10_000;

/// Approximate maximum number of expired keys deleted by one log entry. Any remaining keys are
/// deleted by later entries.
pub const EXPIRE_KEYS_MAX: usize = 1024;

/// Maximum length of a component or function name. A name of this length fits on a
/// terminal line.
pub const NAME_BYTES_MAX: usize = 64;

/// Maximum size of a regular component. Real-world Rust components range from 20 KiB to 1.2 MiB.
pub const COMPONENT_BYTES_MAX: usize = 2 << 20;

/// Maximum size of a large component (one above [`COMPONENT_BYTES_MAX`]), such as an interpreter
/// bundled with its program. A Python component is about 16 MB, or 27 MB with eight common
/// packages. Large components are uploaded in parts.
pub const LARGE_COMPONENT_BYTES_MAX: usize = 40 << 20;

/// Maximum total size of the large components, which each replica stores on its disk. This is
/// enough for over 100 in Python.
pub const LARGE_COMPONENTS_BYTES_MAX: usize = 2 << 30;

/// Total size of an alias's large components beyond which a deployment drops the oldest from its
/// history. This keeps five releases in Python, and leaves capacity for other aliases.
pub const ALIAS_LARGE_BYTES_MAX: usize = 96 << 20;

/// Maximum size of one part of a multipart upload: 1 MiB, so that a part does not delay other
/// entries or heartbeats for long.
pub const UPLOAD_PART_BYTES_MAX: usize = 1 << 20;

/// Maximum number of concurrent multipart uploads. Together they use at most 192 MiB on each
/// replica of shard 0.
pub const UPLOADS_MAX: usize = 8;

/// Idle timeout for uploads, in entry time (15 minutes). This exceeds the time that the leader may
/// spend compiling the component before it proposes the upload's final entry.
pub const UPLOAD_IDLE_MS: u64 = 900_000;

/// Maximum number of components in the catalog; further uploads are rejected.
pub const COMPONENTS_MAX: usize = 1000;

/// Maximum number of aliases in the catalog; further ones are rejected.
pub const ALIASES_MAX: usize = 1000;

/// Maximum number of components in an alias's history, including the current one. At the limit, the
/// oldest component is dropped from the history and, unless another alias references it, deleted.
pub const ALIAS_HISTORY_MAX: usize = 32;

/// Maximum encoded size of a call's arguments; the same limit applies to its result.
pub const VALS_BYTES_MAX: usize = 1 << 20;

/// Maximum nesting depth of a typed value. The limit protects the decoder from stack overflow.
pub const VAL_DEPTH_MAX: usize = 32;

/// Maximum number of values in one encoded argument list. Each element of a list counts as a value.
pub const VAL_NODES_MAX: usize = 1 << 16;

/// Maximum fuel per call. An administrator can change it for an alias. Ordinary code in any
/// language uses it in about 50 ms; code that only misses the CPU cache can take seconds.
pub const CALL_FUEL_MAX: u64 = 1_000_000_000;

/// Maximum linear memory per call. Touching all of it costs about 6 ms in page faults.
pub const GUEST_MEMORY_BYTES_MAX: usize = 16 << 20;

/// The highest fuel limit that an administrator can give an alias. An infinite loop then blocks its
/// shard for a few seconds.
pub const ALIAS_FUEL_MAX: u64 = 5_000_000_000;

/// Maximum linear memory per call for a large component. Interpreters use 9 to 13 MiB at startup.
pub const LARGE_GUEST_MEMORY_BYTES_MAX: usize = 64 << 20;

/// Maximum number of elements per guest table.
pub const GUEST_TABLE_ELEMENTS_MAX: usize = 20_000;

/// Maximum number of stack slots per call. Each frame uses 8 slots, plus slots for the function's
/// locals and operand stack, plus an allowance based on the size of the function body; see
/// `aspen-functions`.
pub const GUEST_STACK_SLOTS_MAX: u32 = 65_536;

/// Maximum number of entries in one page of a scan.
pub const SCAN_ENTRIES_MAX: usize = 1000;

/// Size limit for the keys and values in one scan page. When a function scans, the entry that
/// crosses the limit is included in the page. When a client scans, that entry is left for the next
/// page, unless the page would otherwise be empty. A page therefore exceeds the limit by at most
/// one entry.
pub const SCAN_PAGE_BYTES: usize = 1 << 20;

/// Maximum number of timers per shard, which gives each tenant a million. Timers are stored on
/// disk.
pub const TIMERS_MAX: usize = 4_000_000;

/// Maximum total size of a shard's timers. A typical timer takes 200 bytes.
pub const TIMERS_BYTES_MAX: usize = 2 << 30;

/// Maximum length of a timer's name, which must fit in a key together with an alias.
pub const TIMER_NAME_BYTES_MAX: usize = 512;

/// The latest due time of a timer, in Unix milliseconds: the end of the year 9999, which every
/// client can represent. A later time is refused.
pub const TIMER_DUE_MS_MAX: u64 = 253_402_300_799_999;

/// The size at which a page of timers ends, well below the limit of a response.
pub const TIMER_PAGE_BYTES: usize = 1 << 20;

/// Maximum encoded size of a timer's arguments. Each run of a repeating timer rewrites them.
pub const TIMER_ARGS_BYTES_MAX: usize = 4 << 10;

/// The allowed range for a timer's interval, in milliseconds: one second to ten 365-day years.
pub const TIMER_INTERVAL_MS: std::ops::RangeInclusive<u64> = 1000..=10 * 365 * 24 * 3_600_000;

/// Maximum delay before a timer that failed for a transient reason runs again: one minute. The
/// delay starts at one second and doubles.
pub const TIMER_RETRY_MS_MAX: u64 = 60_000;

/// Maximum number of schema change jobs that run at a time. One node runs all of them.
pub const JOBS_RUNNING_MAX: usize = 16;

/// Maximum number of jobs that are listed, including finished ones. They fit in one response.
pub const JOBS_KEPT_MAX: usize = 64;

/// Maximum number of tables that one job changes: all that a component can declare.
pub const JOB_TABLES_MAX: usize = 64;

/// Maximum length of a job's error message, which is enough to name ten rows.
pub const JOB_MESSAGE_BYTES_MAX: usize = 8 << 10;

/// How long health checks report a failed job: one day.
pub const JOB_FAILURE_REPORTED_MS: u64 = 86_400_000;

/// Maximum number of outcomes that a session retains for deduplication. This is also the number of
/// requests that one session may have in flight.
pub const SESSION_WINDOW: usize = 1024;

/// Maximum total size of the outcomes that a session retains. The largest outcomes are discarded
/// first.
pub const SESSION_BYTES_MAX: usize = 4 << 20;

/// Maximum total size of the outcomes retained by all sessions on a shard. When it is exceeded, the
/// shard closes the least recently used sessions of the principal that uses the most space.
pub const SESSIONS_BYTES_MAX: usize = 64 << 20;

/// Maximum number of sessions per shard. When it is exceeded, the shard closes the least recently
/// used session of the principal that has the most sessions.
pub const SESSIONS_MAX: usize = 10_000;

/// A session idle for this long in entry time (one hour) is closed.
pub const SESSION_IDLE_MS: u64 = 3_600_000;

/// Default retention of an idempotency key, in milliseconds: 24 hours, as in Stripe's API.
pub const IDEMPOTENCY_RETENTION_MS: u64 = 86_400_000;

/// Minimum retention of an idempotency key, in milliseconds. A request must commit within its key's
/// retention.
pub const IDEMPOTENCY_RETENTION_MS_MIN: u64 = 1_000;

/// Maximum retention of an idempotency key, in milliseconds: 30 days. It bounds how long a removed
/// principal occupies disk space.
pub const IDEMPOTENCY_RETENTION_MS_MAX: u64 = 30 * 86_400_000;

/// Maximum size of a shard's idempotency records, which are on disk. This is enough for about 20
/// million keys with small outcomes.
pub const IDEMPOTENCY_BYTES_MAX: usize = 4 << 30;

/// Maximum size of the result that a transaction closure stores with its idempotency key.
pub const IDEMPOTENCY_RESULT_BYTES_MAX: usize = 64 << 10;

/// Size of the parts in which an outcome is stored, because it may be larger than a value. An entry
/// deletes less than twice this amount, so the change log keeps the values that backups need.
pub const IDEMPOTENCY_PART_BYTES: usize = 512 << 10;

/// Maximum number of expired idempotency records that one entry deletes, to bound its duration.
pub const IDEMPOTENCY_EXPIRE_MAX: usize = 256;

/// Maximum number of shards per cluster.
pub const SHARDS_MAX: u16 = 256;

/// Number of shards of a new cluster. One shard uses all cores of its nodes, and needs no two-phase
/// commit. More shards spread the data and the load over more nodes.
pub const SHARDS_DEFAULT: u16 = 1;

/// Maximum number of reads by a call that may cross shards: gets and scans. Each is validated in
/// apply, which then takes about as long as the longest function call. Deleting a row with three
/// indexes takes 6 to 16 reads.
pub const CALL_READS_MAX: usize = 32_768;

/// Maximum number of keys that such a call scans, counts or skips. Validating the next key of a
/// range takes less than a quarter as long as a search.
pub const CALL_SCANNED_KEYS_MAX: usize = 4 * CALL_READS_MAX;

/// Maximum total size of the keys and range bounds that such a call reads. This allows 128 bytes
/// for each read.
pub const CALL_READ_KEYS_BYTES_MAX: usize = 4 << 20;

/// Maximum total size of those keys and range bounds together with the call's writes, because they
/// share a log entry.
pub const CALL_COMMIT_BYTES_MAX: usize = 5 << 20;

/// Maximum total size of the records that such a call reads, which its coordinator keeps in memory.
pub const CALL_READ_BYTES_MAX: usize = 16 << 20;

/// Maximum number of cross-shard transactions that commit as one group. Larger groups save little
/// more per member, and hold their locks longer.
pub const GROUP_MEMBERS_MAX: usize = 1024;

/// Maximum encoded size of a group's reads and writes, and of its results. A larger transaction
/// commits on its own.
pub const GROUP_BYTES_MAX: usize = 512 << 10;

/// Upper bound on the encoded size of a prepare, which is the largest log entry. It follows from
/// the limits of a call, and fits in an 8 MiB network frame.
pub const PREPARE_BYTES_MAX: usize = 7936 << 10;

/// Maximum number of prepared groups and reservations per shard; further ones are rejected.
pub const PREPARED_MAX: usize = 4096;

/// Maximum number of reservations that the clients of one principal hold on a shard. Every write is
/// compared with each of them. Further transactions run without a reservation until one has ended.
pub const CLIENT_RESERVATIONS_MAX: usize = 64;

/// Maximum total size of the keys and values in all of a shard's prepared transactions: 64 MiB of
/// memory.
pub const PREPARED_BYTES_MAX: usize = 64 << 20;

/// Maximum number of two-phase commit decisions kept per shard. A commit decision is kept until
/// every shard has applied it; an abort decision is kept until the attempt is too old to be
/// prepared. At the limit, no new cross-shard transactions start.
pub const DECISIONS_MAX: usize = 65_536;

/// Maximum age of a cross-shard transaction attempt, in entry time (one minute). The coordinator's
/// shard refuses to prepare older attempts. This is far longer than any client waits.
pub const TXN_AGE_MS_MAX: u64 = 60_000;

/// Maximum number of conflicts per response. This equals the maximum number of reads in a
/// transaction, so all conflicts are listed.
pub const CONFLICTS_MAX: usize = TXN_OPS_MAX;

/// Maximum size of a retained change set, counting keys, new values and [`CHANGE_OVERHEAD_BYTES`]
/// per change: 8 MiB. This is enough for the writes of any transaction or call, or for all keys
/// that expire in one entry. Even with the previous values included, the change set fits in one
/// response. A larger change set is discarded, and the change log restarts after it. This can
/// happen only if a transaction revokes several leases that are at their key limit.
pub const CHANGE_SET_BYTES_MAX: usize = 8 << 20;

/// Maximum total size of the previous values retained per revision. Large enough to delete whatever
/// one call can write, or 2,000 rows of 1 KiB with their index entries. The limit is needed because
/// a single call could delete thousands of maximum-size values.
pub const VALUES_BEFORE_BYTES_MAX: usize = 4 << 20;

/// Maximum size, in bytes, of the arguments that the change log retains so that a call can be
/// replayed. Arguments do not count toward the size of the change log.
pub const CALL_ARGUMENTS_KEPT_MAX: usize = 256;

/// Number of bytes counted for each change in addition to the size of its key and values.
pub const CHANGE_OVERHEAD_BYTES: usize = 64;

/// Default change log retention time: one hour.
pub const CHANGE_LOG_MS_DEFAULT: u64 = 3_600_000;

/// Default change log size: 64 MiB. It is kept small because the change log is copied to new
/// replicas. This size holds a few minutes of changes at a thousand small writes per second per
/// shard.
pub const CHANGE_LOG_BYTES_DEFAULT: u64 = 64 << 20;

/// The capacity of a change log for the changes of tenants with a budget, as a multiple of its size
/// limit. One tenant may be ahead of its rate by a quarter of this.
pub const METERED_CHANGES_FACTOR: u64 = 16;

/// The bytes per second that a tenant may add to a change log for each unit of its budget. This
/// covers an update of a row and its index entries.
pub const METERED_UNIT_BYTES: u64 = 1 << 10;

/// The most by which a reshard that is behind or blocked lets a change log exceed its retention.
/// Beyond this, the changes are discarded and the reshard is canceled, so that it cannot fill the
/// disk. PostgreSQL's `max_slot_wal_keep_size` serves the same purpose.
pub const CHANGE_LOG_HOLD_BYTES_MAX: u64 = 1 << 30;

/// Number of parts into which the change log's retention is divided. The log is trimmed one part at
/// a time, so it may exceed its retention by one part.
pub const CHANGE_LOG_PARTS: u64 = 256;

/// The disk space that the space alarm and plans count for a row, in addition to its key and value.
pub const ROW_OVERHEAD_BYTES: u32 = 32;

/// The bytes that the space alarm counts for each session. A session whose cached outcomes are no
/// larger is closed only if there are too many sessions.
pub const ALARM_SESSION_BYTES: u32 = 256;

/// Maximum size of the catalog's records, without the components: 4 MiB, which is about 4,000
/// tables. A shard installs the whole catalog in one entry.
pub const CATALOG_BYTES_MAX: usize = 4 << 20;

/// Maximum encoded size of an alias, whose history has the key scope of each deployer. At the
/// limit, the oldest components are dropped from the history.
pub const ALIAS_BYTES_MAX: usize = 256 << 10;

/// Maximum encoded size of the log entry for a client's request. Large enough for a transaction or
/// a component, plus framing.
pub const ENTRY_BYTES_MAX: usize = 6 << 20;

/// Maximum number of operations in a request batch or a Raft proposal. All replies to a batch are
/// sent together, so a larger batch would add latency to its earliest requests.
pub const BATCH_OPERATIONS_MAX: usize = 128;

/// Maximum number of function calls and transactions with reads in a request batch. Each can return
/// about 1 MiB, so this limits the size of the reply.
pub const BATCH_READERS_MAX: usize = 64;

/// Maximum encoded size of the operations in a batch. A larger operation is sent and proposed on
/// its own, because batching would save little relative to its size.
pub const BATCH_BYTES_MAX: usize = 64 << 10;

/// Maximum number of nodes per cluster. Allowing more nodes would only make the placement map and
/// the status output harder to read. One more node may join to replace another.
pub const NODES_MAX: usize = 16;

/// Each shared resource is divided into this many equal shares. A tenant may use at most one share,
/// and one share is reserved for administrators. With four shares, a tenant can still hold 250,000
/// leases per shard and 256 connections.
pub const SHARE_DIVISOR: usize = 4;

/// Minimum time for which the old key stays valid when administrators rotate their own key. This
/// gives the command enough time to return the new ticket.
pub const OWN_ROTATION_MS_MIN: u64 = 60_000;

/// Maximum number of roles per cluster; the same limit applies to alias patterns that have a key
/// scope.
pub const ROLES_MAX: usize = 256;

/// Maximum number of permissions per role; the same limit applies to the key patterns in a key
/// scope.
pub const PERMISSIONS_MAX: usize = 64;

/// Maximum number of principals per cluster. With typical names and roles, an access list with this
/// many principals takes up half of the maximum value size.
pub const PRINCIPALS_MAX: usize = 4096;

/// Maximum number of roles per principal.
pub const PRINCIPAL_ROLES_MAX: usize = 16;

/// Maximum number of changes kept in the access list's history.
pub const ACCESS_EVENTS_MAX: usize = 100;

/// Maximum size of an event description, in bytes.
pub const ACCESS_EVENT_BYTES_MAX: usize = 512;

/// Maximum number of audit events retained per kind, which take at most 7 MB on each node. The
/// oldest events are evicted first.
pub const AUDIT_EVENTS_MAX: u64 = 10_000;

/// Maximum number of signatures kept per alias: twice the length of the alias history. The oldest
/// are evicted first.
pub const SIGNATURES_MAX: usize = 64;

/// Maximum number of quotas in the catalog; further quotas are rejected. Every shard keeps all of
/// them in memory.
pub const QUOTAS_MAX: usize = 4096;

/// Maximum number of keys in one batch while computing the initial usage of a new quota. Scanning
/// this many takes a few milliseconds. A log entry that has reached it starts no other batch.
pub const QUOTA_COUNT_KEYS_MAX: u64 = 4096;

/// Like [`QUOTA_COUNT_KEYS_MAX`], for the number of bytes.
pub const QUOTA_COUNT_BYTES_MAX: u64 = 4 << 20;

/// Supported replication factors. An even factor would need a larger quorum than the next lower odd
/// factor without tolerating any more failures.
pub const REPLICATION_FACTORS: [u8; 3] = [1, 3, 5];

/// The default replication factor.
pub const REPLICATION_FACTOR_DEFAULT: u8 = 3;

const _: () = assert!(TXN_BYTES_MAX + BULK_OPS_MAX * 64 <= ENTRY_BYTES_MAX);
const _: () = assert!(COMPONENT_BYTES_MAX + 4096 <= ENTRY_BYTES_MAX);
const _: () = assert!(TXN_BYTES_MAX + BULK_OPS_MAX * CHANGE_OVERHEAD_BYTES <= CHANGE_SET_BYTES_MAX);
const _: () = assert!(
    (EXPIRE_KEYS_MAX + LEASE_KEYS_MAX) * (KEY_BYTES_MAX + CHANGE_OVERHEAD_BYTES)
        <= CHANGE_SET_BYTES_MAX
);
const _: () = assert!(TXN_BYTES_MAX <= VALUES_BEFORE_BYTES_MAX);
const _: () = assert!(
    TXN_BYTES_MAX + KEY_BYTES_MAX + VALUE_BYTES_MAX + CALL_CHANGES_MAX * CHANGE_OVERHEAD_BYTES
        <= CHANGE_SET_BYTES_MAX
);
// A prepare also has the caller's conditions or the record of a timer, and a header and descriptor
// keys of less than 64 KiB. Encoding adds at most 20 bytes to a write, and 28 to a read.
const _: () = assert!(
    CALL_COMMIT_BYTES_MAX
        + READS_BYTES_MAX
        + (64 << 10)
        + CALL_CHANGES_MAX * 20
        + (CALL_READS_MAX + TXN_OPS_MAX) * 28
        <= PREPARE_BYTES_MAX
);
// A tenant's share must hold the largest prepare, and its locks, which repeat the keys.
const _: () = assert!(2 * PREPARE_BYTES_MAX <= PREPARED_BYTES_MAX / SHARE_DIVISOR);
const _: () = assert!(TXN_BYTES_MAX <= CALL_COMMIT_BYTES_MAX);
const _: () = assert!(CALL_READ_KEYS_BYTES_MAX <= CALL_COMMIT_BYTES_MAX);
const _: () = assert!(2 * CALL_WRITES_MAX <= CALL_READS_MAX, "a call may get and delete each key");
const _: () = assert!(CALL_WRITES_MAX < TOMBSTONES_MAX, "one call must not expire all range reads");
const _: () = assert!(CALL_WRITES_MAX <= LEASES_MAX / SHARE_DIVISOR, "each write may have a TTL");
const _: () =
    assert!(BATCH_OPERATIONS_MAX <= u8::MAX as usize, "the batch length must fit in one byte");
const _: () = assert!(VALS_BYTES_MAX + 4096 <= ENTRY_BYTES_MAX);
const _: () = assert!(KEY_BYTES_MAX + VALUE_BYTES_MAX <= TXN_BYTES_MAX);
const _: () = assert!(SESSION_BYTES_MAX > RESULTS_BYTES_MAX + TXN_OPS_MAX * 64);
const _: () = assert!(RESULTS_BYTES_MAX >= VALUE_BYTES_MAX + KEY_BYTES_MAX);
const _: () = assert!(READS_BYTES_MAX >= VALUE_BYTES_MAX + KEY_BYTES_MAX);
// A session must be able to cache the largest conflict outcome, which contains the expectations,
// the changed keys in each range, and the current records.
const _: () = assert!(
    READS_BYTES_MAX + CONFLICTS_MAX * (KEY_BYTES_MAX + 64) + RESULTS_BYTES_MAX < SESSION_BYTES_MAX
);
const _: () = assert!(SESSION_BYTES_MAX < SESSIONS_BYTES_MAX / SHARE_DIVISOR);
const _: () = assert!(SESSION_BYTES_MAX > VALS_BYTES_MAX + 4096);

// Process limits: response sizes and memory on one node.

/// Maximum size of a page of change sets. A page always holds at least one change set, even if that
/// set exceeds the limit.
pub const CHANGES_PAGE_BYTES: usize = 1 << 20;

/// Maximum long-poll time for changes, in milliseconds.
pub const CHANGES_WAIT_MS_MAX: u32 = 30_000;

/// Maximum number of keys that a dry run reports as read.
pub const QUERY_READS_MAX: usize = 1024;

/// Maximum memory for a replica's call log (log lines and faults). The oldest records are evicted
/// first. With 256 shards, this is up to 64 MiB per node.
pub const CALL_LOG_BYTES_MAX: usize = 256 << 10;

/// Maximum number of functions for which a replica keeps metrics. Once the limit is reached,
/// additional functions are not tracked.
pub const FUNCTIONS_COUNTED_MAX: usize = 256;

/// Maximum number of state hashes that a replica computes or caches at a time. Each computation
/// holds a view open, so at the limit a new request evicts the oldest hash.
pub const VERIFICATIONS_MAX: usize = 2;

/// The size of the first page that a coordinator fetches for a function's scan: about ten small
/// rows. Each further page is twice as large.
pub const READ_AHEAD_BYTES: usize = 2 << 10;

/// Maximum size of the records that a coordinator caches for a call or a group. It allows for one
/// maximum-size value of read-ahead on every shard.
pub const READ_CACHE_BYTES_MAX: usize = 320 << 20;

/// Maximum number of keys for which a function's metrics count conflicts.
pub const FUNCTION_HOT_KEYS_MAX: usize = 16;

/// Maximum number of keys that one entry of a reshard visits. Applying it delays the shard's other
/// writes by a few milliseconds. The simulator has too few keys to fill a page of the normal size.
pub const RESHARD_PAGE_KEYS: usize = if cfg!(madsim) { 4 } else { 2048 };

/// Number of pages that a source reads and sends per round trip. A busy cluster has slow round
/// trips, and with fewer pages, its clients could add keys faster than they are copied.
pub const RESHARD_EXPORT_PAGES: usize = if cfg!(madsim) { 3 } else { 16 };

/// Size in bytes at which a page of a reshard ends. The last record may exceed it.
pub const RESHARD_PAGE_BYTES: usize = 512 << 10;
