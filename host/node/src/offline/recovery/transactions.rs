//! Resolves the cross-shard transactions that hold locks in recovered shards.
//!
//! The shards may have been recovered to different points in time, so presumed abort alone could
//! partially roll back a transaction that a lost node had committed. Each prepared transaction is
//! resolved using the first of the following that is available:
//!
//! 1. the decision in the coordinator's state;
//! 2. a commit decision in the coordinator's log, dropped from its state after all shards applied
//!    it;
//! 3. a commit in the log of another participant;
//! 4. nothing: the prepare is rolled back.
//!
//! Guarantees atomicity if every shard was fully recovered. Otherwise, reports the transactions
//! that are partially committed or in doubt according to the logs. Out of scope: transactions that
//! are no longer in any log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::Command;
use aspen_core::function::Functions;
use aspen_core::ids::{ShardId, Timestamp, TxnId};
use aspen_core::two_phase::{Decide, Decision, Finish, Locks};

use crate::offline::recovery::replica::RecoveredShard;
use crate::offline::recovery::source::{for_each_entry, proposals};

/// A cross-shard transaction whose recovered outcome may differ from what its client saw.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InDoubtTransaction {
    pub txn: TxnId,
    /// The shard that is missing its part of the transaction.
    pub shard: ShardId,
    pub kind: InDoubtKind,
}

/// The reason why an [`InDoubtTransaction`] is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InDoubtKind {
    /// The transaction committed on another shard.
    Partial,
    /// No decision was found, but a lost node may have committed the transaction.
    RolledBack,
}

/// The logged steps of the transactions that hold locks.
#[derive(Default)]
struct Evidence {
    decided: BTreeMap<TxnId, Decision>,
    forgotten: BTreeSet<TxnId>,
    /// Each transaction's commit step and the shards that applied it.
    finished: BTreeMap<TxnId, (Finish, BTreeSet<ShardId>)>,
    doubts: BTreeSet<InDoubtTransaction>,
}

/// How far a shard was recovered.
#[derive(Clone, Copy, Default)]
struct Extent {
    time: Timestamp,
    last_prepare_id: u64,
    is_complete: bool,
}

/// Commits or rolls back every prepared transaction.
pub(super) async fn resolve(
    shards: &mut [RecoveredShard],
    functions: &dyn Functions,
) -> io::Result<Vec<InDoubtTransaction>> {
    let mut prepares = vec![];
    let mut pending = BTreeSet::new();
    let mut extents = BTreeMap::new();
    for (at, RecoveredShard { shard, is_complete, state, .. }) in shards.iter().enumerate() {
        let prepared = state.resident().locks.all_prepared();
        prepares.extend(prepared.map(|(txn, prepare)| (at, *txn, prepare.prepare_id)));
        pending.extend(voted(*shard, &state.resident().locks));
        let time = state.header().clock;
        let last_prepare_id = state.header().last_prepare_id;
        extents.insert(*shard, Extent { time, last_prepare_id, is_complete: *is_complete });
    }
    let extent = |shard: ShardId| extents.get(&shard).copied().unwrap_or_default();
    let mut evidence = Evidence::default();
    for RecoveredShard { shard, log, state, .. } in shards.iter_mut() {
        for (txn, decision) in state.resident().locks.all_decided() {
            evidence.report_missing_prepares(*txn, decision, &extent);
        }
        // The entries from one that cannot be applied have had no effect.
        let end = state.applied().map_or(0, |applied| applied.index + 1);
        for_each_entry(log, 0..end, |entry| {
            let commands = proposals(&entry).into_iter().map(|entry| entry.command);
            commands.for_each(|command| evidence.record(*shard, command, &pending, &extent));
            Ok(())
        })
        .await?;
    }
    for (at, txn, prepare_id) in prepares {
        let shard = shards[at].shard;
        let coordinator = shards.iter().find(|it| it.shard == txn.coordinator);
        let decision = coordinator.and_then(|it| it.state.resident().locks.decision(&txn));
        let known = evidence.finish(txn, shard, prepare_id, decision);
        let held = shards[at].state.resident().locks.prepared(&txn);
        let has_parts = held.is_some_and(|held| !held.parts().is_empty());
        if has_parts
            && known.is_none()
            && !(extent(shard).is_complete && extent(txn.coordinator).is_complete)
        {
            evidence.doubts.insert(InDoubtTransaction {
                txn,
                shard,
                kind: InDoubtKind::RolledBack,
            });
        }
        let known = known.filter(|_| !is_injected(Bug::AbortOnRecovery));
        let finish = known.unwrap_or_else(|| Decision::Abort.finish(txn, shard, prepare_id));
        let is_commit = finish.time.is_some();
        // A commit may be the entry that cannot be applied. Its locks are not saved.
        if !shards[at].apply(functions, Command::Finish(finish))? && is_commit {
            evidence.doubts.insert(InDoubtTransaction { txn, shard, kind: InDoubtKind::Partial });
        }
    }
    Ok(evidence.doubts.into_iter().collect())
}

impl Evidence {
    /// Processes a command from the log of `shard`. `pending` lists the prepares that hold locks.
    fn record(
        &mut self,
        shard: ShardId,
        command: Command,
        pending: &BTreeSet<(TxnId, ShardId)>,
        extent: &impl Fn(ShardId) -> Extent,
    ) {
        let is_pending = |txn: &TxnId| {
            let mut later = pending.range((*txn, ShardId::new(0))..);
            later.next().is_some_and(|(first, _)| first == txn)
        };
        match command {
            Command::Decide(Decide {
                txn, decision: decision @ Decision::Commit { .. }, ..
            }) => {
                self.report_missing_prepares(txn, &decision, extent);
                if is_pending(&txn) {
                    self.decided.insert(txn, decision);
                }
            }
            Command::Forget(txns) => self.forgotten.extend(txns.into_iter().filter(is_pending)),
            Command::Finish(finish @ Finish { txn, time: Some(time), .. }) => {
                let Extent { time: reached, is_complete, .. } = extent(txn.coordinator);
                if !is_complete && reached < time && !pending.contains(&(txn, txn.coordinator)) {
                    let shard = txn.coordinator;
                    let kind = InDoubtKind::Partial;
                    self.doubts.insert(InDoubtTransaction { txn, shard, kind });
                }
                if is_pending(&txn) {
                    self.finished.entry(txn).or_insert((finish, BTreeSet::new())).1.insert(shard);
                }
            }
            _ => {}
        }
    }

    /// Reports each participant in a committed transaction whose recovered log ends before the
    /// prepare entry.
    fn report_missing_prepares(
        &mut self,
        txn: TxnId,
        decision: &Decision,
        extent: &impl Fn(ShardId) -> Extent,
    ) {
        let Decision::Commit { prepare_ids, .. } = decision else { return };
        for (shard, _) in prepare_ids.iter().filter(|(of, id)| extent(*of).last_prepare_id < *id) {
            self.doubts.insert(InDoubtTransaction {
                txn,
                shard: *shard,
                kind: InDoubtKind::Partial,
            });
        }
    }

    /// Returns the step that finishes a prepared transaction, if its outcome is known.
    fn finish(
        &self,
        txn: TxnId,
        shard: ShardId,
        prepare_id: u64,
        decision: Option<&Decision>,
    ) -> Option<Finish> {
        let logged = self.decided.get(&txn).filter(|_| self.forgotten.contains(&txn));
        // Settling a leftover lock of a discarded commit records an abort.
        if let Some(decision) = logged.or(decision) {
            return Some(decision.finish(txn, shard, prepare_id));
        }
        let (finish, applied_by) = self.finished.get(&txn)?;
        // A duplicate prepare can arrive after the commit, and must not be committed a second time.
        Some(if applied_by.contains(&shard) {
            Decision::Abort.finish(txn, shard, prepare_id)
        } else {
            Finish { prepare_id: Some(prepare_id), ..finish.clone() }
        })
    }
}

/// Returns the prepares of a shard. A reservation has nothing to commit.
fn voted(shard: ShardId, locks: &Locks) -> BTreeSet<(TxnId, ShardId)> {
    let prepared = locks.all_prepared().filter(|(_, held)| held.is_prepared());
    prepared.map(|(txn, _)| (*txn, shard)).collect()
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::Owner;
    use aspen_core::two_phase::{Branch, LockSet, PendingPrepare, Stage};

    use super::*;

    const COORDINATOR: ShardId = ShardId::new(0);
    const PARTICIPANT: ShardId = ShardId::new(1);

    fn committed() -> (TxnId, Decision) {
        let txn = TxnId { started: Timestamp::new(1), coordinator: COORDINATOR, nonce: 1 };
        let branches = vec![Some(Branch::Then)];
        let prepare_ids = vec![(PARTICIPANT, 1)];
        (txn, Decision::Commit { branches, prepare_ids, time: Timestamp::new(2) })
    }

    #[test]
    fn commit_is_partial_if_its_coordinator_recovers_only_a_reservation() {
        let (txn, decision) = committed();
        let stage = Stage::Reserved { priority: txn.started };
        let held =
            PendingPrepare { prepare_id: 1, owner: Owner::ADMIN, locks: LockSet::default(), stage };
        let mut locks = Locks::default();
        locks.prepare(txn, held);
        let finish = Command::Finish(decision.finish(txn, PARTICIPANT, 1));
        let mut evidence = Evidence::default();
        evidence.record(PARTICIPANT, finish, &voted(COORDINATOR, &locks), &|_| Extent::default());
        let partial = InDoubtTransaction { txn, shard: COORDINATOR, kind: InDoubtKind::Partial };
        assert_eq!(evidence.doubts, BTreeSet::from([partial]));
    }

    #[test]
    fn discarded_commit_overrides_the_abort_of_a_leftover_reservation() {
        let (txn, decision) = committed();
        let commit = decision.finish(txn, PARTICIPANT, 1);
        let pending = BTreeSet::from([(txn, PARTICIPANT)]);
        let decide = Command::Decide(Decide { txn, decision, replies: vec![] });
        let mut evidence = Evidence::default();
        for command in [decide, Command::Forget(vec![txn])] {
            evidence.record(COORDINATOR, command, &pending, &|_| Extent::default());
        }
        assert_eq!(evidence.finish(txn, PARTICIPANT, 1, Some(&Decision::Abort)), Some(commit));
    }
}
