//! Combines concurrent proposals into one batch.
//!
//! ```text
//! requests   a      b c d      e          each runnable task runs once before a batch is closed
//! log        | a    | b c d    | e
//! ```
//!
//! Guarantees that a lone entry is proposed immediately, that no entry waits for a timer or another
//! batch, and that each caller gets its own outcomes. Each batch has a dedicated task,
//! because any caller may be canceled. Out of scope: batch encoding (`aspen_core::entry`).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::EntryBatch;
use aspen_core::ids::LogIndex;
use aspen_core::limits::{BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX};
use aspen_store::{Proposal, Raft};
use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use tokio::sync::oneshot;

use crate::limits::WRITE_WAIT;
use crate::replica::error::ReplicaError;

/// A replica's proposal batches. Clones share the same queue.
#[derive(Clone, Default)]
pub struct Batches(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    /// Batches not yet proposed. One task is spawned per batch, and each task takes the oldest
    /// batch in the queue.
    waiting: VecDeque<Batch>,
    /// Number of unfinished batches, including queued ones.
    in_flight: usize,
}

#[derive(Default)]
struct Batch {
    entries: EntryBatch,
    /// Each caller, with the number of entries that it submitted.
    callers: Vec<(OutcomeSender, usize)>,
}

type OutcomeSender = oneshot::Sender<Result<Vec<Bytes>, ReplicaError>>;

impl Batches {
    /// Proposes entries and waits for their encoded outcomes.
    pub async fn propose(
        &self,
        raft: &Raft,
        entries: &EntryBatch,
    ) -> Result<Vec<Bytes>, ReplicaError> {
        let (caller, outcome) = oneshot::channel();
        let begun = self.queue().add(entries, caller);
        if let Some(in_flight) = begun {
            tokio::spawn(self.clone().propose_first(raft.clone(), in_flight == 1));
        }
        // The task exits without replying only when the runtime shuts down.
        outcome.await.unwrap_or(Err(ReplicaError::Unknown))
    }

    async fn propose_first(self, raft: Raft, is_alone: bool) {
        if !is_alone {
            yield_to_requests().await;
        }
        let Some(Batch { entries, callers }) = self.queue().waiting.pop_front() else {
            return;
        };
        let written = raft_write(&raft, entries.finish()).await;
        self.queue().in_flight -= 1;
        let mut outcomes = written.map(|(_, mut outcomes)| {
            if is_injected(Bug::MixedBatch) {
                outcomes.reverse();
            }
            outcomes.into_iter()
        });
        for (caller, count) in callers {
            let own = outcomes.as_mut().map(|all| all.take(count).collect());
            // The caller may have been canceled.
            drop(caller.send(own.map_err(|error| error.clone())));
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().expect("lock poisoned")
    }
}

impl Queue {
    /// Adds entries to the last batch if they fit. Otherwise starts a new batch and returns the
    /// number of batches in flight.
    fn add(&mut self, entries: &EntryBatch, caller: OutcomeSender) -> Option<usize> {
        let has_capacity = |batch: &Batch| {
            batch.entries.weight() + entries.weight() <= BATCH_OPERATIONS_MAX
                && batch.entries.bytes() + entries.bytes() <= BATCH_BYTES_MAX
        };
        let begins = !self.waiting.back().is_some_and(has_capacity);
        if begins {
            self.waiting.push_back(Batch::default());
            self.in_flight += 1;
        }
        let batch = self.waiting.back_mut()?;
        batch.entries.merge(entries);
        batch.callers.push((caller, entries.count()));
        begins.then_some(self.in_flight)
    }
}

/// Yields so that pending requests can add their entries.
async fn yield_to_requests() {
    // Work takes no time in the simulator, so without a sleep, requests would never overlap.
    if cfg!(madsim) {
        tokio::time::sleep(std::time::Duration::from_millis(2)).await
    } else {
        tokio::task::yield_now().await
    }
}

/// Proposes an encoded entry or batch. Returns the log index and each entry's encoded outcome.
///
/// Guarantees that any error other than [`ReplicaError::Unknown`] means nothing was proposed.
pub async fn raft_write(raft: &Raft, bytes: Bytes) -> Result<(LogIndex, Vec<Bytes>), ReplicaError> {
    match tokio::time::timeout(WRITE_WAIT, raft.client_write(Proposal(bytes))).await {
        Ok(Ok(response)) => Ok((LogIndex::new(response.log_id.index), response.data.0)),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
            Err(forward.into())
        }
        Ok(Err(RaftError::APIError(_))) | Err(_) => Err(ReplicaError::Unknown),
        // The entry may have been proposed before the replica stopped, so other replicas could
        // still commit it.
        Ok(Err(RaftError::Fatal(_))) => Err(ReplicaError::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::entry::{Command, Entry};
    use aspen_core::ids::{Caller, Timestamp};
    use aspen_core::key::{Key, Value};
    use aspen_core::transaction::{Transact, WriteOp};

    use super::*;

    fn put(bytes: usize) -> EntryBatch {
        let write = WriteOp::set(Key::first(), Value::new(vec![0; bytes]).unwrap());
        let command = Command::Transact(Transact::writes([write]));
        let (stamp, caller, mut batch) = (Timestamp::new(1), Caller::LOCAL, EntryBatch::default());
        batch.push(&Entry { stamp, seed: 0, caller, tenant: None, request: None, command });
        batch
    }

    #[test]
    fn batch_is_bounded_by_count_and_size() {
        let mut queue = Queue::default();
        let small = std::iter::repeat_n(10, BATCH_OPERATIONS_MAX + 1);
        let sizes = small.chain([BATCH_BYTES_MAX - 200, 200, BATCH_BYTES_MAX + 1, 1]);
        let begun: Vec<_> =
            sizes.filter_map(|bytes| queue.add(&put(bytes), oneshot::channel().0)).collect();
        let entries: Vec<_> = queue.waiting.iter().map(|batch| batch.entries.count()).collect();
        assert_eq!((entries, begun), (vec![BATCH_OPERATIONS_MAX, 2, 1, 1, 1], vec![1, 2, 3, 4, 5]));
    }
}
