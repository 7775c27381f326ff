//! Combines concurrent proposals into one batch.
//!
//! ```text
//! requests   a      b c d      e          each runnable task runs once before a batch is closed
//! log        | a    | b c d    | e
//! ```
//!
//! Guarantees that a lone entry is proposed immediately, that no entry waits for a timer or another
//! batch, and that each caller gets its own entry's outcome. Each batch has a dedicated task,
//! because any caller may be canceled. Out of scope: batch encoding (`aspen_core::protocol`) and
//! version gating (`protocol.rs`).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use aspen_core::bug::{Bug, is_injected};
use aspen_core::limits::PROPOSAL_ENTRIES_MAX;
use aspen_core::protocol::pack;
use aspen_store::Raft;
use bytes::Bytes;
use tokio::sync::oneshot;

use super::error::ReplicaError;
use super::raft_write::raft_write;
use crate::limits::PROPOSAL_BYTES_MAX;

/// A replica's proposal batches. Clones share the same queue.
#[derive(Clone, Default)]
pub struct Batches(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    /// Batches not yet proposed. One task is spawned per batch, and each takes the oldest.
    waiting: VecDeque<Batch>,
    /// Number of unfinished batches, including queued ones.
    in_flight: usize,
}

#[derive(Default)]
struct Batch {
    entries: Vec<Bytes>,
    callers: Vec<OutcomeSender>,
    bytes: usize,
}

type OutcomeSender = oneshot::Sender<Result<Bytes, ReplicaError>>;

impl Batches {
    /// Proposes an encoded entry and waits for its encoded outcome.
    pub async fn propose(&self, raft: &Raft, entry: Bytes) -> Result<Bytes, ReplicaError> {
        let (caller, outcome) = oneshot::channel();
        let begun = self.queue().add(entry, caller);
        if let Some(in_flight) = begun {
            tokio::spawn(self.clone().propose_first(raft.clone(), in_flight == 1));
        }
        // The task exits without replying only when the runtime shuts down.
        outcome.await.unwrap_or(Err(ReplicaError::Unknown))
    }

    async fn propose_first(self, raft: Raft, is_alone: bool) {
        if !is_alone {
            step_back().await;
        }
        let Some(Batch { entries, mut callers, .. }) = self.queue().waiting.pop_front() else {
            return;
        };
        let written = raft_write(&raft, pack(&entries)).await;
        self.queue().in_flight -= 1;
        if is_injected(Bug::MixedBatch) {
            callers.reverse();
        }
        // A caller may have been canceled.
        match written {
            Ok((_, outcomes)) => {
                callers
                    .into_iter()
                    .zip(outcomes)
                    .for_each(|(caller, it)| drop(caller.send(Ok(it))));
            }
            Err(error) => {
                callers.into_iter().for_each(|caller| drop(caller.send(Err(error.clone()))))
            }
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().expect("no panic while the lock is held")
    }
}

impl Queue {
    /// Adds an entry to the last batch, or starts a new batch and returns the number in flight.
    fn add(&mut self, entry: Bytes, caller: OutcomeSender) -> Option<usize> {
        let has_capacity = |pack: &Batch| {
            pack.entries.len() < PROPOSAL_ENTRIES_MAX
                && pack.bytes + entry.len() <= PROPOSAL_BYTES_MAX
        };
        let begins = !self.waiting.back().is_some_and(has_capacity);
        if begins {
            self.waiting.push_back(Batch::default());
            self.in_flight += 1;
        }
        let pack = self.waiting.back_mut()?;
        pack.bytes += entry.len();
        pack.entries.push(entry);
        pack.callers.push(caller);
        begins.then_some(self.in_flight)
    }
}

/// Yields so that pending requests can add their entries.
async fn step_back() {
    // Work takes no time in the simulator, so requests would never overlap.
    match cfg!(madsim) {
        true => tokio::time::sleep(std::time::Duration::from_millis(2)).await,
        false => tokio::task::yield_now().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_in_entries_and_bytes() {
        let mut queue = Queue::default();
        let small = std::iter::repeat_n(10, PROPOSAL_ENTRIES_MAX + 1);
        let sizes = small.chain([PROPOSAL_BYTES_MAX - 10, 1, PROPOSAL_BYTES_MAX + 1, 1]);
        let begun: Vec<usize> = sizes
            .filter_map(|bytes| queue.add(vec![0; bytes].into(), oneshot::channel().0))
            .collect();
        let entries: Vec<usize> = queue.waiting.iter().map(|pack| pack.entries.len()).collect();
        assert_eq!((entries, begun), (vec![PROPOSAL_ENTRIES_MAX, 2, 1, 1, 1], vec![1, 2, 3, 4, 5]));
    }
}
