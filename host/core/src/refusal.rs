//! [`Refusal`]: why the state machine rejected a command without running it.
//!
//! A refusal is an outcome, so it is replicated and part of the digest. A refused command writes
//! nothing.

use std::fmt;

use serde::{Deserialize, Serialize};
use snafu::Snafu;

use crate::access::share_of;
use crate::ids::{Fuel, LayoutId, LeaseId, NodeId, Revision, ShardId, TxnId};
use crate::key::{Key, Pattern};
use crate::limits::{
    ALIASES_MAX, CATALOG_BYTES_MAX, COMPONENTS_MAX, IDEMPOTENCY_BYTES_MAX, JOBS_RUNNING_MAX,
    LARGE_COMPONENT_BYTES_MAX, LARGE_COMPONENTS_BYTES_MAX, LEASE_KEYS_MAX, LEASE_TTL_MS_MAX,
    LEASED_KEYS_BYTES_MAX, LEASES_MAX, METERED_UNIT_BYTES, PREPARED_MAX, QUOTAS_MAX,
    RANGE_READ_KEYS_MAX, READS_BYTES_MAX, RESULTS_BYTES_MAX, TIMER_ARGS_BYTES_MAX,
    TIMER_INTERVAL_MS, TIMER_NAME_BYTES_MAX, TIMERS_BYTES_MAX, TIMERS_MAX, TXN_BYTES_MAX,
    TXN_OPS_MAX, UPLOADS_MAX, VALS_BYTES_MAX,
};
use crate::placement::Routing;

/// Why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Snafu)]
pub enum Refusal {
    /// The session expired or was never opened here. The outcome of its in-flight requests is
    /// unknown.
    #[snafu(display("session does not exist or has expired"))]
    SessionUnknown,
    /// The request is older than the deduplication window. It is not applied again.
    #[snafu(display("request is older than the deduplication window; its outcome is unknown"))]
    SequenceExpired,
    /// A key belongs to another shard.
    #[snafu(display("key belongs to shard {shard}"))]
    WrongShard {
        /// The shard that owns the key.
        shard: ShardId,
    },
    /// The total size of the transaction's keys and values exceeds the limit.
    #[snafu(display("transaction is {bytes} bytes; the limit is {TXN_BYTES_MAX}"))]
    TransactionTooLarge { bytes: u64 },
    /// The keys and operands of the read set are too large.
    #[snafu(display("read set is {bytes} bytes; the limit is {READS_BYTES_MAX}"))]
    ReadsTooLarge { bytes: u64 },
    /// The records returned by the transaction's get operations are too large.
    #[snafu(display(
        "transaction results are {bytes} bytes; the limit is {RESULTS_BYTES_MAX}: read fewer keys \
         per transaction"
    ))]
    ResultsTooLarge {
        /// The total size of the keys and values, in bytes.
        bytes: u64,
    },
    /// A range that starts at or after its end.
    #[snafu(display("range start must be less than range end"))]
    RangeInverted,
    /// The range reads cover too many keys.
    #[snafu(display("range reads cover more than {RANGE_READ_KEYS_MAX} keys"))]
    RangeTooLarge,
    /// A range was read at a revision that this shard has not reached, so the revision must have
    /// come from another shard.
    #[snafu(display("range was read at a future revision; the shard is at {revision}"))]
    RevisionInFuture {
        /// The shard's revision.
        revision: Revision,
    },
    /// The range read is older than the retained tombstones; repeat the read.
    #[snafu(display(
        "a range was read before {oldest}, the oldest revision that can be validated"
    ))]
    RevisionTooOld {
        /// The oldest revision at which a range read can still be validated.
        oldest: Revision,
    },
    /// The lease does not exist or has expired.
    #[snafu(display("lease {lease} does not exist or has expired"))]
    LeaseUnknown { lease: LeaseId },
    /// The lease has reached its key limit.
    #[snafu(display("lease {lease} would have more than {LEASE_KEYS_MAX} keys"))]
    LeaseFull { lease: LeaseId },
    /// The shard has reached its lease limit.
    #[snafu(display("shard has reached the limit of {LEASES_MAX} leases"))]
    TooManyLeases,
    /// The TTL is zero or too long.
    #[snafu(display("TTL is {ttl_ms} ms; the valid range is 1 to {LEASE_TTL_MS_MAX}"))]
    TtlOutOfRange { ttl_ms: u64 },
    /// No component has this name or hash.
    #[snafu(display("no such component"))]
    ComponentUnknown,
    /// The component has no such function.
    #[snafu(display("the component has no such function"))]
    FunctionUnknown,
    /// The arguments do not match the function's signature.
    #[snafu(display("arguments do not match the function signature"))]
    BadArguments,
    /// The encoded arguments are too long.
    #[snafu(display("arguments are {bytes} bytes; the limit is {VALS_BYTES_MAX}"))]
    ArgumentsTooLarge { bytes: u64 },
    /// The component is too large.
    #[snafu(display("component is {bytes} bytes; the limit is {LARGE_COMPONENT_BYTES_MAX}"))]
    ComponentTooLarge { bytes: u64 },
    /// The catalog has reached its component limit.
    #[snafu(display(
        "the cluster has reached the limit of {COMPONENTS_MAX} components or \
         {} GiB of large components: remove an alias",
        LARGE_COMPONENTS_BYTES_MAX >> 30
    ))]
    TooManyComponents,
    /// The shard has reached its limit on concurrent multipart uploads.
    #[snafu(display("{UPLOADS_MAX} other uploads are in progress; try again later"))]
    TooManyUploads,
    /// Parts of the upload are missing or do not match its hash.
    #[snafu(display("upload has missing or corrupt parts"))]
    UploadIncomplete,
    /// The catalog has reached its alias limit.
    #[snafu(display("the cluster has reached the limit of {ALIASES_MAX} aliases"))]
    TooManyNames,
    /// The shard has reached its timer limit.
    #[snafu(display(
        "shard has reached the limit of {TIMERS_MAX} timers or {TIMERS_BYTES_MAX} bytes"
    ))]
    TooManyTimers,
    /// The timer's interval is too short or too long.
    #[snafu(display(
        "interval is {every_ms} ms; the valid range is {} to {}",
        TIMER_INTERVAL_MS.start(), TIMER_INTERVAL_MS.end()
    ))]
    IntervalOutOfRange { every_ms: u64 },
    /// A timer has read preconditions.
    #[snafu(display("a timer cannot depend on earlier reads"))]
    TimerWithReads,
    /// A cross-shard transaction has locked one of the keys. The command had no effect; the node
    /// retries it when that transaction finishes.
    #[snafu(display("key is locked by cross-shard transaction {by}"))]
    Locked { by: TxnId },
    /// The cross-shard attempt has already finished without effect.
    #[snafu(display("transaction attempt was aborted"))]
    AttemptOver,
    /// A cross-shard call ran a component that its alias no longer points to. The node retries the
    /// call.
    #[snafu(display("active version changed during the call"))]
    ComponentChanged,
    /// The shard has reached its limit on in-flight cross-shard transactions.
    #[snafu(display(
        "shard has reached the limit of {PREPARED_MAX} cross-shard transactions in progress"
    ))]
    TooManyPrepared,
    /// A call in apply needs another shard, or a call on a coordinator needs to run in apply. The
    /// run had no effect, and the client sends the call to the other path.
    #[snafu(display("the call accesses another shard, so it cannot run on this one alone"))]
    WrongPath {
        /// The fuel that the run used.
        fuel: Fuel,
    },
    /// A cross-shard transaction uses a lease, but leases are local to a shard. TTLs are allowed.
    #[snafu(display("cross-shard transactions cannot use leases"))]
    LeaseAcrossShards,
    /// A range read spans several shards but does not specify which shard it was read from.
    #[snafu(display("range reads in a transaction cannot span multiple shards"))]
    RangeAcrossShards,
    /// A cross-shard transaction has a get operation on a key that it has already written.
    #[snafu(display("cross-shard transaction cannot get key {key} after writing it"))]
    GetAfterWrite { key: Key },
    /// The combined number of reads and writes exceeds the limit.
    #[snafu(display(
        "transaction has {reads} reads and {writes} writes; the limit is {TXN_OPS_MAX} in total: \
         split the transaction"
    ))]
    TooManyReadsAndWrites {
        /// Number of keys and ranges read, including get operations.
        reads: u64,
        /// Number of operations other than reads.
        writes: u64,
    },
    /// The lease belongs to a different shard.
    #[snafu(display(
        "lease {lease} and the key are on different shards: grant a lease on the key's shard"
    ))]
    LeaseElsewhere { lease: LeaseId },
    /// The writes would store more under a prefix than its quota allows.
    #[snafu(display(
        "quota exceeded: {prefix} is limited to {}: delete keys or contact an administrator",
        quota_limit(*unit, *limit, *share)
    ))]
    OverQuota {
        prefix: Box<Pattern>,
        unit: QuotaUnit,
        /// The total limit across all shards.
        limit: u64,
        /// This shard's share of the limit.
        share: u64,
    },
    /// The catalog has reached its limit on quotas.
    #[snafu(display("the cluster has reached the limit of {QUOTAS_MAX} quotas"))]
    TooManyQuotas,
    /// Another principal granted the lease.
    #[snafu(display("access denied: lease {lease} belongs to another principal"))]
    LeaseNotOwned { lease: LeaseId },
    /// The caller has exhausted its share of a resource, or the remaining capacity is reserved for
    /// administrators.
    #[snafu(display("tenant limit exceeded: {resource}"))]
    OverShare { resource: Resource },
    /// A tenant's transaction revokes leases whose combined key count exceeds the limit.
    #[snafu(display(
        "revoking these leases would exceed {LEASE_KEYS_MAX} keys or the transaction size limit: \
         revoke each lease in a separate transaction"
    ))]
    RevokesTooMany,
    /// The principal that created the timer was removed, has expired, or lacks a permission that
    /// the timer requires.
    #[snafu(display(
        "the timer's owner was removed, has expired or is missing a permission: restore access \
         and run `aspen function timer retry`, or set the timer again"
    ))]
    AuthorRevoked,
    /// The idempotency key has the outcome of a different request.
    #[snafu(display(
        "idempotency key was already used with different arguments: use a new key for each request"
    ))]
    IdempotencyMismatch,
    /// The request was delayed for longer than the retention of its idempotency key.
    #[snafu(display(
        "idempotency key expired before the request was applied: use a longer retention"
    ))]
    IdempotencyExpired,
    /// The shard or the tenant has reached its limit on idempotency records.
    #[snafu(display(
        "idempotency keys are limited to {IDEMPOTENCY_BYTES_MAX} bytes per shard, and {} per \
         tenant: wait for keys to expire, and use a shorter retention",
        share_of(IDEMPOTENCY_BYTES_MAX)
    ))]
    TooManyIdempotencyKeys,
    /// The call contradicts the function's declaration, from which the client can route it again.
    #[snafu(display("the call does not match the function's declared tag: omit the routing key"))]
    Misrouted { routing: Box<Routing> },
    /// A timer's name is too long or reserved.
    #[snafu(display("a timer's name must be a valid key of at most {TIMER_NAME_BYTES_MAX} bytes"))]
    BadTimerName,
    /// A timer's encoded arguments are too long.
    #[snafu(display("timer arguments are {bytes} bytes; the limit is {TIMER_ARGS_BYTES_MAX}"))]
    TimerTooLarge { bytes: u64 },
    /// The request was routed by a layout other than the shard's. No attempt with the same request
    /// id has been or will be applied.
    #[snafu(display("the request was not routed by the current shard {current}: try again"))]
    WrongLayout { current: LayoutId },
    /// A job is malformed or does not exist.
    #[snafu(display("the job is invalid or does not exist: see `aspen table jobs`"))]
    BadJob,
    /// Another job has one of the tables, or the alias.
    #[snafu(display(
        "job {id} is changing the same table or alias: wait for it, or run `aspen table cancel \
         {id}`"
    ))]
    JobRunning { id: u64 },
    /// A job has passed the point at which it can be canceled.
    #[snafu(display("job {id} has switched to the new schema and cannot be canceled"))]
    JobCommitted { id: u64 },
    /// Too many jobs are running.
    #[snafu(display(
        "at most {JOBS_RUNNING_MAX} jobs run at a time, and a quarter of that per tenant: see \
         `aspen table jobs`"
    ))]
    TooManyJobs,
    /// A timer's function has other parameters than when the timer was set.
    #[snafu(display(
        "the function's parameters have changed since the timer was set: set the timer again, or \
         restore them and retry it"
    ))]
    ParametersChanged,
    /// A call exceeded its entry's quantum, or is a timer's that must wait for the one before it.
    #[snafu(display("the call took longer than the scheduler expected: try again"))]
    Preempted,
    /// The write would add data while one of the shard's nodes is low on disk space.
    #[snafu(display(
        "the disk is nearly full on {}, so writes that add data are refused: add disk space \
         there, or reduce the retention and delete data (see `aspen status`)",
        node_names(nodes)
    ))]
    DiskFull {
        /// The nodes that are low on disk space, if known. Apply does not know them; the node that
        /// responds adds them.
        nodes: Vec<NodeId>,
    },
    /// The shard is paused for the switch to another shard count. The command had no effect.
    #[snafu(display("the shard is paused while the shard count changes: try again"))]
    Sealed,
    /// A step of a reshard is outdated.
    #[snafu(display("the step belongs to an earlier attempt at resharding"))]
    ReshardOver,
    /// A schema change cannot start during a reshard.
    #[snafu(display(
        "tables cannot change during a reshard: wait for it with `aspen cluster reshard`, or \
         cancel it"
    ))]
    Resharding,
    /// The tenant has added to the change log faster than its budget allows, for too long.
    #[snafu(display(
        "tenant limit exceeded: a budget of {budget} allows {} bytes of old and new values per \
         second on a shard: write less, or ask an administrator for a larger budget",
        u64::from(*budget) * METERED_UNIT_BYTES
    ))]
    ChangeRate { budget: u32 },
    /// Revoking the lease would delete a key that the tenant may not write.
    #[snafu(display(
        "access denied: lease {lease} has a key that this principal may not write: ask an \
         administrator to detach the key or to revoke the lease"
    ))]
    LeaseKeyDenied { lease: LeaseId },
    /// The entry was prepared for another state of the catalog. The node prepares it again.
    #[snafu(display("the catalog changed during the request: try again"))]
    CatalogStale,
    /// The change would make the catalog too large.
    #[snafu(display(
        "the catalog has reached the limit of {CATALOG_BYTES_MAX} bytes: remove aliases, tables or \
         quotas"
    ))]
    CatalogFull,
    /// A change of the catalog would break callers, tables or timers. The reason has one line for
    /// each effect, and names the option that allows it, if any.
    #[snafu(display("{reason}"))]
    Objection { reason: String },
    /// The keys that are attached to the shard's leases would use too much memory.
    #[snafu(display(
        "the keys attached to the shard's leases have reached the limit of {LEASED_KEYS_BYTES_MAX} \
         bytes: revoke leases, use shorter keys or add shards"
    ))]
    TooManyLeasedKeys,
    /// The timer's first run is too far in the future.
    #[snafu(display(
        "the timer is due at {due_ms}, after the year 9999; give its time in Unix milliseconds"
    ))]
    TimerTooLate { due_ms: u64 },
    /// A decimal argument exceeds the precision or the scale that the function declares.
    #[snafu(display("{reason}"))]
    ExcessDigits { reason: String },
}

/// A resource that is divided among tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    Leases,
    Timers,
    Names,
    Components,
    LargeComponents,
    Uploads,
    TimerBytes,
    CatalogBytes,
    LeasedKeyBytes,
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (capacity, what) = match self {
            Self::Leases => (LEASES_MAX, "leases and keys with a TTL"),
            Self::LeasedKeyBytes => (LEASED_KEYS_BYTES_MAX, "bytes of keys attached to leases"),
            Self::Timers => (TIMERS_MAX, "timers"),
            Self::TimerBytes => (TIMERS_BYTES_MAX, "bytes of timers"),
            Self::Names => (ALIASES_MAX, "aliases"),
            Self::Components => (COMPONENTS_MAX, "components"),
            Self::LargeComponents => (LARGE_COMPONENTS_BYTES_MAX, "bytes of large components"),
            Self::Uploads => (UPLOADS_MAX, "unfinished uploads"),
            Self::CatalogBytes => (CATALOG_BYTES_MAX, "bytes of aliases and table schemas"),
        };
        let is_per_shard =
            matches!(self, Self::Leases | Self::LeasedKeyBytes | Self::Timers | Self::TimerBytes);
        let limit = if is_per_shard { "per-shard limit" } else { "limit" };
        let share = share_of(capacity);
        write!(
            f,
            "the {limit} is {share} {what} per principal and {} for all non-admin \
             principals combined: remove some, or contact an administrator (`aspen auth holdings`)",
            capacity - share
        )
    }
}

/// The unit of a quota's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaUnit {
    Keys,
    Bytes,
}

impl Refusal {
    /// [`Self::DiskFull`], before the nodes are known.
    pub const DISK_FULL: Self = Self::DiskFull { nodes: Vec::new() };

    /// True if the outcome is not recorded, so the same request may be retried.
    pub fn is_transient(&self) -> bool {
        let of_session = matches!(self, Self::SessionUnknown | Self::SequenceExpired);
        of_session
            || matches!(self, Self::Locked { .. } | Self::AttemptOver | Self::TooManyPrepared)
            || matches!(self, Self::ComponentChanged | Self::Preempted | Self::WrongPath { .. })
            || matches!(self, Self::Sealed | Self::CatalogStale)
    }
}

fn node_names(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "a node".into();
    }
    Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ")
}

/// Formats a quota's limit, with the shard's share if that differs.
fn quota_limit(unit: QuotaUnit, limit: u64, share: u64) -> String {
    let unit = if unit == QuotaUnit::Keys { "keys" } else { "bytes" };
    let share = if share == limit { String::new() } else { format!(" ({share} on this shard)") };
    format!("{limit} {unit}{share}")
}
