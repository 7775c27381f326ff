//! Transaction operations: gets, writes and lease operations.
//!
//! Out of scope: how an operation is applied (`apply/writer.rs`).

use serde::{Deserialize, Serialize};

use crate::ids::{LeaseId, ShardId, Timestamp, Version};
use crate::key::{Key, Value};
use crate::placement::ShardRouter;
use crate::view::Record;

/// One step of a transaction. Each operation produces one result, and results are returned in
/// operation order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads a key, including the effects of earlier operations.
    Get(Key),
    /// Writes a key.
    Write(WriteOp),
    /// Grants a lease for `ttl_ms` milliseconds of entry time. Its id encodes the shard.
    Grant {
        /// The TTL in milliseconds, from 1 to [`crate::limits::LEASE_TTL_MS_MAX`].
        ttl_ms: u64,
        /// The [tag hash](crate::placement::tag_hash) of the keys that the lease is meant for. It
        /// selects the shard, also after a reshard.
        anchor: Option<u64>,
    },
    /// Renews a lease for its full TTL.
    KeepAlive(LeaseId),
    /// Revokes a lease and deletes its keys.
    Revoke(LeaseId),
}

/// One write of a write set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteOp {
    /// Creates or replaces a key.
    Set {
        key: Key,
        value: Value,
        /// When the record expires.
        expiry: Expiry,
    },
    /// Deletes a key if it exists.
    Delete { key: Key },
    /// Changes a key's expiry if the key exists. Like any other write, this updates its version and
    /// mod revision.
    Expire {
        key: Key,
        /// When the record expires.
        expiry: Expiry,
    },
}

/// How long a key lives after a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// Until the key is deleted. Clears any lease or TTL.
    #[default]
    Never,
    /// Keeps the existing expiry.
    Keep,
    /// Until this lease expires or is revoked.
    Lease(LeaseId),
    /// A TTL in milliseconds of entry time, from 1 to [`crate::limits::LEASE_TTL_MS_MAX`].
    /// Implemented as a private lease, which is removed when the key is deleted or when a later
    /// write does not keep the TTL.
    After(u64),
}

impl WriteOp {
    /// Creates a write with no expiry.
    pub fn set(key: Key, value: Value) -> WriteOp {
        WriteOp::Set { key, value, expiry: Expiry::Never }
    }

    pub fn key(&self) -> &Key {
        match self {
            WriteOp::Set { key, .. } | WriteOp::Delete { key } | WriteOp::Expire { key, .. } => key,
        }
    }

    /// Returns the expiry of the write. A delete has [`Expiry::Never`].
    pub fn expiry(&self) -> Expiry {
        match self {
            WriteOp::Set { expiry, .. } | WriteOp::Expire { expiry, .. } => *expiry,
            WriteOp::Delete { .. } => Expiry::Never,
        }
    }

    /// Returns the version that the key has after this write, given its previous version (0 means
    /// absent). Consistent with [`crate::view::Record::written`].
    pub fn version_after(&self, before: Version) -> Version {
        match self {
            WriteOp::Set { .. } => before.next(),
            WriteOp::Expire { .. } if before == Version::ABSENT => Version::ABSENT,
            WriteOp::Expire { .. } => before.next(),
            WriteOp::Delete { .. } => Version::ABSENT,
        }
    }

    /// Returns the combined size of the key and value.
    pub fn bytes(&self) -> usize {
        match self {
            WriteOp::Set { key, value, .. } => key.as_bytes().len() + value.as_bytes().len(),
            WriteOp::Delete { key } | WriteOp::Expire { key, .. } => key.as_bytes().len(),
        }
    }
}

impl From<WriteOp> for Operation {
    fn from(write: WriteOp) -> Operation {
        Operation::Write(write)
    }
}

impl Operation {
    /// Returns the key of the operation; operations on leases have none.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Operation::Get(key) => Some(key),
            Operation::Write(write) => Some(write.key()),
            Operation::Grant { .. } => None,
            Operation::KeepAlive(_) | Operation::Revoke(_) => None,
        }
    }

    /// Returns the shard on which the operation must run. Returns `None` for any shard, and for an
    /// existing lease, which a reshard may have moved.
    pub fn shard(&self, router: &ShardRouter) -> Option<ShardId> {
        match self {
            Operation::Grant { anchor, .. } => anchor.map(|hash| router.shard_of_hash(hash)),
            _ => self.key().map(|key| router.shard(key.as_bytes())),
        }
    }

    /// Returns the lease that the operation renews or revokes.
    pub fn lease(&self) -> Option<LeaseId> {
        match self {
            Operation::KeepAlive(lease) | Operation::Revoke(lease) => Some(*lease),
            _ => None,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Operation::Write(write) => write.bytes(),
            other => other.key().map_or(0, |key| key.as_bytes().len()),
        }
    }

    pub(super) fn ttl_ms(&self) -> Option<u64> {
        match self {
            Operation::Grant { ttl_ms, .. } => Some(*ttl_ms),
            Operation::Write(write) => match write.expiry() {
                Expiry::After(ttl_ms) => Some(ttl_ms),
                _ => None,
            },
            _ => None,
        }
    }
}

/// The result of one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    /// The record returned by a get.
    Got(Option<Record>),
    /// The key's new version, or 0 if an expire operation found that the key does not exist.
    Written { version: Version },
    /// The version that the key had when it was deleted, or 0 if the key was absent.
    Deleted { version: Version },
    /// The lease was granted.
    Granted { lease: LeaseId },
    /// The lease was renewed.
    KeptAlive {
        /// The entry time at which the lease expires.
        due: Timestamp,
    },
    /// The lease was revoked.
    Revoked {
        /// The number of keys deleted with the lease.
        keys: u64,
    },
}

/// Returns the total size of the keys and values returned by the gets in `operations`.
pub fn got_bytes(operations: &[Operation], results: &[OperationResult]) -> usize {
    let got = |(operation, result): (&Operation, &OperationResult)| match result {
        OperationResult::Got(record) => {
            operation.bytes() + record.as_ref().map_or(0, |record| record.value.as_bytes().len())
        }
        _ => 0,
    };
    operations.iter().zip(results).map(got).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Revision;

    #[test]
    fn version_after_a_write_matches_the_resulting_record() {
        let key = Key::try_from("k").expect("within the limit");
        let value = Value::try_from("v").expect("within the limit");
        let written = |before: Option<&Record>| {
            Record::written(before, value.clone(), Revision::new(7), LeaseId::NONE)
        };
        let set = WriteOp::set(key.clone(), value.clone());
        let expire = WriteOp::Expire { key: key.clone(), expiry: Expiry::Never };
        let created = written(None);
        let absent = Version::ABSENT;
        assert_eq!(set.version_after(absent), created.version);
        assert_eq!(expire.version_after(absent), absent, "nothing happens");
        let again = written(Some(&created)).version;
        assert_eq!((again.get(), created.create_revision.get()), (2, 7));
        assert_eq!([&set, &expire].map(|write| write.version_after(created.version)), [again; 2]);
        assert_eq!(WriteOp::Delete { key }.version_after(created.version), absent);
    }
}
