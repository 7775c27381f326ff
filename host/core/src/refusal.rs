//! [`Refusal`]: why the state machine rejected a command without running it.
//!
//! A refusal is an outcome, so it is replicated and part of the digest. A refused command writes
//! nothing.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::access::share_of;
use crate::ids::{LeaseId, Revision, ShardId, TxnId};
use crate::key::{Key, Pattern};
use crate::limits::{
    ALIASES_MAX, COMPONENTS_MAX, LARGE_COMPONENT_BYTES_MAX, LARGE_COMPONENTS_MAX, LEASE_KEYS_MAX,
    LEASE_TTL_MS_MAX, LEASES_MAX, PREPARED_MAX, QUOTAS_MAX, RANGE_READ_KEYS_MAX, READ_BYTES_MAX,
    READS_BYTES_MAX, RESULTS_BYTES_MAX, SCHEDULE_INTERVAL_MS, SCHEDULES_MAX, TXN_BYTES_MAX,
    TXN_OPS_MAX, TXN_SHARDS_MAX, UPLOADS_MAX, VALS_BYTES_MAX,
};

/// Why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The session expired or was never opened here. The outcome of its in-flight requests is
    /// unknown.
    SessionUnknown,
    /// The request is older than the deduplication window. It is not applied again.
    SequenceForgotten,
    /// A key belongs to another shard.
    WrongShard {
        /// The shard that owns the key.
        shard: ShardId,
    },
    /// Too many operations in total. Superseded by [`Self::TooManyReadsAndWrites`].
    TooManyOperations { operations: u64 },
    /// The total size of the transaction's keys and values exceeds the limit.
    TransactionTooLarge { bytes: u64 },
    /// The keys and operands of the read set are too large.
    ReadsTooLarge { bytes: u64 },
    /// The records returned by the transaction's get operations are too large.
    ResultsTooLarge {
        /// The total size of the keys and values, in bytes.
        bytes: u64,
    },
    /// A range that starts at or after its end.
    RangeInverted,
    /// The range reads cover too many keys.
    RangeTooLarge,
    /// A range was read at a revision that this shard has not reached, so the revision must have
    /// come from another shard.
    RevisionInFuture {
        /// The shard's revision.
        revision: Revision,
    },
    /// The range read is older than the retained tombstones; repeat the read.
    RevisionTooOld {
        /// The oldest revision at which a range read can still be validated.
        oldest: Revision,
    },
    /// The lease does not exist or has expired.
    LeaseUnknown { lease: LeaseId },
    /// The lease has reached its key limit.
    LeaseFull { lease: LeaseId },
    /// The shard has reached its lease limit.
    TooManyLeases,
    /// The TTL is zero or too long.
    TtlOutOfRange { ttl_ms: u64 },
    /// No component has this name or hash.
    ComponentUnknown,
    /// The component has no such function.
    FunctionUnknown,
    /// The arguments do not match the function's signature.
    BadArguments,
    /// The encoded arguments are too long.
    ArgumentsTooLarge { bytes: u64 },
    /// The component is too large.
    ComponentTooLarge { bytes: u64 },
    /// The shard has reached its component limit.
    TooManyComponents,
    /// The shard has reached its limit on concurrent multipart uploads.
    TooManyUploads,
    /// Parts of the upload are missing or do not match its hash.
    UploadIncomplete,
    /// The shard has reached its alias limit.
    TooManyNames,
    /// The shard has reached its schedule limit.
    TooManySchedules,
    /// The schedule's interval is too short or too long.
    IntervalOutOfRange { every_ms: u64 },
    /// A scheduled call has read preconditions.
    ScheduleWithReads,
    /// A cross-shard transaction has locked one of the keys. The command had no effect; the node
    /// retries it when that transaction finishes.
    Locked { by: TxnId },
    /// The cross-shard attempt has already finished without effect.
    AttemptOver,
    /// A cross-shard call ran a component that its alias no longer points to. The node retries the
    /// call.
    ComponentChanged,
    /// The shard has reached its limit on in-flight cross-shard transactions.
    TooManyPrepared,
    /// A transaction touches too many shards.
    TooManyShards { shards: u64 },
    /// A cross-shard transaction uses a lease, but leases are local to a shard. TTLs are allowed.
    LeaseAcrossShards,
    /// A range read spans several shards but does not specify which shard it was read from.
    RangeAcrossShards,
    /// A cross-shard transaction has a get operation on a key that it has already written.
    GetAfterWrite { key: Key },
    /// The combined number of reads and writes exceeds the limit.
    TooManyReadsAndWrites {
        /// Number of keys and ranges read, including get operations.
        reads: u64,
        /// Number of operations other than reads.
        writes: u64,
    },
    /// The lease belongs to a different shard.
    LeaseElsewhere { lease: LeaseId },
    /// The writes would store more under a prefix than its quota allows.
    OverQuota {
        prefix: Box<Pattern>,
        unit: QuotaUnit,
        /// The total limit across all shards.
        limit: u64,
        /// This shard's share of the limit.
        share: u64,
    },
    /// The shard has reached its limit on quotas.
    TooManyQuotas,
    /// The keys and values that a cross-shard call reads are too large.
    CallReadsTooLarge { bytes: u64 },
    /// Another principal granted the lease.
    LeaseNotOwned { lease: LeaseId },
    /// The caller has exhausted its share of a resource, or the remaining capacity is reserved for
    /// administrators.
    OverShare { resource: Resource },
    /// A tenant's transaction revokes leases whose combined key count exceeds the limit.
    RevokesTooMany,
    /// The principal that created the schedule was removed, has expired, or lacks a permission that
    /// the schedule requires.
    AuthorRevoked,
}

/// A shard resource that is divided among tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    Leases,
    Schedules,
    Names,
    Components,
    LargeComponents,
    Uploads,
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (capacity, what) = match self {
            Self::Leases => (LEASES_MAX, "leases and keys with a TTL"),
            Self::Schedules => (SCHEDULES_MAX, "schedules"),
            Self::Names => (ALIASES_MAX, "aliases"),
            Self::Components => (COMPONENTS_MAX, "components"),
            Self::LargeComponents => (LARGE_COMPONENTS_MAX, "large components"),
            Self::Uploads => (UPLOADS_MAX, "unfinished uploads"),
        };
        let share = share_of(capacity);
        write!(
            f,
            "the per-shard limit is {share} {what} per principal and {} for all non-admin \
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
    /// True if the outcome is not recorded, so the same request may be retried.
    pub fn is_transient(&self) -> bool {
        let of_session = matches!(self, Self::SessionUnknown | Self::SequenceForgotten);
        of_session
            || matches!(self, Self::Locked { .. } | Self::AttemptOver | Self::TooManyPrepared)
            || *self == Self::ComponentChanged
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SessionUnknown => write!(f, "session does not exist or has expired"),
            Self::SequenceForgotten => write!(
                f,
                "request is older than the deduplication window; \
                its outcome is unknown"
            ),
            Self::ComponentUnknown => write!(f, "no such component"),
            Self::FunctionUnknown => write!(f, "the component has no such function"),
            Self::BadArguments => write!(f, "arguments do not match the function signature"),
            Self::ArgumentsTooLarge { bytes } => large(f, "arguments are", bytes, VALS_BYTES_MAX),
            Self::TooManyOperations { operations } => many(f, operations),
            Self::TooManyReadsAndWrites { reads, writes } => long(f, reads, writes),
            Self::TransactionTooLarge { bytes } => large(f, "transaction is", bytes, TXN_BYTES_MAX),
            Self::ComponentTooLarge { bytes } => {
                large(f, "component is", bytes, LARGE_COMPONENT_BYTES_MAX)
            }
            Self::TooManyComponents => {
                let (all, large) = (COMPONENTS_MAX, LARGE_COMPONENTS_MAX);
                write!(
                    f,
                    "shard has reached the limit of {all} components or {large} large \
                    components"
                )
            }
            Self::TooManyUploads => {
                write!(f, "{UPLOADS_MAX} other uploads are in progress; try again later")
            }
            Self::UploadIncomplete => write!(f, "upload has missing or corrupt parts"),
            Self::TooManyNames => full(f, ALIASES_MAX, "aliases"),
            Self::WrongShard { shard } => write!(f, "key belongs to shard {shard}"),
            Self::TooManySchedules => full(f, SCHEDULES_MAX, "schedules"),
            Self::IntervalOutOfRange { every_ms } => {
                outside(f, "interval is", every_ms, SCHEDULE_INTERVAL_MS)
            }
            Self::ScheduleWithReads => write!(f, "a scheduled call cannot depend on earlier reads"),
            Self::LeaseUnknown { lease } => {
                write!(f, "lease {lease} does not exist or has expired")
            }
            Self::TooManyLeases => full(f, LEASES_MAX, "leases"),
            Self::LeaseFull { lease } => {
                write!(f, "lease {lease} would have more than {LEASE_KEYS_MAX} keys")
            }
            Self::TtlOutOfRange { ttl_ms } => outside(f, "TTL is", ttl_ms, 1..=LEASE_TTL_MS_MAX),
            Self::RangeInverted
            | Self::RangeTooLarge
            | Self::RevisionInFuture { .. }
            | Self::RevisionTooOld { .. }
            | Self::ReadsTooLarge { .. }
            | Self::ResultsTooLarge { .. } => self.fmt_reads(f),
            Self::Locked { by } => write!(f, "key is locked by cross-shard transaction {by}"),
            Self::AttemptOver => write!(f, "transaction attempt was aborted"),
            Self::ComponentChanged => write!(f, "active version changed during the call"),
            Self::OverQuota { prefix, unit, limit, share } => over(f, prefix, *unit, limit, share),
            Self::TooManyQuotas => full(f, QUOTAS_MAX, "quotas"),
            Self::TooManyPrepared
            | Self::TooManyShards { .. }
            | Self::CallReadsTooLarge { .. }
            | Self::LeaseElsewhere { .. }
            | Self::LeaseAcrossShards
            | Self::RangeAcrossShards
            | Self::GetAfterWrite { .. } => self.fmt_cross_shard(f),
            Self::LeaseNotOwned { .. }
            | Self::OverShare { .. }
            | Self::RevokesTooMany
            | Self::AuthorRevoked => self.fmt_tenant(f),
        }
    }
}

impl Refusal {
    /// Formats a refusal caused by a transaction's reads.
    fn fmt_reads(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RangeInverted => write!(f, "range start must be less than range end"),
            Self::RangeTooLarge => {
                write!(f, "range reads cover more than {RANGE_READ_KEYS_MAX} keys")
            }
            Self::RevisionInFuture { revision } => {
                write!(f, "range was read at a future revision; the shard is at {revision}")
            }
            Self::RevisionTooOld { oldest } => {
                write!(
                    f,
                    "a range was read before {oldest}, the oldest revision that can be \
                    validated"
                )
            }
            Self::ReadsTooLarge { bytes } => large(f, "read set is", bytes, READS_BYTES_MAX),
            Self::ResultsTooLarge { bytes } => {
                large(f, "transaction results are", bytes, RESULTS_BYTES_MAX)?;
                write!(f, ": read fewer keys per transaction")
            }
            _ => Ok(()),
        }
    }

    /// Formats a tenant-specific refusal.
    fn fmt_tenant(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeaseNotOwned { lease } => {
                write!(f, "access denied: lease {lease} belongs to another principal")
            }
            Self::OverShare { resource } => write!(f, "tenant limit exceeded: {resource}"),
            Self::RevokesTooMany => write!(
                f,
                "revoking these leases would exceed {LEASE_KEYS_MAX} keys or the transaction size \
                 limit: revoke each lease in a separate transaction"
            ),
            Self::AuthorRevoked => write!(
                f,
                "the schedule's owner was removed, has expired or is missing a permission: restore \
                 access and run `aspen cluster unpause`, or recreate the schedule"
            ),
            _ => Ok(()),
        }
    }

    /// Formats a refusal specific to cross-shard transactions and calls.
    fn fmt_cross_shard(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooManyPrepared => full(f, PREPARED_MAX, "cross-shard transactions in progress"),
            Self::TooManyShards { shards } => {
                write!(f, "transaction spans {shards} shards; the limit is {TXN_SHARDS_MAX}")
            }
            Self::LeaseAcrossShards => {
                write!(f, "cross-shard transactions cannot use leases")
            }
            Self::GetAfterWrite { key } => {
                write!(f, "cross-shard transaction cannot get key {key} after writing it")
            }
            Self::LeaseElsewhere { lease } => {
                write!(
                    f,
                    "lease {lease} and the key are on different shards: grant a lease on the \
                    key's shard"
                )
            }
            Self::RangeAcrossShards => {
                write!(f, "range reads in a transaction cannot span multiple shards")
            }
            Self::CallReadsTooLarge { bytes } => {
                large(f, "cross-shard call read", bytes, READ_BYTES_MAX)
            }
            _ => Ok(()),
        }
    }
}

fn over(
    f: &mut fmt::Formatter<'_>,
    prefix: &Pattern,
    unit: QuotaUnit,
    limit: &u64,
    share: &u64,
) -> fmt::Result {
    let unit = if unit == QuotaUnit::Keys { "keys" } else { "bytes" };
    write!(f, "quota exceeded: {prefix} is limited to {limit} {unit}")?;
    if share != limit {
        write!(f, " ({share} on this shard)")?;
    }
    write!(f, ": delete keys or contact an administrator")
}

fn many(f: &mut fmt::Formatter<'_>, operations: &u64) -> fmt::Result {
    write!(f, "transaction has {operations} operations; the limit is {TXN_OPS_MAX}")
}

fn long(f: &mut fmt::Formatter<'_>, reads: &u64, writes: &u64) -> fmt::Result {
    write!(f, "transaction has {reads} reads and {writes} writes; ")?;
    write!(f, "the limit is {TXN_OPS_MAX} in total: split the transaction")
}

fn large(f: &mut fmt::Formatter<'_>, what: &str, bytes: &u64, max: usize) -> fmt::Result {
    write!(f, "{what} {bytes} bytes; the limit is {max}")
}

fn full(f: &mut fmt::Formatter<'_>, max: usize, what: &str) -> fmt::Result {
    write!(f, "shard has reached the limit of {max} {what}")
}

fn outside(
    f: &mut fmt::Formatter<'_>,
    what: &str,
    ms: &u64,
    allowed: RangeInclusive<u64>,
) -> fmt::Result {
    write!(f, "{what} {ms} ms; the valid range is {} to {}", allowed.start(), allowed.end())
}
