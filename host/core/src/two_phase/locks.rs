//! Locks: this shard's prepared cross-shard transactions and the decisions that it has made.
//!
//! ```text
//! held \ wanted       read    write
//! read (or a range)   yes     no       Locks are held from prepare to finish. Holders never
//! write               no      no       wait, so there is no deadlock.
//! ```
//!
//! Guarantees that the state seen by a prepared transaction does not change until the transaction
//! finishes: its reads remain valid, including absent keys in its ranges, and its operations
//! produce the results reported in its vote. Locks are held in memory; [`Locks::take_changes`]
//! returns the changes to persist with the batch. Out of scope: resolving orphaned locks
//! (`aspen-node`).
//!
//! Reads of table descriptors are the exception: they are validated but not locked. A repeated
//! prepare can therefore report a conflict after a schema change, which only aborts the attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::Ledger;
use crate::ids::{Owner, Timestamp, TxnId};
use crate::key::{Key, KeyRange};
use crate::limits::{DECISIONS_MAX, PREPARED_BYTES_MAX, PREPARED_MAX, TXN_AGE_MS_MAX};
use crate::placement::is_descriptor_key;
use crate::transaction::{Operation, Read, Transact};
use crate::two_phase::decision::Decision;

/// The locks of a shard, and the decisions of the transactions that it coordinates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Locks {
    prepared: BTreeMap<TxnId, Arc<PendingPrepare>>,
    keys: BTreeMap<Key, Holders>,
    ranges: BTreeMap<TxnId, Vec<KeyRange>>,
    prepares: Ledger,
    bytes: Ledger,
    leases: Ledger,
    decided: BTreeMap<TxnId, Decision>,
    /// The aborted attempts in `decided`, which expire by age.
    aborted: BTreeSet<TxnId>,
    changed: BTreeSet<TxnId>,
}

/// A transaction that has been prepared on this shard but not yet committed or aborted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingPrepare {
    /// The id of this prepare on its shard; a repeated prepare gets a new one.
    pub prepare_id: u64,
    /// The operations that are applied if the attempt commits.
    pub part: Transact,
    pub owner: Owner,
}

/// The holders of a key's locks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Holders {
    writer: Option<TxnId>,
    readers: BTreeSet<TxnId>,
}

/// A change to persist: an attempt's current prepare and decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockChange {
    pub txn: TxnId,
    /// The prepare on this shard, or `None` if it has finished.
    pub prepared: Option<Arc<PendingPrepare>>,
    /// This shard's decision, or `None` if it has not been made yet or has been discarded.
    pub decision: Option<Decision>,
}

impl Locks {
    /// Returns the prepare of an attempt.
    pub fn prepared(&self, txn: &TxnId) -> Option<&Arc<PendingPrepare>> {
        self.prepared.get(txn)
    }

    /// Returns all prepares, oldest attempt first.
    pub fn all_prepared(&self) -> impl Iterator<Item = (&TxnId, &Arc<PendingPrepare>)> {
        self.prepared.iter()
    }

    /// Returns the decision of this shard on an attempt.
    pub fn decision(&self, txn: &TxnId) -> Option<&Decision> {
        self.decided.get(txn)
    }

    /// Returns all retained decisions, oldest attempt first.
    pub fn all_decided(&self) -> impl Iterator<Item = (&TxnId, &Decision)> {
        self.decided.iter()
    }

    /// True if there is capacity for another decision.
    pub fn has_capacity_for_decision(&self) -> bool {
        self.decided.len() < DECISIONS_MAX
    }

    /// True if nothing is locked.
    pub fn is_free(&self) -> bool {
        self.prepared.is_empty()
    }

    /// Returns the number of leases that prepared transactions will grant if they commit, per
    /// owner.
    pub fn leases(&self) -> &Ledger {
        &self.leases
    }

    /// Returns the number of prepared transactions per owner.
    pub fn prepares(&self) -> &Ledger {
        &self.prepares
    }

    /// Returns the number of locked keys and the total size of all prepared transactions in bytes.
    pub fn size(&self) -> (u64, u64) {
        (self.keys.len() as u64, self.bytes.total() as u64)
    }

    /// True if `part` can be prepared without exceeding the resource share of `owner`.
    pub fn admits(&self, owner: Owner, part: &Transact) -> bool {
        self.prepares.admits(owner, 1, PREPARED_MAX)
            && self.bytes.admits(owner, part.bytes(), PREPARED_BYTES_MAX)
    }

    /// Returns the attempt whose lock blocks reads of `key`.
    pub fn writer(&self, key: &Key) -> Option<TxnId> {
        self.keys.get(key).and_then(|holders| holders.writer)
    }

    /// Returns an attempt whose locks block reads in `range`.
    pub fn writer_in(&self, range: &KeyRange) -> Option<TxnId> {
        if range.is_empty() {
            return None;
        }
        let mut held = self.keys.range::<[u8], _>(range.bounds());
        held.find_map(|(_, holders)| holders.writer)
    }

    /// Returns all attempts whose locks block reads in `range`.
    pub fn writers_in(&self, range: &KeyRange) -> BTreeSet<TxnId> {
        if range.is_empty() {
            return BTreeSet::new();
        }
        let held = self.keys.range::<[u8], _>(range.bounds());
        held.filter_map(|(_, holders)| holders.writer).collect()
    }

    /// Returns an attempt whose lock blocks writes to `key`.
    pub fn holder(&self, key: &Key) -> Option<TxnId> {
        let of_key = self.keys.get(key);
        let of_key = of_key.and_then(|held| held.writer.or(held.readers.first().copied()));
        let has = |ranges: &[KeyRange]| ranges.iter().any(|range| range.contains(key.as_bytes()));
        let in_range = || self.ranges.iter().find(|(_, ranges)| has(ranges)).map(|(txn, _)| *txn);
        of_key.or_else(in_range)
    }

    /// Returns an attempt whose locks block validation of `reads`.
    pub fn blocks_reads(&self, reads: &[Read]) -> Option<TxnId> {
        if self.is_free() {
            return None;
        }
        reads.iter().find_map(|read| match read {
            Read::Key { key, .. } => self.writer(key),
            Read::Range { range, .. } => self.writer_in(range),
        })
    }

    /// Returns an attempt that blocks either branch of a transaction. Ignores leases.
    pub fn blocks(&self, transact: &Transact) -> Option<TxnId> {
        if self.is_free() {
            return None;
        }
        let blocks = |operation: &Operation| match operation {
            Operation::Get(key) => self.writer(key),
            Operation::Write(write) => self.holder(write.key()),
            _ => None,
        };
        self.blocks_reads(&transact.reads).or_else(|| transact.operations().find_map(blocks))
    }

    /// Locks the keys that `prepared` reads and writes. The caller has checked that there are no
    /// conflicting locks.
    pub fn prepare(&mut self, txn: TxnId, prepared: PendingPrepare) {
        self.restore_prepared(txn, Arc::new(prepared));
        self.changed.insert(txn);
    }

    /// Unlocks the keys of an attempt.
    pub fn release(&mut self, txn: &TxnId) -> Option<Arc<PendingPrepare>> {
        let prepared = self.prepared.remove(txn)?;
        for key in prepared.part.keys() {
            let Some(held) = self.keys.get_mut(key) else { continue };
            held.writer = held.writer.filter(|writer| writer != txn);
            held.readers.remove(txn);
            if held.writer.is_none() && held.readers.is_empty() {
                self.keys.remove(key);
            }
        }
        self.ranges.remove(txn);
        self.prepares.remove(prepared.owner, 1);
        self.bytes.remove(prepared.owner, prepared.part.bytes());
        self.leases.remove(prepared.owner, prepared.part.leases());
        self.changed.insert(*txn);
        Some(prepared)
    }

    /// Records a decision.
    pub fn decide(&mut self, txn: TxnId, decision: Decision) {
        self.restore_decision(txn, decision);
        self.changed.insert(txn);
    }

    /// Discards a commit decision that every shard has applied. Abort decisions are retained; see
    /// [`Self::expire`].
    pub fn forget(&mut self, txn: &TxnId) {
        if !self.aborted.contains(txn) && self.decided.remove(txn).is_some() {
            self.changed.insert(*txn);
        }
    }

    /// True if an attempt is too old to be prepared here, at entry time `now`.
    pub fn is_too_old(txn: &TxnId, now: Timestamp) -> bool {
        now.since(txn.started) > TXN_AGE_MS_MAX
    }

    /// Discards aborted attempts that are too old to be prepared.
    pub fn expire(&mut self, now: Timestamp) {
        while let Some(oldest) = self.aborted.first().copied()
            && Self::is_too_old(&oldest, now)
        {
            self.aborted.remove(&oldest);
            self.decided.remove(&oldest);
            self.changed.insert(oldest);
        }
    }

    /// Takes the changes since the last call, oldest attempt first.
    pub fn take_changes(&mut self) -> Vec<LockChange> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        let change = |txn| LockChange {
            txn,
            prepared: self.prepared.get(&txn).cloned(),
            decision: self.decided.get(&txn).cloned(),
        };
        changed.map(change).collect()
    }

    /// Restores a stored prepare.
    pub fn restore_prepared(&mut self, txn: TxnId, prepared: Arc<PendingPrepare>) {
        let part = &prepared.part;
        for operation in part.operations() {
            if let Operation::Write(write) = operation {
                self.keys.entry(write.key().clone()).or_default().writer = Some(txn);
            }
        }
        // Every call on a table reads its descriptor, so overlapping read locks would block schema
        // changes indefinitely. Those wait for the locks on rows instead (docs/design/tables.md).
        for key in part.keys().filter(|key| !is_descriptor_key(key.as_bytes())) {
            let held = self.keys.entry(key.clone()).or_default();
            if held.writer != Some(txn) {
                held.readers.insert(txn);
            }
        }
        for read in &part.reads {
            if let Read::Range { range, .. } = read {
                self.ranges.entry(txn).or_default().push(range.clone());
            }
        }
        self.prepares.add(prepared.owner, 1);
        self.bytes.add(prepared.owner, part.bytes());
        self.leases.add(prepared.owner, part.leases());
        self.prepared.insert(txn, prepared);
    }

    /// Restores a stored decision.
    pub fn restore_decision(&mut self, txn: TxnId, decision: Decision) {
        if decision == Decision::Abort {
            self.aborted.insert(txn);
        }
        self.decided.insert(txn, decision);
    }
}
