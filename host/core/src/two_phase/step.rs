//! The steps of a cross-shard transaction, as commands: prepare, decide, finish.

use serde::{Deserialize, Serialize};

use crate::ids::{Owner, Timestamp, TxnId};
use crate::transaction::Transact;
use crate::two_phase::decision::{Branch, CommitReply, Decision};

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
    /// The decision. A commit carries the latest prepare's time, and entry time advances to it.
    pub decision: Decision,
    /// The reply to the client if the transaction commits.
    pub answer: CommitReply,
}

/// Third step, on a participant: applies the decision and unlocks. A no-op if already finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finish {
    pub txn: TxnId,
    /// The prepare to finish; `None` matches any prepare of the attempt.
    pub prepare_id: Option<u64>,
    /// The branch to apply, or `None` to release the locks without applying anything.
    pub branch: Option<Branch>,
    /// The commit time, to which entry time advances; `None` for an abort.
    pub time: Option<Timestamp>,
}
