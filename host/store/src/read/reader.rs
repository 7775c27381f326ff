//! The handle to a replica's state for everyone but Raft: reads, and questions about the replica.
//!
//! Promises that one read sees one revision, that of the latest batch or a later one, and that
//! readers neither wait for apply nor make it wait. Survives the installation of a snapshot: the
//! next read uses the new file. A read is linearizable only if the caller first waits until the entries
//! that it wants to see are applied.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aspen_core::digest::Digest;
use aspen_core::function::{CallNote, FunctionStatistics, Histogram};
use aspen_core::ids::{ComponentRef, LogIndex, RequestId, ShardId, Timestamp};
use aspen_core::state::{Header, Resident, State, Verification};
use aspen_core::view::{HostError, View};
use openraft::async_runtime::AsyncRuntime;
use tokio::sync::{mpsc, oneshot};

use crate::buffer::{BufferedState, Status};
use crate::error::{StoreError, chain};
use crate::files::{Hurry, hurry_for};
use crate::limits::STATE_WASTE_BYTES_MAX;
use crate::recovery::{self, Divergence};
use crate::replica::{ApplyRequest, CallObserver, Shared};
use crate::runtime::Runtime;
use crate::snapshot::SnapshotReceiver;
use crate::sync::{CompletionSender, lock};

/// Reads the state of one shard. A clone is another handle.
#[derive(Clone)]
pub struct StateReader {
    pub(crate) shared: Arc<Shared>,
    /// Never used to send: its other end is dropped when the apply worker has ended.
    pub(crate) worker: mpsc::Sender<()>,
    /// Does not keep the worker alive.
    pub(crate) requests: mpsc::WeakSender<ApplyRequest>,
}

impl StateReader {
    /// Runs `read` on the state as of the latest batch. Blocks for the disk as long as `read` reads.
    pub fn read<R>(
        &self,
        read: impl FnOnce(&dyn View, Header) -> Result<R, HostError>,
    ) -> Result<R, HostError> {
        let transaction = self.shared.begin_read()?;
        let result = read(&transaction.view(), transaction.header())?;
        self.shared.end_read(transaction)?;
        Ok(result)
    }

    /// Does as [`Self::read`], also with the parts that live in memory: waits for its turn between two
    /// batches.
    pub async fn inspect<R: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View, &Resident, Header) -> Result<R, HostError> + Send + 'static,
    ) -> Result<R, HostError> {
        let stopped = || HostError::new("inspecting the state", "the replica has stopped");
        let (done, answer) = oneshot::channel();
        let inspection = Box::new(move |state: &BufferedState| {
            // The caller may have given up waiting.
            let _ = done.send(read(state, state.resident(), state.header()));
        });
        let requests = self.requests.upgrade().ok_or_else(stopped)?;
        requests.send(ApplyRequest::Inspect(inspection)).await.map_err(|_| stopped())?;
        drop(requests);
        answer.await.map_err(|_| stopped())?
    }

    /// Tells `observer` of every call from now on. Only the first observer counts.
    pub fn watch_calls(&self, observer: CallObserver) {
        self.shared.calls.observe(observer);
    }

    /// Returns the condition of the replica.
    pub fn status(&self) -> Status {
        lock(&self.shared.live).status.clone()
    }

    /// Returns the entry time of the latest batch.
    pub fn entry_time(&self) -> Timestamp {
        lock(&self.shared.live).status.header.clock
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        lock(&self.shared.live).status.applied.map_or(0, |log_id| log_id.index)
    }

    /// Returns a number that grows by one with each applied entry, also with each of a pack.
    pub fn applied_entries(&self) -> u64 {
        self.applied() + self.shared.packed.load(Ordering::Relaxed)
    }

    /// Returns the entry time at which the next lease ends or schedule is due.
    pub fn next_due(&self) -> Option<Timestamp> {
        lock(&self.shared.live).status.next_due
    }

    /// Returns the bytes of the state's file and of its write-ahead log.
    pub fn bytes(&self) -> u64 {
        self.shared.file_bytes()
    }

    /// Returns the bytes that the stored rows take in the state's file, whole pages counted.
    pub fn used_bytes(&self) -> u64 {
        self.shared.used_bytes()
    }

    /// Returns the bytes of the current snapshot's file.
    pub fn snapshot_bytes(&self) -> u64 {
        self.shared.snapshots.current().map_or(0, |snapshot| snapshot.snapshot.bytes)
    }

    /// Returns true if the current snapshot is of a state that was much larger: a new one gives room back.
    pub fn has_outgrown_snapshot(&self) -> bool {
        self.snapshot_bytes() > 2 * self.used_bytes() + STATE_WASTE_BYTES_MAX
    }

    /// Writes everything applied to the file, and gives back the room that deleted rows, old views and
    /// earlier writes have left on the disk. Returns when that is done, or when it has to wait for
    /// another time.
    pub async fn tidy(&self) {
        let requests: [fn(CompletionSender) -> ApplyRequest; 2] =
            [|done| ApplyRequest::Flush { done }, |done| ApplyRequest::Tidy { done }];
        for request in requests {
            let (done, answer) = oneshot::channel();
            let Some(worker) = self.requests.upgrade() else { return };
            // A failure is the replica's, which remembers it.
            let _ = worker.send(request(done)).await;
            drop(worker);
            let _ = answer.await;
        }
    }

    /// Lets the next snapshot be made that Raft asks for, however large the state is.
    pub fn want_snapshot(&self) {
        self.shared.snapshot_due.want();
    }

    /// Does as [`Self::want_snapshot`] for a caller that waits: the snapshot is made at full speed, for this time.
    pub fn need_snapshot(&self, time: Duration) {
        self.want_snapshot();
        hurry_for(time);
    }

    /// Lets every later snapshot wait until its last entry is confirmed ([`Self::confirm`]).
    pub fn await_confirmations(&self) {
        self.shared.confirmation.begin();
    }

    /// Confirms the state after entry `index` and before: snapshots up to it may become current.
    pub fn confirm(&self, index: u64) {
        self.shared.confirmation.confirm(index);
    }

    /// Returns the reason why the replica stopped, if it did.
    pub fn failed(&self) -> Option<String> {
        self.shared.failed()
    }

    /// Returns the first and the last entry whose digests are in memory.
    pub fn digest_window(&self) -> Option<(u64, u64)> {
        lock(&self.shared.live).digests.window()
    }

    /// Returns the digests after these entries; `None` for those that are not in memory.
    pub fn digests(&self, at: &[u64]) -> Vec<Option<Digest>> {
        let live = lock(&self.shared.live);
        at.iter().map(|index| live.digests.get(*index)).collect()
    }

    /// Takes the replica out of service for good, because it differs from the others: the next start
    /// rebuilds its state, and until then it applies and answers nothing.
    pub async fn quarantine(&self, divergence: Divergence) {
        let shared = self.shared.clone();
        let marked = Runtime::spawn_blocking(move || {
            let marked = recovery::mark(&shared.dir, &divergence);
            // Without the mark the next start finds the difference anew.
            if let Err(error) = marked {
                tracing::error!("{} cannot be marked: {}", shared.owner.shard, chain(&error));
            }
            shared.fail(&divergence);
        });
        if marked.await.is_err() {
            tracing::error!("{}: marking panicked", self.shared.owner.shard);
        }
    }

    /// Returns the log lines and faults of calls after an entry that this replica applied since it was
    /// opened; of one name or component if wanted.
    pub fn notes(&self, after: LogIndex, of: Option<&ComponentRef>) -> Vec<CallNote> {
        // The caller goes on after the last index, so it must not get a part of a pack.
        let applied = LogIndex::new(self.applied());
        let mut notes = self.shared.calls.notes(after, of);
        notes.retain(|note| note.index <= applied);
        notes
    }

    /// Returns the note of the call that a request made, if this replica has it.
    pub fn note_of(&self, request: &RequestId) -> Option<CallNote> {
        self.shared.calls.note_of(request)
    }

    /// Returns figures of each function that this replica called since it was opened.
    pub fn statistics(&self) -> Vec<FunctionStatistics> {
        self.shared.calls.statistics()
    }

    /// Returns the microseconds of each flush, and of the copy for each snapshot.
    pub fn flush_and_snapshot_times(&self) -> (Histogram, Histogram) {
        (lock(&self.shared.flush_times).clone(), lock(&self.shared.snapshot_times).clone())
    }

    /// Returns how far the hash of the state as of an entry is, which a [`Command::Verify`] asked for.
    ///
    /// [`Command::Verify`]: aspen_core::protocol::Command::Verify
    pub fn verification(&self, index: LogIndex) -> Verification {
        // Apply registers a request before it publishes the entry as applied. Read in the other
        // order, an entry that is applied between the two reads would count as unknown.
        let Status { applied, failed, .. } = self.status();
        let found = self.shared.verifications.find(index);
        let applied = LogIndex::new(applied.map_or(0, |log_id| log_id.index));
        match (found, failed) {
            (Some(done @ Verification::Done(_)), _) => done,
            (_, Some(reason)) => Verification::Failed { reason },
            (Some(found), None) => found,
            (None, None) if applied < index => Verification::Behind { applied },
            (None, None) => Verification::Unknown,
        }
    }

    /// Returns the shard.
    pub fn shard(&self) -> ShardId {
        self.shared.owner.shard
    }

    /// Starts receiving a snapshot of this length and checksum.
    pub fn receive_snapshot(
        &self,
        bytes: u64,
        checksum: [u8; 32],
    ) -> Result<SnapshotReceiver, StoreError> {
        self.shared.snapshots.receive(bytes, checksum)
    }

    /// Waits until the state machine was dropped and its file is closed: then its folder may be
    /// opened again. The caller drops the [`crate::Raft`] or shuts it down before.
    pub async fn closed(&self) {
        // A snapshot may be in the making.
        let _hurry = Hurry::begin();
        self.worker.closed().await;
        self.shared.close_idle();
    }
}
