//! [`Transact`]: a transaction as stored in the log, with its read set and operations.
//!
//! ```text
//! client A                          client B                         shard
//! get x -> 5, mod revision r7                                        x = 5   r7
//!                                   get x -> 5, mod revision r7
//!                                   x was r7: set x 6   ---------->  x = 6   r8
//! x was r7: set x 6   ------------------------------------------->  conflict: x is r8
//! get x -> 6, mod revision r8; x was r8: set x 7   -------------->  x = 7   r9
//! ```
//!
//! Guarantees that validation and operations form one atomic step at one log position. Every kind
//! of write (see `write_command.rs`) is converted to this type, so a single rule assigns all
//! versions and revisions. Transactions are applied in `apply/transact.rs`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::TxnId;
use crate::key::Key;
use crate::limits::{BULK_OPS_MAX, LEASE_TTL_MS_MAX, TXN_BYTES_MAX, TXN_OPS_MAX};
use crate::placement::{is_change_marker, is_table_key};
use crate::refusal::Refusal;
use crate::transaction::operation::{Expiry, Operation, WriteOp};
use crate::transaction::read_set::{Read, check_read_contents, read_keys};

/// Runs `then` if every read is still valid. If any read is invalid, runs the optional `otherwise`
/// branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transact {
    /// The reads to validate. They are checked in order, before any operation runs. A key may occur
    /// more than once.
    pub reads: Vec<Read>,
    /// The operations to run if validation succeeds. They run in order, and each sees the effects
    /// of earlier ones. If a key is written twice, its version is incremented twice, both writes
    /// share one revision, and the last value wins.
    pub then: Vec<Operation>,
    /// The operations to run if a read fails validation. If `None`, the outcome is a conflict that
    /// lists the failed reads.
    pub otherwise: Option<Vec<Operation>>,
    /// If true, a conflict returns the current records, so a retry need not reread them.
    pub return_values: bool,
    /// The reservation under which the client has read. While that exists, the transaction takes
    /// its place in the queue for locks.
    pub reservation: Option<TxnId>,
}

impl Transact {
    /// Creates a transaction of unconditional writes.
    pub fn writes(writes: impl IntoIterator<Item = WriteOp>) -> Transact {
        let then = writes.into_iter().map(Operation::Write).collect();
        Transact { then, ..Transact::default() }
    }

    /// Returns the operations of both branches.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.then.iter().chain(self.otherwise.iter().flatten())
    }

    /// Checks the limits that do not depend on the shard's state.
    pub fn check(&self) -> Result<(), Refusal> {
        let is_get = |operation: &&Operation| matches!(operation, Operation::Get(_));
        let gets = self.operations().filter(is_get).count();
        let reads = self.reads.len() + gets;
        let writes = self.operations().count() - gets;
        let keys = self.operations().filter(|it| !is_get(it)).filter_map(Operation::key);
        let markers = || keys.filter(|key| is_change_marker(key.as_bytes())).count();
        // There is at most one marker per row.
        if reads + writes > TXN_OPS_MAX
            && reads + writes - markers().min(writes / 2) > TXN_OPS_MAX
            && !(reads + writes <= BULK_OPS_MAX && self.is_bulk())
        {
            let reads = reads as u64;
            let writes = writes as u64;
            return Err(Refusal::TooManyReadsAndWrites { reads, writes });
        }
        let bytes: usize = self.operations().map(Operation::bytes).sum();
        if bytes > TXN_BYTES_MAX {
            return Err(Refusal::TransactionTooLarge { bytes: bytes as u64 });
        }
        let allowed = 1..=LEASE_TTL_MS_MAX;
        let mut ttls = self.operations().filter_map(Operation::ttl_ms);
        if let Some(ttl_ms) = ttls.find(|ttl_ms| !allowed.contains(ttl_ms)) {
            return Err(Refusal::TtlOutOfRange { ttl_ms });
        }
        check_read_contents(&self.reads)
    }

    fn is_bulk(&self) -> bool {
        let is_plain_set = |operation: &Operation| {
            matches!(operation, Operation::Write(WriteOp::Set { expiry: Expiry::Never, .. }))
        };
        self.reads.iter().all(|read| matches!(read, Read::Key { .. }))
            && self.operations().all(is_plain_set)
            && self.keys().all(|key| is_table_key(key.as_bytes()))
    }

    /// Returns the total size of the keys, values and operands, in bytes.
    pub fn bytes(&self) -> usize {
        let operations: usize = self.operations().map(Operation::bytes).sum();
        operations + self.reads.iter().map(Read::bytes).sum::<usize>()
    }

    /// Returns the maximum number of leases that the transaction can grant.
    pub fn leases(&self) -> usize {
        self.operations().filter(|operation| operation.ttl_ms().is_some()).count()
    }

    /// Returns the transaction's individual keys, excluding ranges.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        read_keys(&self.reads).chain(self.operations().filter_map(Operation::key))
    }

    /// Rejects a transaction that cannot run across shards.
    pub fn check_cross_shard(&self) -> Result<(), Refusal> {
        for branch in [&self.then[..], self.otherwise.as_deref().unwrap_or_default()] {
            let mut written: BTreeSet<&Key> = BTreeSet::new();
            for operation in branch {
                match operation {
                    Operation::Get(key) if written.contains(key) => {
                        return Err(Refusal::GetAfterWrite { key: key.clone() });
                    }
                    Operation::Get(_) => {}
                    Operation::Write(write) if matches!(write.expiry(), Expiry::Lease(_)) => {
                        return Err(Refusal::LeaseAcrossShards);
                    }
                    Operation::Write(write) => {
                        written.insert(write.key());
                    }
                    _ => return Err(Refusal::LeaseAcrossShards),
                }
            }
        }
        Ok(())
    }
}
