//! Proposing the entries that wait at the same moment as one pack.
//!
//! ```text
//! requests   a      b c d      e          each scheduled task runs once before a pack is closed
//! log        | a    | b c d    | e
//! ```
//!
//! Promises that an entry which is alone is proposed at once, that no entry waits for a timer or for another pack, and that
//! each caller gets the outcome of its own entry. A pack is proposed by a task of its own, because any caller may go away.
//! Leaves out the bytes of a pack (`aspen_core::protocol::pack`), and who may use packs (`protocol.rs`).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use aspen_core::defect::{Defect, is_planted};
use aspen_core::limits::PACK_ENTRIES_MAX;
use aspen_core::protocol::pack;
use aspen_store::Raft;
use bytes::Bytes;
use tokio::sync::oneshot;

use super::error::ReplicaError;
use super::raft_write::raft_write;
use crate::limits::PACK_BYTES_MAX;

/// The packs of one replica. A clone is another handle.
#[derive(Clone, Default)]
pub struct Packs(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    /// Packs that are not proposed yet. Each has a task, and a task takes the first.
    waiting: VecDeque<Pack>,
    /// Packs without outcomes, those that wait included.
    under_way: usize,
}

#[derive(Default)]
struct Pack {
    entries: Vec<Bytes>,
    callers: Vec<OutcomeSender>,
    bytes: usize,
}

type OutcomeSender = oneshot::Sender<Result<Bytes, ReplicaError>>;

impl Packs {
    /// Proposes an encoded entry and waits for its encoded outcome.
    pub async fn propose(&self, raft: &Raft, entry: Bytes) -> Result<Bytes, ReplicaError> {
        let (caller, outcome) = oneshot::channel();
        let begun = self.queue().add(entry, caller);
        if let Some(under_way) = begun {
            tokio::spawn(self.clone().propose_first(raft.clone(), under_way == 1));
        }
        // The task ends without an answer only with the runtime.
        outcome.await.unwrap_or(Err(ReplicaError::Unknown))
    }

    async fn propose_first(self, raft: Raft, is_alone: bool) {
        if !is_alone {
            step_back().await;
        }
        let Some(Pack { entries, mut callers, .. }) = self.queue().waiting.pop_front() else {
            return;
        };
        let written = raft_write(&raft, pack(&entries)).await;
        self.queue().under_way -= 1;
        if is_planted(Defect::MixedPack) {
            callers.reverse();
        }
        // A caller may have gone.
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
    /// Adds an entry to the last pack, or begins a pack. Returns the number of packs under way if it began one.
    fn add(&mut self, entry: Bytes, caller: OutcomeSender) -> Option<usize> {
        let has_room = |pack: &Pack| {
            pack.entries.len() < PACK_ENTRIES_MAX && pack.bytes + entry.len() <= PACK_BYTES_MAX
        };
        let begins = !self.waiting.back().is_some_and(has_room);
        if begins {
            self.waiting.push_back(Pack::default());
            self.under_way += 1;
        }
        let pack = self.waiting.back_mut()?;
        pack.bytes += entry.len();
        pack.entries.push(entry);
        pack.callers.push(caller);
        begins.then_some(self.under_way)
    }
}

/// Lets the requests that have arrived add their entries.
async fn step_back() {
    // Work takes no time in the simulation, so requests would never meet there.
    match cfg!(madsim) {
        true => tokio::time::sleep(std::time::Duration::from_millis(2)).await,
        false => tokio::task::yield_now().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packs_are_bounded_in_entries_and_bytes() {
        let mut queue = Queue::default();
        let small = std::iter::repeat_n(10, PACK_ENTRIES_MAX + 1);
        let sizes = small.chain([PACK_BYTES_MAX - 10, 1, PACK_BYTES_MAX + 1, 1]);
        let begun: Vec<usize> = sizes
            .filter_map(|bytes| queue.add(vec![0; bytes].into(), oneshot::channel().0))
            .collect();
        let entries: Vec<usize> = queue.waiting.iter().map(|pack| pack.entries.len()).collect();
        assert_eq!((entries, begun), (vec![PACK_ENTRIES_MAX, 2, 1, 1, 1], vec![1, 2, 3, 4, 5]));
    }
}
