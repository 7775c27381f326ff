//! The handle that code outside Raft uses to read and inspect a replica's state.
//!
//! Guarantees that each read sees a single revision, no older than the latest batch, and that
//! readers and apply do not block each other. After a snapshot is installed, the next read uses the
//! new file. A read is linearizable only if the caller first waits for the required entries to be
//! applied.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aspen_core::digest::Digest;
use aspen_core::function::{CallLog, CallRecord, FunctionStatistics, Histogram};
use aspen_core::ids::{ComponentRef, LogIndex, RequestId, ShardId, Timestamp};
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Header, Resident, State, Verification};
use aspen_core::two_phase::Locks;
use aspen_core::view::{HostError, View};
use bytes::Bytes;
use openraft::async_runtime::AsyncRuntime;
use tokio::sync::{mpsc, oneshot};

use crate::buffer::{BufferedState, OverlayView, Status};
use crate::error::{StoreError, chain};
use crate::recovery::{self, Divergence};
use crate::replica::{ApplyObserver, ApplyRequest, LazyFile, MemoryView, Shared};
use crate::runtime::{Runtime, using_disk};
use crate::snapshot::{Snapshot, SnapshotFile, SnapshotReceiver};
use crate::sync::CompletionSender;

/// Reads the state of one shard. Clones are handles to the same state.
#[derive(Clone)]
pub struct StateReader {
    pub(crate) shared: Arc<Shared>,
    /// Used only to detect that the worker has exited; nothing is ever sent. The receiver is
    /// dropped when the apply worker exits.
    pub(crate) worker: mpsc::Sender<()>,
    /// The apply worker's request queue. This weak sender does not keep the worker alive.
    pub(crate) requests: mpsc::WeakSender<ApplyRequest>,
}

impl StateReader {
    /// Runs `read` on the state as of the latest batch. Blocks on disk I/O.
    pub fn read<R>(
        &self,
        read: impl FnOnce(&dyn View, Header) -> Result<R, HostError>,
    ) -> Result<R, HostError> {
        self.read_with_locks(|view, _, header| read(view, header))
    }

    /// Like [`Self::read`], with the locks as of the same batch.
    pub fn read_with_locks<R>(
        &self,
        read: impl FnOnce(&dyn View, &Locks, Header) -> Result<R, HostError>,
    ) -> Result<R, HostError> {
        using_disk(self.shared.latency.is_slow(), || {
            let transaction = self.shared.begin_read()?;
            let result =
                read(&transaction.caching_view(), &transaction.memory.locks, transaction.header());
            let result = self.shared.checked(result)?;
            self.shared.end_read(transaction).map(|()| result)
        })
    }

    /// Like [`Self::read_with_locks`], but makes no system call if the records are in memory.
    /// `read` may run twice, so it must propagate the view's errors.
    pub fn read_lazily<R>(
        &self,
        read: impl Fn(&dyn View, &Locks, Header) -> Result<R, HostError>,
    ) -> Result<R, HostError> {
        let memory = MemoryView::new(&self.shared.live.lock());
        let file = LazyFile::new(&self.shared, &memory);
        let file_applied = memory.flushed.map(|entry| entry.index);
        let view = OverlayView { db: Some(&file), file_applied, ..memory.view() };
        let is_slow = self.shared.latency.is_slow();
        let result = using_disk(is_slow, || read(&view, &memory.locks, memory.header));
        if file.is_outdated() {
            drop(memory);
            return self.read_with_locks(read);
        }
        let result = self.shared.checked(result)?;
        file.end().map(|()| result)
    }

    /// Like [`Self::read`], but returns `None` unless all keys are in memory. `read` must propagate
    /// the view's errors and have no side effects.
    pub fn read_memory<R>(
        &self,
        read: impl Fn(&dyn View, Header) -> Result<R, HostError>,
    ) -> Option<R> {
        let memory = MemoryView::new(&self.shared.live.lock());
        read(&memory.view(), memory.header).ok()
    }

    /// Like [`Self::read`], but includes the memory-resident state. Runs between batches.
    pub async fn inspect<R: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View, &Resident, Header) -> Result<R, HostError> + Send + 'static,
    ) -> Result<R, HostError> {
        let (done, response) = oneshot::channel();
        let shared = self.shared.clone();
        let inspection = Box::new(move |state: &BufferedState| {
            // The caller may have given up waiting.
            let _ = done.send(shared.checked(read(state, state.resident(), state.header())));
            None
        });
        self.send(ApplyRequest::Inspect(inspection)).await;
        response
            .await
            .map_err(|_| HostError::new("inspecting the state", "the replica has stopped"))?
    }

    /// Sends a request to the apply worker. If the worker has stopped, the request is dropped,
    /// which closes its reply channel.
    pub(super) async fn send(&self, request: ApplyRequest) {
        if let Some(requests) = self.requests.upgrade() {
            let _ = requests.send(request).await;
        }
    }

    /// Notifies `observer` of subsequent client entries. Only the first observer is
    /// registered.
    pub fn observe(&self, observer: ApplyObserver) {
        self.shared.calls.observer.get_or_init(|| observer);
    }

    /// Updates the metrics of functions with work that apply does not see.
    pub fn record_calls(&self, record: impl FnOnce(&mut CallLog)) {
        record(&mut self.shared.calls.notes.lock());
    }

    /// Returns the locks as of the latest batch.
    pub fn locks(&self) -> Arc<Locks> {
        self.shared.live.lock().locks.clone()
    }

    /// Returns a future that completes when the locks change after this call.
    pub fn locks_changed(&self) -> impl Future<Output = ()> {
        self.shared.locks_changed.notified()
    }

    /// Returns the replica's status.
    pub fn status(&self) -> Status {
        self.shared.live.lock().status.clone()
    }

    /// Returns the entry time of the latest batch.
    pub fn entry_time(&self) -> Timestamp {
        self.shared.live.lock().status.header.clock
    }

    /// Returns the header as of the latest batch.
    pub fn header(&self) -> Header {
        self.shared.live.lock().status.header
    }

    /// Returns the shard layout as of the latest batch.
    pub fn router(&self) -> ShardRouter {
        self.shared.live.lock().status.header.router
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.shared.live.lock().status.applied.map_or(0, |log_id| log_id.index)
    }

    /// Returns a counter of applied entries, counting each entry in a batch separately.
    pub fn applied_entries(&self) -> u64 {
        self.applied() + self.shared.batched.load(Ordering::Relaxed)
    }

    /// Returns the entry time of the next lease expiry or other work for a tick.
    pub fn next_due(&self) -> Option<Timestamp> {
        self.shared.live.lock().status.next_due
    }

    /// Returns the combined size of the state file, its write-ahead log and all segments.
    pub fn bytes(&self) -> u64 {
        let bytes = self.shared.state_bytes();
        self.shared.file_bytes() + bytes.changes + bytes.expired
    }

    /// Returns the size of the state's write-ahead log. An open view keeps it from being truncated.
    pub fn wal_bytes(&self) -> u64 {
        self.shared.wal_bytes()
    }

    /// Returns the size of the pages in use in the state file, plus that of the change log.
    pub fn used_bytes(&self) -> u64 {
        let bytes = self.shared.state_bytes();
        bytes.pages + bytes.changes
    }

    /// Returns the part of [`Self::used_bytes`] by which the change log exceeds its size limit.
    pub fn excess_change_bytes(&self) -> u64 {
        let retention = self.status().change_log.retention;
        let limit = if retention.is_on() { retention.bytes } else { 0 };
        self.shared.state_bytes().changes.saturating_sub(limit)
    }

    /// Estimates the size that the records will have in the state file. About half of the unflushed
    /// bytes are change sets.
    pub fn record_bytes(&self) -> u64 {
        self.shared.state_bytes().pages + self.unflushed_bytes() / 2
    }

    /// Returns the size of the current snapshot file, excluding the change log segments that it
    /// shares with the state.
    pub fn snapshot_bytes(&self) -> u64 {
        self.shared.snapshots.current().map_or(0, |snapshot| snapshot.snapshot.file_bytes)
    }

    /// Returns true if the state has shrunk enough that a new snapshot would reclaim space.
    pub fn has_outgrown_snapshot(&self) -> bool {
        let Some(Snapshot { snapshot, .. }) = self.shared.snapshots.current() else { return false };
        let state = self.shared.state_bytes();
        // A snapshot keeps whole segments, however little of them it needs.
        let expired = if snapshot.pins_before(state.first_segment) { state.expired } else { 0 };
        let waste = (snapshot.file_bytes + expired).saturating_sub(state.pages);
        waste > self.shared.throttle.space().waste_max(state.pages + state.changes)
    }

    /// Flushes applied entries and reclaims the disk space left by deleted rows, old views and
    /// earlier writes. Returns when the work is complete or has been deferred.
    pub async fn vacuum(&self) {
        let Some(claim) = self.shared.claim_flush() else { return };
        self.maintain(|done| ApplyRequest::Flush { done }).await;
        drop(claim);
        self.maintain(|done| ApplyRequest::Vacuum { done }).await;
    }

    async fn maintain(&self, request: fn(CompletionSender) -> ApplyRequest) {
        let (done, response) = oneshot::channel();
        self.send(request(done)).await;
        // The result can be ignored, because the replica records any failure itself.
        let _ = response.await;
    }

    /// Ensures that the next snapshot that Raft requests is built, regardless of the state's size.
    pub fn want_snapshot(&self) {
        self.shared.snapshot_due.want();
    }

    /// Sets whether snapshots are built only after [`Self::want_snapshot`].
    pub fn defer_snapshots(&self, is_deferred: bool) {
        self.shared.snapshot_due.defer(is_deferred);
    }

    /// Like [`Self::want_snapshot`], but also disables throttling for `time`, because the caller is
    /// waiting for the snapshot.
    pub fn need_snapshot(&self, time: Duration) {
        self.want_snapshot();
        self.shared.throttle.boost_for(time);
    }

    /// Makes future snapshots wait until their last entry is confirmed ([`Self::confirm`]).
    pub fn await_confirmations(&self) {
        self.shared.confirmation.begin();
    }

    /// Confirms the state through entry `index`, allowing snapshots that end at or before that
    /// entry to become the current snapshot.
    pub fn confirm(&self, index: u64) {
        self.shared.confirmation.confirm(index);
    }

    /// Returns the reason that the replica stopped, or `None` if it has not failed.
    pub fn failed(&self) -> Option<String> {
        self.shared.failed()
    }

    /// Returns true if corruption has stopped the replica. Reopening the state repairs it.
    pub fn is_corrupt(&self) -> bool {
        self.shared.is_corrupt.load(Ordering::Relaxed)
    }

    /// Returns the memory of the unflushed writes and change sets, in bytes.
    pub fn memtable_bytes(&self) -> u64 {
        let live = self.shared.live.lock();
        (live.active_bytes + live.immutable_bytes) as u64
    }

    /// Estimates the memory of the sessions, leases and other [`Resident`] state, in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.shared.live.lock().status.resident_bytes
    }

    /// Estimates the memory of the unflushed change sets that watches have decoded, in bytes.
    pub fn decoded_change_bytes(&self) -> u64 {
        self.shared.live.lock().changes.decoded_bytes() as u64
    }

    /// Estimates the memory of the digests and the call log, in bytes.
    pub fn diagnostic_bytes(&self) -> u64 {
        let digests = self.shared.live.lock().digests.memory_bytes();
        let calls = self.shared.calls.notes.lock().memory_bytes();
        (digests + calls) as u64
    }

    /// Like [`Self::memtable_bytes`], without the data that will never be written.
    pub fn unflushed_bytes(&self) -> u64 {
        self.shared.unflushed_bytes()
    }

    /// Returns the first and the last entry whose digests are in memory.
    pub fn digest_window(&self) -> Option<(u64, u64)> {
        self.shared.live.lock().digests.window()
    }

    /// Returns the digest after each entry in `at`, or `None` for an entry whose digest is not in
    /// memory.
    pub fn digests(&self, at: &[u64]) -> Vec<Option<Digest>> {
        let live = self.shared.live.lock();
        at.iter().map(|index| live.digests.get(*index)).collect()
    }

    /// Takes a diverged replica out of service. It neither applies entries nor serves requests
    /// until the next startup rebuilds its state.
    pub async fn quarantine(&self, divergence: Divergence) {
        let shared = self.shared.clone();
        let marked = Runtime::spawn_blocking(move || {
            let marked = recovery::mark(&shared.dir, &divergence);
            // If the marker file cannot be written, the divergence will be detected again after a
            // restart.
            if let Err(error) = marked {
                tracing::error!(
                    "cannot mark {} as diverged: {}",
                    shared.owner.shard,
                    chain(&error)
                );
            }
            shared.fail(&divergence);
        });
        if marked.await.is_err() {
            tracing::error!(
                "{}: panic while writing the divergence marker",
                self.shared.owner.shard
            );
        }
    }

    /// Returns the log lines and faults of the calls after index `after`, optionally filtered by
    /// alias or component. Only calls applied since this replica was opened are included.
    pub fn call_records(&self, after: LogIndex, of: Option<&ComponentRef>) -> Vec<CallRecord> {
        // The caller's next request starts after the last index returned, so do not return calls
        // from a partially applied batch.
        let applied = LogIndex::new(self.applied());
        let mut notes = self.shared.calls.notes.lock().after(after, of);
        notes.retain(|note| note.index <= applied);
        notes
    }

    /// Returns the call log record for a request, if this replica has it.
    pub fn call_record(&self, request: &RequestId) -> Option<CallRecord> {
        self.shared.calls.notes.lock().of_request(request)
    }

    /// Returns per-function statistics since this replica was opened.
    pub fn statistics(&self) -> Vec<FunctionStatistics> {
        self.shared.calls.notes.lock().statistics()
    }

    /// Returns flush and snapshot copy durations in microseconds.
    pub fn flush_and_snapshot_times(&self) -> (Histogram, Histogram) {
        (self.shared.flush_times.lock().clone(), self.shared.snapshot_times.lock().clone())
    }

    /// Returns the time that the replica has spent applying entries, in microseconds.
    pub fn apply_micros(&self) -> u64 {
        self.shared.apply_micros.load(Ordering::Relaxed)
    }

    /// Returns the number of calls that ran ahead of their turn, and whose results were used.
    pub fn parallel_calls(&self) -> u64 {
        self.shared.parallel_calls.load(Ordering::Relaxed)
    }

    /// Returns the number of calls that ran ahead of their turn, and had to run again.
    pub fn repeated_calls(&self) -> u64 {
        self.shared.repeated_calls.load(Ordering::Relaxed)
    }

    /// Returns the progress of the state hash requested by the [`Command::Verify`] at `index`.
    ///
    /// [`Command::Verify`]: aspen_core::entry::Command::Verify
    pub fn verification(&self, index: LogIndex) -> Verification {
        // Read the status first. Apply registers a verification request before it publishes the
        // entry as applied, so with the opposite order an entry applied between the two reads would
        // be reported as unknown.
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

    /// Reads a chunk of this replica's snapshot for a peer. A corrupt snapshot stops the replica,
    /// because the snapshot shares its change log with the state.
    pub fn snapshot_chunk(
        &self,
        file: &SnapshotFile,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Bytes, StoreError> {
        file.read_checked(offset, bytes_max).inspect_err(|error| {
            if error.is_missing_data() || matches!(error, StoreError::SnapshotCorrupt { .. }) {
                self.shared.fail(error);
            }
        })
    }

    /// Starts receiving a snapshot of this length and checksum.
    pub fn receive_snapshot(
        &self,
        bytes: u64,
        checksum: [u8; 32],
    ) -> Result<SnapshotReceiver, StoreError> {
        self.shared.snapshots.receive(bytes, checksum)
    }

    /// Waits until the state machine is dropped and its file is closed, so that the directory can
    /// be reopened. The caller must first drop or shut down the [`crate::Raft`].
    pub async fn closed(&self) {
        self.shared.is_closing.store(true, Ordering::Relaxed);
        let _boost = self.shared.throttle.boost();
        self.worker.closed().await;
        self.shared.close_idle();
    }
}
