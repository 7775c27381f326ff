//! [`Split`]: a transaction partitioned by shard.
//!
//! Guarantees that each read and operation is assigned to one shard. A range that is not limited to
//! one tag must be read on every shard. Range reads assert "unchanged since this revision", and
//! revisions are per shard, so each shard gets its own read.

use std::collections::BTreeMap;

use crate::cross_shard::copies::other_copies;
use crate::ids::{Caller, ShardId};
use crate::limits::RESULTS_BYTES_MAX;
use crate::placement::ShardRouter;
use crate::refusal::Refusal;
use crate::transaction::{Operation, OperationResult, Transact, got_bytes};
use crate::two_phase::{Branch, LockSet, Part};

/// A transaction partitioned by shard.
#[derive(Clone, Debug)]
pub struct Split {
    pub(super) parts: BTreeMap<ShardId, Part>,
    /// The shard of each operation. Results are returned in this order.
    then: Vec<ShardId>,
    otherwise: Vec<ShardId>,
}

impl Split {
    /// Splits `transact` by shard, or rejects it if it cannot run as a cross-shard transaction.
    pub fn new(router: &ShardRouter, transact: &Transact) -> Result<Self, Refusal> {
        transact.check()?;
        transact.check_cross_shard()?;
        Self::unlimited(router, transact)
    }

    /// Like [`Self::new`], for the writes of a call, whose limits the runtime has enforced.
    pub(super) fn unlimited(router: &ShardRouter, transact: &Transact) -> Result<Self, Refusal> {
        let mut split = Self { parts: BTreeMap::new(), then: vec![], otherwise: vec![] };
        for read in &transact.reads {
            let shard = read.shard(router).ok_or(Refusal::RangeAcrossShards)?;
            if shard.get() >= router.shards() {
                return Err(Refusal::WrongShard { shard });
            }
            split.part(shard, transact).transact.reads.push(read.clone());
        }

        for operation in &transact.then {
            let shard = shard_of(router, operation)?;
            split.part(shard, transact).transact.then.push(operation.clone());
            split.then.push(shard);
        }
        for operation in transact.otherwise.iter().flatten() {
            let shard = shard_of(router, operation)?;
            let part = split.part(shard, transact);
            part.transact.otherwise.get_or_insert_default().push(operation.clone());
            split.otherwise.push(shard);
        }

        // These come last in each part, because their results are not returned.
        for (shard, write) in other_copies(router, &transact.then) {
            split.part(shard, transact).transact.then.push(write.into());
        }
        for (shard, write) in other_copies(router, Branch::Otherwise.of(transact)) {
            let part = split.part(shard, transact);
            part.transact.otherwise.get_or_insert_default().push(write.into());
        }
        Ok(split)
    }

    /// Returns the part of the transaction that runs on `shard`. Every part has an else branch if
    /// the transaction does.
    pub(super) fn part(&mut self, shard: ShardId, whole: &Transact) -> &mut Part {
        self.parts.entry(shard).or_insert_with(|| {
            let otherwise = whole.otherwise.as_ref().map(|_| vec![]);
            let return_values = whole.return_values;
            Part::new(Caller::LOCAL, Transact { otherwise, return_values, ..Transact::default() })
        })
    }

    /// Returns the operations of both branches, shard by shard.
    pub(super) fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.parts.values().flat_map(|part| part.transact.operations())
    }

    /// Returns the locks that the transaction needs on each shard.
    pub fn locks(&self) -> impl Iterator<Item = (ShardId, LockSet)> {
        self.parts.iter().map(|(shard, part)| (*shard, part.locks()))
    }

    /// Returns the result of each operation of a branch, given each shard's results for both.
    pub(super) fn results(
        &self,
        branch: Branch,
        votes: BTreeMap<ShardId, (Vec<OperationResult>, Vec<OperationResult>)>,
    ) -> Result<Vec<OperationResult>, Refusal> {
        let mut by_shard = BTreeMap::new();
        let mut bytes = 0;
        for (shard, (then, otherwise)) in votes {
            let results = if branch == Branch::Then { then } else { otherwise };
            bytes += got_bytes(branch.of(&self.parts[&shard].transact), &results);
            by_shard.insert(shard, results.into_iter());
        }
        if bytes > RESULTS_BYTES_MAX {
            return Err(Refusal::ResultsTooLarge { bytes: bytes as u64 });
        }
        let order = if branch == Branch::Then { &self.then } else { &self.otherwise };
        Ok(order.iter().filter_map(|shard| by_shard.get_mut(shard)?.next()).collect())
    }

    /// Returns all shards that participate in the transaction.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.parts.keys().copied()
    }
}

/// Returns the shard of an operation's key. Only operations on leases have no key.
fn shard_of(router: &ShardRouter, operation: &Operation) -> Result<ShardId, Refusal> {
    let key = operation.key().ok_or(Refusal::LeaseAcrossShards)?;
    Ok(router.shard(key.as_bytes()))
}
