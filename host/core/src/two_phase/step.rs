//! The steps of a transaction across shards, as commands: prepare, decide, finish.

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
    /// The owner whose share the locks count for, and who holds the leases of its writes.
    pub owner: Owner,
}

/// Second phase, on the coordinator's shard: decides for all shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decide {
    pub txn: TxnId,
    /// The decision. The time of a commit is that of the latest prepare: entry time rises to it.
    pub decision: Decision,
    /// The answer to the client if the decision is to commit.
    pub answer: CommitReply,
}

/// Third step, on a participant's shard: applies the decision and unlocks. Does nothing if the
/// prepare is over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finish {
    pub txn: TxnId,
    /// The prepare that counts; `None`: any prepare of the attempt.
    pub prepare_id: Option<u64>,
    /// The branch to apply; `None`: nothing.
    pub branch: Option<Branch>,
    /// The commit time, to which entry time rises. `None`: nothing is applied.
    pub time: Option<Timestamp>,
}
