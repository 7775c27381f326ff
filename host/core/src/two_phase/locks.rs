//! Locks: this shard's prepared cross-shard transactions and the decisions that it has made.
//!
//! ```text
//!               may overlap    blocks                              waits for
//! reservation   yes            younger writes and prepares         older reservations, prepares
//! prepare       no             all conflicting reads and writes    nothing
//! ```
//!
//! This is wound-wait (Rosenkrantz, Stearns and Lewis, "System level concurrency control for
//! distributed database systems", 1978): an older request ignores a younger reservation, whose
//! attempt then fails validation. No wait leads to a younger waiter, so there is no deadlock.
//!
//! Guarantees that the state seen by a prepared transaction does not change until the transaction
//! finishes: its reads remain valid, including absent keys in its ranges, and its operations
//! produce the results reported in its vote. Locks are held in memory; [`Locks::take_changes`]
//! returns the changes to persist with the batch. Out of scope: resolving orphaned locks
//! (`aspen-node`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::Ledger;
use crate::codec::encoded_len;
use crate::ids::{Owner, Timestamp, TxnId};
use crate::key::{Key, KeyRange};
use crate::limits::{
    DECISIONS_MAX, PREPARED_BYTES_MAX, PREPARED_MAX, TXN_AGE_MS_MAX, VALUE_BYTES_MAX,
};
use crate::placement::is_change_marker;
use crate::transaction::{Operation, Read, Transact, WriteOp};
use crate::two_phase::decision::Decision;
use crate::two_phase::lock_set::LockSet;
use crate::two_phase::prepare::{Part, PartVote};

/// Approximate memory of a prepare or a decision without its contents, including its index entries.
const ATTEMPT_OVERHEAD_BYTES: usize = 256;

/// The locks of a shard, and the decisions of the transactions that it coordinates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Locks {
    /// Shared with readers. Group commit keeps the number of attempts small.
    prepared: Arc<BTreeMap<TxnId, Arc<PendingPrepare>>>,
    prepares: Ledger,
    bytes: Ledger,
    leases: Ledger,
    /// The number of locked change markers: one for each row written during a schema change.
    markers: usize,
    decided: BTreeMap<TxnId, Decision>,
    /// The memory of `decided`.
    decided_bytes: usize,
    /// The aborted attempts in `decided`, which expire by age.
    aborted: BTreeSet<TxnId>,
    changed: BTreeSet<TxnId>,
}

/// An attempt that has reserved or locked keys on this shard and has not finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingPrepare {
    /// Identifies this state of the attempt on its shard.
    pub prepare_id: u64,
    pub owner: Owner,
    pub locks: LockSet,
    pub stage: Stage,
}

/// How far an attempt has come on one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The attempt is queued for its locks. The shard may drop the reservation at any time.
    Reserved { priority: Timestamp },
    /// The shard has voted. It keeps the accepted parts, and its votes for a repeated prepare.
    Prepared { parts: Vec<Part>, votes: Vec<PartVote> },
}

impl PendingPrepare {
    /// True if only the attempt's decision can release the locks.
    pub fn is_prepared(&self) -> bool {
        matches!(self.stage, Stage::Prepared { .. })
    }

    /// Returns the parts that may commit.
    pub fn parts(&self) -> &[Part] {
        if let Stage::Prepared { parts, .. } = &self.stage { parts } else { &[] }
    }

    fn bytes(&self) -> usize {
        self.locks.bytes() + encoded_len(&self.stage)
    }

    fn leases(&self) -> usize {
        self.parts().iter().map(|part| part.transact.leases()).sum()
    }

    fn markers(&self) -> usize {
        self.locks.writes.iter().filter(|key| is_change_marker(key.as_bytes())).count()
    }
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

    /// Returns the number of reservations that the clients of `owner` hold.
    pub fn held_by_clients(&self, owner: Owner) -> usize {
        let all = self.prepared.iter();
        all.filter(|(txn, held)| txn.is_held_by_client() && held.owner == owner).count()
    }

    /// Returns upper bounds on the keys and bytes that the prepared writes add to a quota.
    pub fn size(&self) -> (u64, u64) {
        let parts = self.prepared.values().flat_map(|held| held.parts());
        let writes: usize = parts.map(|part| part.transact.operations().count()).sum();
        // A row that is inserted again counts as the shadow that it left, which may be far larger.
        let shadow_bytes = self.markers as u64 * VALUE_BYTES_MAX as u64;
        (writes as u64, self.bytes.total() as u64 + shadow_bytes)
    }

    /// True if an attempt is within the resource share of its owner, once it has replaced the
    /// reservation of `txn`.
    pub fn admits(&self, txn: &TxnId, attempt: &PendingPrepare) -> bool {
        let replaced = self.prepared(txn).filter(|held| held.owner == attempt.owner);
        let more = attempt.bytes().saturating_sub(replaced.map_or(0, |held| held.bytes()));
        self.prepares.admits(attempt.owner, 1, PREPARED_MAX)
            && self.bytes.admits(attempt.owner, more, PREPARED_BYTES_MAX)
    }

    /// Returns a copy of the locks alone, without decisions or accounting, in constant time.
    pub fn snapshot(&self) -> Locks {
        Locks { prepared: self.prepared.clone(), ..Locks::default() }
    }

    /// True if the locks have not changed since `snapshot` was taken.
    pub fn is_as_in(&self, snapshot: &Locks) -> bool {
        Arc::ptr_eq(&self.prepared, &snapshot.prepared)
    }

    /// Returns the attempt whose lock blocks reads of `key`.
    pub fn writer(&self, key: &Key) -> Option<TxnId> {
        self.granted().find(|(_, locks)| locks.writes.contains(key)).map(|(txn, _)| txn)
    }

    /// Returns an attempt whose locks block reads in `range`.
    pub fn writer_in(&self, range: &KeyRange) -> Option<TxnId> {
        self.writers_in(range).first().copied()
    }

    /// Returns all attempts whose locks block reads in `range`.
    pub fn writers_in(&self, range: &KeyRange) -> BTreeSet<TxnId> {
        self.granted().filter_map(|(txn, locks)| locks.write_in(range).and(Some(txn))).collect()
    }

    /// Returns an attempt whose lock blocks writes to `key`.
    pub fn holder(&self, key: &Key) -> Option<TxnId> {
        self.granted().find(|(_, locks)| locks.blocks_write(key)).map(|(txn, _)| txn)
    }

    /// Returns the last reservation that is ahead of single-shard `writes` with this priority.
    pub fn reserver<'a>(
        &self,
        priority: Timestamp,
        writes: impl Iterator<Item = &'a WriteOp> + Clone,
    ) -> Option<TxnId> {
        let older = self.reservations().filter(|(position, _)| position.0 <= priority);
        let blocks = |locks: &LockSet| writes.clone().any(|write| locks.blocks_write(write.key()));
        older
            .filter(|(_, locks)| blocks(locks))
            .map(|(position, _)| position)
            .max()
            .map(|position| position.1)
    }

    /// Returns another attempt that `txn` must wait for, and one of the keys at stake.
    pub fn blocks_attempt(
        &self,
        txn: TxnId,
        priority: Option<Timestamp>,
        wanted: &LockSet,
    ) -> Option<(TxnId, Key)> {
        let older = self
            .reservations()
            .filter(|(position, _)| priority.is_none_or(|it| *position < (it, txn)));
        let mut others = self.granted().chain(older.map(|(position, locks)| (position.1, locks)));
        others.find_map(|(by, locks)| {
            Some((by, locks.conflict(wanted).filter(|_| by != txn)?.clone()))
        })
    }

    fn granted(&self) -> impl Iterator<Item = (TxnId, &LockSet)> {
        self.prepared.iter().filter(|(_, it)| it.is_prepared()).map(|(txn, it)| (*txn, &it.locks))
    }

    fn reservations(&self) -> impl Iterator<Item = ((Timestamp, TxnId), &LockSet)> {
        self.prepared.iter().filter_map(|(txn, held)| match held.stage {
            Stage::Reserved { priority } => Some(((priority, *txn), &held.locks)),
            Stage::Prepared { .. } => None,
        })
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
        let prepared = Arc::make_mut(&mut self.prepared).remove(txn)?;
        self.prepares.remove(prepared.owner, 1);
        self.bytes.remove(prepared.owner, prepared.bytes());
        self.leases.remove(prepared.owner, prepared.leases());
        self.markers -= prepared.markers();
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
        if !self.aborted.contains(txn) && self.remove_decision(txn) {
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
            self.remove_decision(&oldest);
            self.changed.insert(oldest);
        }
    }

    /// Estimates the memory of the prepares and decisions, in bytes. A decoded prepare is about
    /// twice as large as an encoded one.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.prepared.len() * ATTEMPT_OVERHEAD_BYTES + 2 * self.bytes.total() + self.decided_bytes
    }

    /// Estimates the memory of the pending changes, in bytes.
    pub(crate) fn pending_bytes(&self) -> usize {
        2 * self.changed.len() * size_of::<TxnId>()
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
        self.prepares.add(prepared.owner, 1);
        self.bytes.add(prepared.owner, prepared.bytes());
        self.leases.add(prepared.owner, prepared.leases());
        self.markers += prepared.markers();
        Arc::make_mut(&mut self.prepared).insert(txn, prepared);
    }

    /// Restores a stored decision.
    pub fn restore_decision(&mut self, txn: TxnId, decision: Decision) {
        if decision == Decision::Abort {
            self.aborted.insert(txn);
        }
        self.remove_decision(&txn);
        self.decided_bytes += decision_bytes(&decision);
        self.decided.insert(txn, decision);
    }

    /// Returns true if the attempt had a decision.
    fn remove_decision(&mut self, txn: &TxnId) -> bool {
        let Some(decision) = self.decided.remove(txn) else { return false };
        self.decided_bytes -= decision_bytes(&decision);
        true
    }
}

/// Estimates the memory of a decision, in bytes.
fn decision_bytes(decision: &Decision) -> usize {
    match decision {
        Decision::Commit { branches, prepare_ids, .. } => {
            ATTEMPT_OVERHEAD_BYTES + size_of_val(&branches[..]) + size_of_val(&prepare_ids[..])
        }
        Decision::Abort => ATTEMPT_OVERHEAD_BYTES,
    }
}
