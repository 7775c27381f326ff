//! The commands that lock keys for a group of transactions, and a shard's vote.
//!
//! Out of scope: applying them (`apply/prepare.rs`).

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ids::{Caller, ComponentHash, Owner, Revision, Timestamp, TxnId};
use crate::key::{Key, KeyRange};
use crate::refusal::Refusal;
use crate::transaction::{ConflictError, Operation, OperationResult, Read, Transact};
use crate::two_phase::lock_set::LockSet;

/// Optional first step: queues for the locks that an attempt expects to need. A later reservation
/// of the same attempt adds to them, and its prepare replaces them.
///
/// A client can hold a reservation too ([`TxnId::of_client`]). A later one then replaces it, and it
/// is never prepared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reserve {
    pub txn: TxnId,
    /// The owner that is charged for the locks.
    pub owner: Owner,
    /// The position in the queue. An earlier time wins, and `txn` breaks ties.
    pub priority: Timestamp,
    pub locks: LockSet,
}

/// First phase: validates and locks the parts of a group's transactions that are on this shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepare {
    pub txn: TxnId,
    /// The owner that is charged for the locks and holds any leases created by the writes.
    pub owner: Owner,
    /// The priority of the attempt's reservations. Without one, it yields to every reservation.
    pub priority: Option<Timestamp>,
    /// The parts, in their serial order.
    pub parts: Vec<Part>,
}

/// What one transaction or call does on one shard. All of its reads refer to the state before the
/// group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The transaction's position in its group.
    pub member: u16,
    pub caller: Caller,
    /// The function that computed the writes, if any.
    pub function: Option<(ComponentHash, String)>,
    /// The caller's conditions, and the operations.
    pub transact: Transact,
    /// The keys that the function read, each with its mod revision if it existed.
    pub keys: Vec<(Key, Option<Revision>)>,
    /// The ranges that the function scanned.
    pub ranges: Vec<(KeyRange, RangeDigest)>,
}

/// Identifies the contents of a range, so that it can be validated without tombstones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeDigest {
    /// The number of keys.
    pub keys: u32,
    /// A chain of SHA-256 hashes, truncated to 128 bits, of each mod revision and key in order.
    hash: [u8; 16],
}

/// A shard's response to a prepare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The id of this prepare on its shard.
    pub prepare_id: u64,
    /// The vote on each part, in order.
    pub parts: Vec<PartVote>,
}

/// The vote on one part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartVote {
    /// The part is locked and can commit. A function's part has no results.
    Yes { reads_hold: bool, then: Vec<OperationResult>, otherwise: Vec<OperationResult> },
    /// A condition of the caller does not hold.
    Conflict { revision: Revision, conflicts: Vec<ConflictError> },
    /// Something that the function read has changed.
    Stale,
    /// Another attempt has locked or reserved this key.
    Locked(TxnId, Key),
    /// The part exceeds a limit.
    Refused(Refusal),
    /// The part exceeds a limit only together with the earlier parts.
    Deferred,
}

impl Prepare {
    /// Creates the prepare for a group of one transaction, which has no reservation.
    pub fn of(txn: TxnId, owner: Owner, part: Transact) -> Self {
        Self { txn, owner, priority: None, parts: vec![Part::new(Caller::LOCAL, part)] }
    }
}

impl Part {
    /// Creates the part of a client's transaction that is the first in its group.
    pub fn new(caller: Caller, transact: Transact) -> Self {
        Self { member: 0, caller, function: None, transact, keys: vec![], ranges: vec![] }
    }

    /// Returns the locks that the part needs, for either branch.
    pub fn locks(&self) -> LockSet {
        let mut locks = LockSet::default();
        locks.reads.extend(self.keys.iter().map(|(key, _)| key.clone()));
        self.ranges.iter().for_each(|(range, _)| locks.ranges.insert(range));
        for read in &self.transact.reads {
            match read {
                Read::Key { key, .. } => drop(locks.reads.insert(key.clone())),
                Read::Range { range, .. } => locks.ranges.insert(range),
            }
        }
        for operation in self.transact.operations() {
            let is_write = matches!(operation, Operation::Write(_));
            let keys = if is_write { &mut locks.writes } else { &mut locks.reads };
            keys.extend(operation.key().cloned());
        }
        locks
    }
}

impl RangeDigest {
    /// Adds the next key of the range.
    pub fn add(&mut self, key: &[u8], revision: Revision) {
        let hasher = Sha256::new_with_prefix(self.hash).chain_update(revision.get().to_be_bytes());
        self.hash.copy_from_slice(&hasher.chain_update(key).finalize()[..16]);
        self.keys += 1;
    }
}
