//! Combines concurrent proposals into one batch.
//!
//! ```text
//! requests   a   b c   d e   f
//! log        | a   | b c | d e | f |       a batch stays open until the previous one is committed
//! apply            | a             | b c d e f
//! ```
//!
//! This is group commit, triggered as in Nagle's algorithm (RFC 896). The log does not wait for
//! apply, which takes all the batches that were committed while it was busy. Guarantees that a
//! batch is proposed immediately if the log is idle or the batch is half full, that no batch waits
//! longer than [`BATCH_WAIT`], and that each caller gets its own outcomes. Each batch has a
//! dedicated task, because any caller may be canceled. Out of scope: batch encoding
//! (`aspen_core::entry`).

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::EntryBatch;
use aspen_core::ids::LogIndex;
use aspen_core::limits::{BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX};
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_net::limits::BULK_BYTES_MIN;
use aspen_store::{LogId, Proposal, Raft, TypeConfig};
use bytes::Bytes;
use futures::future::select;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::{Instant as _, LogIdOptionExt};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::limits::{BULK_WRITE_WAIT, WRITE_WAIT};
use crate::replica::error::ReplicaError;

/// Maximum time that a small proposal batch stays open while an earlier one is in flight. On a
/// local network, the earlier batch normally commits sooner.
const BATCH_WAIT: Duration = Duration::from_millis(10);

/// A replica's proposal batches. Clones share the same queue.
#[derive(Clone, Default)]
pub struct Batches(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    /// Batches not yet proposed. One task is spawned per batch, and each task takes the oldest
    /// batch in the queue.
    waiting: VecDeque<Batch>,
    /// Ends when the newest batch is committed.
    newest_committed: Option<oneshot::Receiver<LogId>>,
    /// Dropping this wakes the task of the newest batch.
    hold: Option<oneshot::Sender<()>>,
}

/// What the task of a new batch needs.
struct Task {
    release: Release,
    write: Write,
}

/// The events of which either one closes a batch.
struct Release {
    /// Also ends if the previous batch fails.
    previous_committed: Option<oneshot::Receiver<LogId>>,
    filled: oneshot::Receiver<()>,
}

/// The channel on which Raft reports the result of a proposal.
struct Write {
    responder: ProgressResponder<TypeConfig, ClientWriteResult<TypeConfig>>,
    result: oneshot::Receiver<ClientWriteResult<TypeConfig>>,
}

#[derive(Default)]
struct Batch {
    entries: EntryBatch,
    /// Each caller, with the number of entries that it submitted.
    callers: Vec<(OutcomeSender, usize)>,
    guards: Vec<Guard>,
}

/// A value that is kept until a proposal ends, even if its caller is canceled.
pub type Guard = Box<dyn Send>;

type OutcomeSender = oneshot::Sender<Result<Vec<Bytes>, ReplicaError>>;

impl Batches {
    /// Proposes entries and waits for their encoded outcomes.
    pub async fn propose(
        &self,
        raft: &Raft,
        entries: &EntryBatch,
        guard: Option<Guard>,
    ) -> Result<Vec<Bytes>, ReplicaError> {
        let (caller, outcome) = oneshot::channel();
        let started = self.queue().add(entries, caller, guard);
        if let Some(task) = started {
            aspen_store::spawn(self.clone().propose_first(raft.clone(), task));
        }
        // The task exits without replying only when the runtime shuts down.
        outcome.await.unwrap_or(Err(ReplicaError::Unknown))
    }

    async fn propose_first(self, raft: Raft, task: Task) {
        let _ = tokio::time::timeout(BATCH_WAIT, task.release.wait()).await;
        let Some(Batch { entries, callers, guards }) = self.queue().waiting.pop_front() else {
            return;
        };
        let written = task.write.propose(&raft, entries.finish()).await;
        drop(guards);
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
        self.0.lock()
    }
}

impl Queue {
    /// Adds entries to the last batch or to a new one. A new batch needs a task.
    fn add(
        &mut self,
        entries: &EntryBatch,
        caller: OutcomeSender,
        guard: Option<Guard>,
    ) -> Option<Task> {
        let has_capacity = |batch: &Batch| {
            batch.entries.count() + entries.count() <= BATCH_OPERATIONS_MAX
                && batch.entries.bytes() + entries.bytes() <= BATCH_BYTES_MAX
        };
        let started = (!self.waiting.back().is_some_and(has_capacity)).then(|| self.open_batch());
        let batch = self.waiting.back_mut()?;
        batch.entries.merge(entries);
        batch.guards.extend(guard);
        batch.callers.push((caller, entries.count()));
        if 2 * batch.entries.count() >= BATCH_OPERATIONS_MAX
            || 2 * batch.entries.bytes() >= BATCH_BYTES_MAX
        {
            self.hold = None;
        }
        started
    }

    fn open_batch(&mut self) -> Task {
        let (responder, committed, result) = ProgressResponder::new();
        let (hold, filled) = oneshot::channel();
        let previous_committed = self.newest_committed.replace(committed);
        let release = Release { previous_committed, filled };
        // This releases the previous batch if it is still open, since it is full.
        self.hold = Some(hold);
        self.waiting.push_back(Batch::default());
        Task { release, write: Write { responder, result } }
    }
}

impl Release {
    async fn wait(self) {
        if let Some(committed) = self.previous_committed {
            select(committed, self.filled).await;
        }
    }
}

/// Proposes an encoded entry or batch. Returns the log index and each entry's encoded outcome.
///
/// Guarantees that any error other than [`ReplicaError::Unknown`] means nothing was proposed.
pub async fn raft_write(raft: &Raft, bytes: Bytes) -> Result<(LogIndex, Vec<Bytes>), ReplicaError> {
    let (responder, result) = ProgressResponder::complete_only();
    Write { responder, result }.propose(raft, bytes).await
}

impl Write {
    /// See [`raft_write`].
    async fn propose(
        self,
        raft: &Raft,
        bytes: Bytes,
    ) -> Result<(LogIndex, Vec<Bytes>), ReplicaError> {
        let is_bulk = bytes.len() >= BULK_BYTES_MIN;
        let started = Instant::now();
        let mut write = pin!(async {
            raft.client_write_ff(Proposal(bytes), Some(self.responder)).await.ok()?;
            self.result.await.ok()
        });
        let last_applied = || raft.metrics().borrow_watched().last_applied.index();
        let mut applied = last_applied();
        let written = loop {
            let written = tokio::time::timeout(WRITE_WAIT, &mut write).await;
            // If the link or apply is merely slow, a retry would only add another copy to the
            // queue. A client still retries after its own timeout, which it doubles each time.
            let is_slow = written.is_err()
                && (is_bulk || last_applied() > applied)
                && started.elapsed() < BULK_WRITE_WAIT
                && is_acknowledged(raft, WRITE_WAIT / 2);
            if !is_slow {
                break written;
            }
            applied = last_applied();
        };
        match written {
            Ok(Some(Ok(response))) => Ok((LogIndex::new(response.log_id.index), response.data.0)),
            Ok(Some(Err(ClientWriteError::ForwardToLeader(forward)))) => Err(forward.into()),
            Ok(Some(Err(_))) | Err(_) => Err(ReplicaError::Unknown),
            // The entry may have been proposed before the replica stopped, so other replicas could
            // still commit it.
            Ok(None) => Err(ReplicaError::Unknown),
        }
    }
}

/// Returns true if a quorum has acknowledged this leader within `time`.
pub fn is_acknowledged(raft: &Raft, time: Duration) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    // See `findings/openraft-sole-voter-acknowledgment-ages.sh`.
    let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
    is_alone || metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() <= time)
}

#[cfg(test)]
mod tests {
    use aspen_core::entry::{Command, Entry};
    use aspen_core::ids::{Caller, Timestamp};
    use aspen_core::key::{Key, Value};
    use aspen_core::transaction::{Transact, WriteOp};
    use futures::FutureExt;
    use openraft::impls::leader_id_adv::LeaderId;
    use openraft::raft::responder::Responder;

    use super::*;

    fn put(bytes: usize) -> EntryBatch {
        let write = WriteOp::set(Key::first(), Value::new(vec![0; bytes]).unwrap());
        let command = Command::Transact(Transact::writes([write]));
        let stamp = Timestamp::new(1);
        let caller = Caller::LOCAL;
        let mut batch = EntryBatch::default();
        batch.push(&Entry {
            layout: Default::default(),
            quantum: None,
            stamp,
            seed: 0,
            caller,
            tenant: None,
            claim: None,
            request: None,
            command,
        });
        batch
    }

    #[test]
    fn batch_is_bounded_by_count_and_size() {
        let mut queue = Queue::default();
        let small = std::iter::repeat_n(10, BATCH_OPERATIONS_MAX + 1);
        let sizes = small.chain([BATCH_BYTES_MAX - 200, 200, BATCH_BYTES_MAX + 1, 1]);
        let started =
            sizes.filter_map(|bytes| queue.add(&put(bytes), oneshot::channel().0, None)).count();
        let entries: Vec<_> = queue.waiting.iter().map(|batch| batch.entries.count()).collect();
        assert_eq!((entries, started), (vec![BATCH_OPERATIONS_MAX, 2, 1, 1, 1], 5));
    }

    fn log_id() -> LogId {
        LogId::new(LeaderId { term: 1, node_id: 1 }, 1)
    }

    fn add(queue: &mut Queue, bytes: usize) -> Option<Task> {
        queue.add(&put(bytes), oneshot::channel().0, None)
    }

    /// Starts a small batch, as if the one before it had been proposed.
    fn next_batch(queue: &mut Queue) -> Task {
        queue.waiting.clear();
        add(queue, 1).unwrap()
    }

    #[test]
    fn batch_waits_until_its_predecessor_is_committed_or_has_failed() {
        let mut queue = Queue::default();
        let mut first = next_batch(&mut queue);
        assert!(first.release.wait().now_or_never().is_some());

        let second = next_batch(&mut queue);
        let mut released = Box::pin(second.release.wait());
        assert!((&mut released).now_or_never().is_none());
        first.write.responder.on_commit(log_id());
        assert!(released.now_or_never().is_some());

        let mut released = Box::pin(next_batch(&mut queue).release.wait());
        assert!((&mut released).now_or_never().is_none());
        drop(second.write);
        assert!(released.now_or_never().is_some());
    }

    #[test]
    fn batch_that_fills_up_does_not_wait() {
        let fills: [fn(&mut Queue); 3] = [
            |queue| (1..BATCH_OPERATIONS_MAX / 2).for_each(|_| drop(add(queue, 1))),
            |queue| drop(add(queue, BATCH_BYTES_MAX / 2)),
            |queue| drop(add(queue, BATCH_BYTES_MAX)),
        ];
        for fill in fills {
            let mut queue = Queue::default();
            let _first = next_batch(&mut queue);
            let mut released = Box::pin(next_batch(&mut queue).release.wait());
            assert!((&mut released).now_or_never().is_none());
            fill(&mut queue);
            assert!(released.now_or_never().is_some());
        }
    }
}
