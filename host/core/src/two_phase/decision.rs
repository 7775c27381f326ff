//! Votes, decisions and client replies for cross-shard transactions.
//!
//! Also defines the command for each step of the protocol: prepare, decide and finish.

use serde::{Deserialize, Serialize};

use crate::function::{CallEnd, CallEndKind, CallReport};
use crate::ids::{ComponentHash, ComponentRef, Fuel, Owner, ShardId, Timestamp, TxnId};
use crate::key::Key;
use crate::transaction::{OperationResult, Transact};

/// The vote of a shard that accepts a prepare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The id of this prepare on its shard.
    pub prepare_id: u64,
    /// True if this shard's reads are still valid.
    pub reads_hold: bool,
    /// The results that the operations of `then` will have.
    pub then: Vec<OperationResult>,
    /// The results that the operations of `otherwise` will have, if the transaction has that
    /// branch.
    pub otherwise: Vec<OperationResult>,
}

/// The decision to commit or abort one attempt at a cross-shard transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The attempt commits.
    Commit {
        /// The branch to apply.
        branch: Branch,
        /// The prepares to commit on shards other than the coordinator's.
        prepare_ids: Vec<(ShardId, u64)>,
        /// The commit time, the same on all shards: entry time of the decision.
        time: Timestamp,
    },
    /// The attempt has no effect.
    Abort,
}

/// A branch of a transaction: `then` or `otherwise`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Branch {
    /// All reads passed validation.
    Then,
    /// A read failed validation.
    Otherwise,
}

/// The reply to the client for a committed cross-shard transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitReply {
    /// The result of each operation of the branch.
    Results(Vec<OperationResult>),
    /// The function run that produced the writes. If the function failed, there are no writes, and
    /// the commit only confirms that its reads were valid.
    Function(Box<FunctionRun>),
}

/// The final run of a cross-shard function. Replicas do not repeat the run, so the entry records
/// its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FunctionRun {
    /// The alias or hash that the caller specified.
    pub named: ComponentRef,
    /// The call's key, on the coordinator's shard. An alias may resolve differently for each key.
    pub key: Key,
    /// The component that ran. The attempt commits only if the alias still resolves to it.
    pub component: ComponentHash,
    pub function: String,
    pub end: CallEnd,
    pub fuel: Fuel,
    /// The number of keys written.
    pub writes: u32,
    /// The log output, limited in size.
    pub log: Vec<String>,
    /// The duration in microseconds, measured on the node that ran the function.
    pub micros: u64,
}

impl Decision {
    /// Builds the finish command for attempt `txn` on `shard`, where it was prepared as
    /// `prepare_id`.
    pub fn finish(&self, txn: TxnId, shard: ShardId, prepare_id: u64) -> Finish {
        let all = self.finishes(txn).into_iter();
        let counts = |(of, finish): &(ShardId, Finish)| {
            *of == shard && finish.prepare_id == Some(prepare_id)
        };
        let nothing = Finish { txn, prepare_id: Some(prepare_id), branch: None, time: None };
        all.into_iter().find(counts).map_or(nothing, |(_, finish)| finish)
    }

    /// Builds the finish commands of a committed attempt, one for each shard other than the
    /// coordinator's.
    pub fn finishes(&self, txn: TxnId) -> Vec<(ShardId, Finish)> {
        let Decision::Commit { branch, prepare_ids, time } = self else { return vec![] };
        let finish = |(shard, prepare_id): &(ShardId, u64)| {
            let prepare_id = Some(*prepare_id);
            (*shard, Finish { txn, prepare_id, branch: Some(*branch), time: Some(*time) })
        };
        prepare_ids.iter().map(finish).collect()
    }

    /// Returns the committed branch, if any.
    pub fn branch(&self) -> Option<Branch> {
        match self {
            Decision::Abort => None,
            Decision::Commit { branch, .. } => Some(*branch),
        }
    }
}

impl FunctionRun {
    /// Returns the call details that the outcome omits, or `None` if the call never started.
    pub(crate) fn called(&self) -> Option<CallReport> {
        let FunctionRun { component, fuel, ref log, .. } = *self;
        let ended = CallEndKind::of(&self.end)?;
        Some(CallReport { component, ended, fuel, log: log.clone(), timer: None })
    }
}

/// First phase: checks the reads of this shard and locks the keys that it reads and writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepare {
    pub txn: TxnId,
    /// The part of the transaction on this shard.
    pub part: Transact,
    /// The owner that is charged for the locks and holds any leases created by the writes.
    pub owner: Owner,
}

/// Second phase, on the coordinator's shard: decides for all shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decide {
    pub txn: TxnId,
    /// The decision. A commit decision carries the timestamp of the latest prepare, and the shard's
    /// entry time advances to that timestamp.
    pub decision: Decision,
    /// The reply to the client if the transaction commits.
    pub response: CommitReply,
}

/// Third step, on a participant: applies the decision and releases the locks. Has no effect if the
/// attempt has already finished on this shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finish {
    pub txn: TxnId,
    /// The prepare to finish; `None` matches any prepare of the attempt.
    pub prepare_id: Option<u64>,
    /// The branch to apply, or `None` to abort.
    pub branch: Option<Branch>,
    /// The commit time, to which entry time advances; `None` for an abort.
    pub time: Option<Timestamp>,
}
