//! Sweeps for abandoned cross-shard transactions.
//!
//! Guarantees that a shard's leader resolves abandoned locks, completes partially applied commits,
//! and discards the records of commits that every shard has applied.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::entry::Command;
use aspen_core::ids::{Caller, ShardId, TxnId};
use aspen_core::two_phase::{Decision, Finish};
use aspen_core::view::HostError;
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};

use crate::cross_shard::attempts::Attempts;
use crate::cross_shard::driver::propose_on;
use crate::cross_shard::locks::resolve;
use crate::limits::FINISH_WAIT;
use crate::replica::{Replica, ReplicaError};
use crate::replication::LocalNode;

/// How often a leader sweeps for abandoned cross-shard transactions. A transaction found by two
/// consecutive sweeps is considered abandoned.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Transactions found by the previous sweep. Only those seen again are considered abandoned.
type Sightings = BTreeSet<(ShardId, TxnId)>;

/// Sweeps the shards that this node leads until the node is dropped.
pub async fn sweep(node: Weak<LocalNode>, attempts: Arc<Attempts>) {
    let mut before = Sightings::new();
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        // An unresponsive shard must not delay the others.
        let mut sweeps = FuturesUnordered::new();
        for replica in node.replicas().filter(|replica| node.serves(replica.id)) {
            sweeps.push(sweep_shard(&node, &attempts, replica, &before));
        }
        let mut found = Sightings::new();
        while let Some(of_shard) = sweeps.next().await {
            found.extend(of_shard);
        }
        drop(sweeps);
        before = found;
    }
}

/// Returns a shard's unfinished transactions, and cleans up those also found by the last sweep.
async fn sweep_shard(
    node: &LocalNode,
    attempts: &Attempts,
    replica: Arc<Replica>,
    before: &Sightings,
) -> Sightings {
    let replica = &*replica;
    let Ok(UnfinishedTxns { locks, commits }) = UnfinishedTxns::of(replica).await else {
        return Sightings::new();
    };
    let mut done = attempts.take_done(replica.id);

    let mut found = Sightings::new();
    let mut work = FuturesUnordered::new();
    for (txn, prepare_id) in locks {
        found.insert((replica.id, txn));
        if is_abandoned(attempts, before, replica.id, txn) {
            work.push(Leftover::Lock(txn, prepare_id).clean_up(node, replica));
        }
    }
    for commit in commits {
        found.insert((replica.id, commit.txn));
        if is_abandoned(attempts, before, replica.id, commit.txn) && !done.contains(&commit.txn) {
            work.push(Leftover::Commit(commit).clean_up(node, replica));
        }
    }
    while let Some(completed) = work.next().await {
        done.extend(completed);
    }
    drop(work);

    if !done.is_empty() {
        // If this fails, the next sweep finds these transactions again.
        let _: Result<Bytes, ReplicaError> = replica
            .propose(replica.encoded_entry(Caller::LOCAL, None, Command::Forget(done)))
            .await;
    }
    found
}

/// True if the previous sweep found the transaction too, and this node is not driving it.
fn is_abandoned(attempts: &Attempts, before: &Sightings, shard: ShardId, txn: TxnId) -> bool {
    before.contains(&(shard, txn)) && !attempts.has(&txn)
}

/// The transactions of a shard that are not finished everywhere.
struct UnfinishedTxns {
    /// Each prepared transaction, with its `prepare_id`.
    locks: Vec<(TxnId, u64)>,
    commits: Vec<UnfinishedCommit>,
}

/// A committed transaction that the shard coordinates.
struct UnfinishedCommit {
    txn: TxnId,
    /// The final steps to apply on the other shards.
    finishes: Vec<(ShardId, Finish)>,
}

impl UnfinishedTxns {
    async fn of(replica: &Replica) -> Result<UnfinishedTxns, HostError> {
        let inspect = replica.reader.inspect(|_, resident, _| {
            let all = &resident.locks;
            let locks = all.all_prepared().map(|(txn, held)| (*txn, held.prepare_id)).collect();
            let mut commits = vec![];
            for (&txn, decision) in all.all_decided() {
                if *decision != Decision::Abort {
                    commits.push(UnfinishedCommit { txn, finishes: decision.finishes(txn) });
                }
            }
            Ok(UnfinishedTxns { locks, commits })
        });
        inspect.await
    }
}

/// An abandoned lock or commit.
enum Leftover {
    Lock(TxnId, u64),
    Commit(UnfinishedCommit),
}

impl Leftover {
    /// Finishes the transaction. Returns its id if it is now committed on every shard.
    async fn clean_up(self, node: &LocalNode, replica: &Replica) -> Option<TxnId> {
        match self {
            Leftover::Lock(txn, prepare_id) => {
                resolve(node, replica, txn, prepare_id).await;
                None
            }
            Leftover::Commit(UnfinishedCommit { txn, finishes }) => {
                for (participant, finish) in finishes {
                    let command = Command::Finish(finish);
                    propose_on(node, (participant, node.router().layout()), command, FINISH_WAIT)
                        .await?;
                }
                Some(txn)
            }
        }
    }
}
