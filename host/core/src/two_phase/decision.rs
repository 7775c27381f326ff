//! The decision on a group of cross-shard transactions, and the commands that apply it.
//!
//! Out of scope: their effects (`apply/decide.rs`).

use serde::{Deserialize, Serialize};

use crate::function::{CallEnd, CallEndKind, CallReport};
use crate::ids::{Caller, ComponentHash, ComponentRef, Fuel, RequestId, ShardId, Timestamp, TxnId};
use crate::key::Key;
use crate::transaction::{Claim, Operation, OperationResult, Transact};

/// The decision to commit or abort one attempt at a cross-shard transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The attempt commits.
    Commit {
        /// The branch of each member, or `None` if it does not commit.
        branches: Vec<Option<Branch>>,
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
    /// True if that node had to instantiate the component.
    pub is_new_instance: bool,
}

impl Decision {
    /// Builds the finish command for attempt `txn` on `shard`, where it was prepared as
    /// `prepare_id`.
    pub fn finish(&self, txn: TxnId, shard: ShardId, prepare_id: u64) -> Finish {
        let all = self.finishes(txn).into_iter();
        let counts = |(of, finish): &(ShardId, Finish)| {
            *of == shard && finish.prepare_id == Some(prepare_id)
        };
        let nothing = Finish { prepare_id: Some(prepare_id), ..Finish::abort(txn) };
        all.into_iter().find(counts).map_or(nothing, |(_, finish)| finish)
    }

    /// Builds the finish commands of a committed attempt, one for each shard other than the
    /// coordinator's.
    pub fn finishes(&self, txn: TxnId) -> Vec<(ShardId, Finish)> {
        let Decision::Commit { branches, prepare_ids, time } = self else { return vec![] };
        let finish = |(shard, prepare_id): &(ShardId, u64)| {
            let prepare_id = Some(*prepare_id);
            (*shard, Finish { txn, prepare_id, branches: branches.clone(), time: Some(*time) })
        };
        prepare_ids.iter().map(finish).collect()
    }
}

impl Branch {
    /// Returns the operations of this branch.
    pub fn of(self, transact: &Transact) -> &[Operation] {
        match self {
            Branch::Then => &transact.then,
            Branch::Otherwise => transact.otherwise.as_deref().unwrap_or_default(),
        }
    }
}

impl FunctionRun {
    /// Returns the call details that the outcome omits, or `None` if the call never started.
    pub fn called(&self) -> Option<CallReport> {
        let FunctionRun { component, fuel, is_new_instance, ref log, .. } = *self;
        let ended = CallEndKind::of(&self.end)?;
        Some(CallReport { component, ended, fuel, is_new_instance, log: log.clone(), timer: None })
    }
}

/// The request that a member of a group serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    pub caller: Caller,
    /// The id in the caller's session on the coordinator's shard; `None` for a timer.
    pub request: Option<RequestId>,
    pub claim: Option<Box<Claim>>,
}

impl Requester {
    /// True if at most one of the two requests may commit.
    pub fn is_same(&self, other: &Self) -> bool {
        let id = |it: &Self| it.request.map(|id| (id.session, id.sequence));
        let key = |it: &Self| it.claim.as_ref().map(|claim| claim.key);
        (id(self).is_some() && id(self) == id(other))
            || (key(self).is_some() && key(self) == key(other))
    }
}

/// Second phase, on the coordinator's shard: decides for all shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decide {
    pub txn: TxnId,
    /// The decision. A commit decision carries the timestamp of the latest prepare, and the shard's
    /// entry time advances to that timestamp.
    pub decision: Decision,
    /// The request and the reply of each member that commits, in order.
    pub replies: Vec<(Requester, CommitReply)>,
}

impl Decide {
    /// Returns the command that aborts an attempt, unless it is already decided.
    pub fn abort(txn: TxnId) -> Self {
        Self { txn, decision: Decision::Abort, replies: vec![] }
    }
}

/// Third step, on a participant: applies the decision and releases the locks. Has no effect if the
/// attempt has already finished on this shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finish {
    pub txn: TxnId,
    /// The prepare to finish; `None` matches any prepare of the attempt.
    pub prepare_id: Option<u64>,
    /// As in the decision; empty for an abort.
    pub branches: Vec<Option<Branch>>,
    /// The commit time, to which entry time advances; `None` for an abort.
    pub time: Option<Timestamp>,
}

impl Finish {
    /// Returns the command that releases whatever an attempt holds.
    pub fn abort(txn: TxnId) -> Self {
        Self { txn, prepare_id: None, branches: vec![], time: None }
    }
}
