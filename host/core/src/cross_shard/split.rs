//! [`Split`]: a transaction partitioned by shard.
//!
//! Guarantees that each read and operation is assigned to one shard. A range that is not limited to
//! one tag must be read on every shard. Range reads assert "unchanged since this revision", and
//! revisions are per shard, so each shard gets its own read. All shards then participate in the
//! commit, so such ranges are rejected in clusters with more than [`TXN_SHARDS_MAX`] shards. Out of
//! scope: reading the range. The reader (a client or a function's [`ReadAhead`](super::ReadAhead))
//! fetches a page from every shard concurrently; the merged result is complete up to the point
//! where the earliest page ends.

use std::collections::BTreeMap;

use super::copies::other_copies;
use crate::ids::ShardId;
use crate::limits::TXN_SHARDS_MAX;
use crate::placement::ShardRouter;
use crate::refusal::Refusal;
use crate::transaction::{Operation, Transact};

/// A transaction partitioned by shard.
#[derive(Clone, Debug)]
pub struct Split {
    pub(super) parts: BTreeMap<ShardId, Transact>,
    /// The shard of each operation. Results are returned in this order.
    pub(super) then: Vec<ShardId>,
    pub(super) otherwise: Vec<ShardId>,
}

impl Split {
    /// Splits `transact` by shard, or rejects it if it cannot run as a cross-shard transaction.
    pub fn new(router: &ShardRouter, transact: &Transact) -> Result<Self, Refusal> {
        transact.check()?;
        transact.check_cross_shard()?;
        let mut split = Self { parts: BTreeMap::new(), then: vec![], otherwise: vec![] };
        for read in &transact.reads {
            let shard = read.shard(router).ok_or(Refusal::RangeAcrossShards)?;
            if shard.get() >= router.shards() {
                return Err(Refusal::WrongShard { shard });
            }
            split.part(shard, transact).reads.push(read.clone());
        }
        let home = |operation: &Operation| {
            operation
                .key()
                .map(|key| router.shard(key.as_bytes()))
                .ok_or(Refusal::LeaseAcrossShards)
        };
        for operation in &transact.then {
            let shard = home(operation)?;
            split.part(shard, transact).then.push(operation.clone());
            split.then.push(shard);
        }
        for operation in transact.otherwise.iter().flatten() {
            let shard = home(operation)?;
            let part = split.part(shard, transact);
            part.otherwise.get_or_insert_default().push(operation.clone());
            split.otherwise.push(shard);
        }
        // These come last in each part, because their results are not returned.
        for (shard, write) in other_copies(router, &transact.then) {
            split.part(shard, transact).then.push(Operation::Write(write));
        }
        for (shard, write) in other_copies(router, transact.otherwise.as_deref().unwrap_or(&[])) {
            let part = split.part(shard, transact);
            part.otherwise.get_or_insert_default().push(Operation::Write(write));
        }
        let shards = split.parts.len();
        if shards > TXN_SHARDS_MAX {
            return Err(Refusal::TooManyShards { shards: shards as u64 });
        }
        Ok(split)
    }

    /// Returns the part of the transaction that runs on `shard`. Every part has an else branch if
    /// the transaction does.
    fn part(&mut self, shard: ShardId, whole: &Transact) -> &mut Transact {
        self.parts.entry(shard).or_insert_with(|| Transact {
            otherwise: whole.otherwise.as_ref().map(|_| vec![]),
            return_values: whole.return_values,
            ..Transact::default()
        })
    }

    /// Adds `shard` as a participant, even if the transaction does not touch it.
    pub fn with(mut self, shard: ShardId) -> Self {
        self.parts.entry(shard).or_default();
        self
    }

    /// Returns all shards that participate in the transaction.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.parts.keys().copied()
    }
}
