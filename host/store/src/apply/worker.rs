//! The worker that applies log entries to a shard's state.
//!
//! Guarantees bounded memory for unflushed writes, because apply stalls when the flusher falls
//! behind. After the first fault, nothing more is applied or written: the fault is recorded, the
//! replica stops, and a restart resumes from the last flush.
//!
//! A flush is triggered by full memtables, the total amount written, the time spent in functions, a
//! snapshot, a vacuum or shutdown. Flush timing does not affect the result of applying an entry.
//! Entries are applied in `batch.rs`.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use aspen_core::function::Functions;
use futures::executor::block_on;
use futures::future::{Either, select};
use openraft::storage::EntryResponder;
use tokio::sync::{OwnedMutexGuard, mpsc};

use super::prefetch::missing_keys;
use super::speculation::Policy;
use super::verifier::Verifier;
use crate::buffer::{BufferedState, FileResult, Flusher, LiveState};
use crate::error::{StoreError, chain};
use crate::limits::{CHANGE_SPILL_BYTES, CHECKPOINT_BYTES, MEMTABLE_BYTES_MIN, SMALL_STATE_BYTES};
use crate::memory::ReplicaShare;
use crate::memtable::Memtable;
use crate::replica::{ApplyRequest, Inspection, Shared, prefetch};
use crate::runtime::using_disk;
use crate::snapshot::Snapshot;
use crate::state::to_io_error;
use crate::sync::CompletionSender;
use crate::types::TypeConfig;
use crate::{files, recovery};

/// The simulator writes too little to reach the normal threshold.
const SPILL_BYTES: usize = if cfg!(madsim) { 8 << 10 } else { CHANGE_SPILL_BYTES };

/// The part of a state machine that the apply worker owns.
pub struct ApplyWorker {
    pub shared: Arc<Shared>,
    pub state: BufferedState,
    pub flusher: Flusher,
    pub verifier: Verifier,
    pub memtable_bytes_max: usize,
    /// `None` for the system group, which needs little memory.
    pub _share: Option<ReplicaShare>,
    /// Requests waiting for the current flush.
    pub flush_waiters: Vec<CompletionSender>,
    /// Requests waiting for the next flush.
    pub next_flush_waiters: Vec<CompletionSender>,
    /// The pending vacuum request.
    pub vacuum_waiter: Option<CompletionSender>,
    /// A lock that is held while the flusher reclaims space.
    pub copying: Option<OwnedMutexGuard<()>>,
    pub functions: Arc<dyn Functions>,
    pub policy: Policy,
    pub requests: mpsc::Receiver<ApplyRequest>,
    /// This receiver is dropped after the state file is closed. Dropping it wakes
    /// [`crate::StateReader::closed`].
    pub alive: mpsc::Receiver<()>,
}

/// What wakes the worker.
enum Event {
    /// The flusher has finished a flush or another file operation.
    FileTaskEnded(io::Result<FileResult>),
    Request(ApplyRequest),
    /// The state machine was dropped.
    Closed,
}

impl ApplyWorker {
    /// Serves requests until the state machine is dropped.
    pub async fn run(mut self) {
        loop {
            match self.next_event().await {
                Event::FileTaskEnded(result) => self.flushed(result),
                Event::Request(request) => self.serve(request).await,
                Event::Closed => break,
            }
            self.flush_if_due();
        }
        self.finish().await;
    }

    async fn next_event(&mut self) -> Event {
        let flushed = pin!(self.flusher.finished());
        let request = pin!(self.requests.recv());
        match select(flushed, request).await {
            Either::Left((result, _)) => Event::FileTaskEnded(result),
            Either::Right((Some(request), _)) => Event::Request(request),
            Either::Right((None, _)) => Event::Closed,
        }
    }

    /// Serves one request. A requester may have shut down in the meantime, so a response that
    /// cannot be sent is dropped.
    async fn serve(&mut self, request: ApplyRequest) {
        match request {
            ApplyRequest::Apply { entries, done } => {
                let _ = done.send(self.apply_entries(entries).await);
            }
            ApplyRequest::Install { snapshot, done } => {
                let _ = done.send(self.install_when_idle(snapshot).await);
            }
            ApplyRequest::Applied { done } => {
                let _ = done.send((self.state.applied(), self.state.membership().clone()));
            }
            ApplyRequest::Inspect(inspection) => self.inspect(inspection).await,
            // `flush_if_due` starts these two when the flusher is idle.
            ApplyRequest::Flush { done } => self.next_flush_waiters.push(done),
            ApplyRequest::Vacuum { done } => self.vacuum_waiter = Some(done),
        }
    }

    /// Applies committed entries, once the memtable has space.
    async fn apply_entries(&mut self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        while self.is_full() && self.flusher.is_running() {
            self.wait_for_flush().await;
        }
        #[cfg(madsim)]
        crate::runtime::sim_cost::apply(
            entries.iter().map(|(entry, _)| crate::types::weight(entry)).sum(),
        )
        .await;

        // Apply reads one key at a time, so read the keys that are not in memory concurrently.
        let missing = missing_keys(&self.shared, &entries);
        for (key, record) in prefetch(self.shared.clone(), missing).await {
            self.state.prefetched.insert(key, record);
        }

        let is_slow = self.shared.latency.is_slow();
        let started = Instant::now();
        let applied = self.guarded(|worker| using_disk(is_slow, || worker.apply(entries)));
        let micros = started.elapsed().as_micros() as u64;
        self.shared.apply_micros.fetch_add(micros, Ordering::Relaxed);
        self.state.prefetched = Memtable::default();

        // A full memtable stalls apply, so stop throttling the flush well before the memtable fills
        // up.
        let is_half_full = self.state.unwritten_bytes() >= self.memtable_bytes_max / 2;
        if is_half_full && !self.flusher.is_spilling() {
            self.flusher.boost();
        }
        applied
    }

    /// Installs a snapshot, once the flusher no longer uses the old file.
    async fn install_when_idle(&mut self, snapshot: Snapshot) -> io::Result<()> {
        while self.flusher.is_running() {
            self.wait_for_flush().await;
        }
        // Copying a whole state is slow on any disk.
        self.guarded(|worker| {
            using_disk(true, || worker.install(snapshot)).map_err(|error| to_io_error("", &error))
        })
    }

    /// Runs an inspection, and pauses for as long as it asks. A failed replica drops the reply
    /// channel instead.
    async fn inspect(&mut self, inspection: Inspection) {
        let mut gate = None;
        // `guarded` records any failure.
        let _: io::Result<()> = self.guarded(|worker| {
            worker.state.begin();
            gate = inspection(&worker.state);
            worker.state.commit().map_err(|fault| io::Error::other(chain(&fault)))
        });
        if let Some(gate) = gate {
            // Nothing is ever sent; dropping the sender is the signal.
            let _: Result<(), _> = gate.await;
        }
    }

    /// Replaces the state with `snapshot`. Readers switch to the new file, and the old one is
    /// deleted once the new one is in place.
    fn install(&mut self, snapshot: Snapshot) -> Result<(), StoreError> {
        let Shared { owner, snapshots, snapshot_due, live, .. } = &*self.shared;
        let current = live.lock().file.clone();
        let mut state = recovery::install(&snapshot, owner, &current)?;
        snapshots.adopt(snapshot)?;
        snapshot_due.made(snapshot_due.started());
        state.pins = snapshots.pins();

        let mut next = LiveState::new(&state, snapshots.last(), &self.state.memory);
        next.latency = self.shared.latency.clone();
        self.state = BufferedState::new(&mut state, live.clone())?;
        self.state.stored.cache = next.cache.clone();
        *live.lock() = next;

        self.shared.changed.notify_one();
        self.shared.locks_changed.notify_waiters();
        self.shared.close_idle();
        // The old file is being discarded, so errors from closing it do not matter.
        drop(self.flusher.replace(state));
        files::remove_database(&current.path)
    }

    /// Closes the state file. A large memtable or WAL is left for the next startup, because
    /// reapplying entries is several times faster than flushing them to a large state.
    async fn finish(mut self) {
        self.finish_task().await;
        let is_quick = self.state.file_bytes <= SMALL_STATE_BYTES
            || self.state.held_bytes() as u64 <= MEMTABLE_BYTES_MIN;
        if self.shared.failed().is_none() && self.is_ahead() && is_quick {
            self.flush();
            self.finish_task().await;
        }

        let Self { shared, state, flusher, verifier, alive, .. } = self;
        shared.verifications.abort();
        verifier.stop().await;
        // Close the read connections first, so that the write connection closes last and empties
        // the write-ahead log.
        drop(state);
        shared.close_idle();
        if let Some(file) = flusher.stop().await
            && shared.failed().is_none()
            && file.wal_bytes() <= CHECKPOINT_BYTES
            && file.can_checkpoint()
            && let Err(error) = file.close()
        {
            tracing::warn!("{}", chain(&error));
        }
        drop(alive);
    }

    /// Runs `work` unless the replica has already failed, and records any failure.
    fn guarded(&mut self, work: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        if let Some(failed) = self.shared.failed() {
            return Err(io::Error::other(failed));
        }
        let result = work(self);
        if let Err(error) = &result {
            self.shared.fail(error);
        }
        result
    }

    /// Starts a flush if one is due or a request is waiting for one, unless the
    /// flusher is busy. Otherwise starts a vacuum or a spill if one is due.
    fn flush_if_due(&mut self) {
        if self.flusher.is_running() {
            return;
        }
        let is_due = self.is_full()
            || self.state.is_slow_to_reapply()
            || !self.next_flush_waiters.is_empty();
        if is_due {
            if let Some(failed) = self.shared.failed() {
                respond(&mut self.next_flush_waiters, &Err(io::Error::other(failed)));
            } else if self.is_ahead() {
                self.flush_waiters.append(&mut self.next_flush_waiters);
                self.flush();
                return;
            } else {
                // The file already has every applied entry.
                respond(&mut self.next_flush_waiters, &Ok(()));
            }
        }
        self.vacuum_if_requested();
        self.spill_if_due();
    }

    fn flush(&mut self) {
        let mut flush = self.state.flush();
        if self.shared.latency.is_slow() && self.state.file_bytes > SMALL_STATE_BYTES {
            let shared = self.shared.clone();
            // The records are not needed. Reading them concurrently caches the pages to update.
            flush.read_ahead =
                Some(Box::new(move |keys| drop(block_on(prefetch(shared.clone(), keys)))));
        }
        self.flusher.flush(flush);
    }

    /// Starts a spill, unless it could delay a flush that will soon be due.
    fn spill_if_due(&mut self) {
        let is_nearly_full = self.state.unwritten_bytes() >= self.memtable_bytes_max / 8 * 7;
        if self.state.unspilled_bytes() < SPILL_BYTES || is_nearly_full {
            return;
        }
        let log = self.shared.live.lock().status.change_log;
        // With a small retention, most change sets expire in memory and are never written.
        let is_retained = log.bytes_max() >= self.memtable_bytes_max as u64;
        if is_retained && !self.flusher.is_running() && self.shared.failed().is_none() {
            self.flusher.spill(self.state.spill(), log.horizon);
        }
    }

    /// Starts a requested vacuum, unless a snapshot is being copied from the file.
    fn vacuum_if_requested(&mut self) {
        let Some(done) = self.vacuum_waiter.take() else { return };
        self.copying = self.shared.copying.clone().try_lock_owned().ok();
        if self.copying.is_some() && self.shared.failed().is_none() {
            self.flusher.vacuum();
            self.flush_waiters.push(done);
        } else {
            self.copying = None;
            respond(&mut vec![done], &Ok(()));
        }
    }

    fn is_full(&self) -> bool {
        self.state.unwritten_bytes() >= self.memtable_bytes_max
    }

    /// Returns true if there are unflushed applied entries.
    fn is_ahead(&self) -> bool {
        self.state.applied() != self.shared.live.lock().flushed()
    }

    /// Waits for the current flush to finish, and starts the next one if it is due.
    async fn wait_for_flush(&mut self) {
        self.finish_task().await;
        self.flush_if_due();
    }

    /// Waits until the flusher is idle, preempting a vacuum.
    async fn finish_task(&mut self) {
        while self.flusher.is_running() {
            self.flusher.boost();
            self.flusher.interrupt();
            let flushed = self.flusher.finished().await;
            self.flushed(flushed);
        }
    }

    /// Handles the result of a flush or other file operation.
    fn flushed(&mut self, ended: io::Result<FileResult>) {
        let result = ended.and_then(|ended| self.publish(ended));
        if self.flusher.is_running() {
            // The old file has yet to be deleted.
            return;
        }
        self.copying = None;
        let bytes = self.flusher.bytes();
        self.shared.live.lock().bytes = bytes;
        self.state.file_bytes = bytes.pages;
        if let Err(error) = &result {
            self.shared.fail(error);
        }
        respond(&mut self.flush_waiters, &result);
    }

    /// Makes the effect of a file operation visible to readers, and frees what it has replaced.
    fn publish(&mut self, ended: FileResult) -> io::Result<()> {
        match ended {
            FileResult::Flushed(flush) => {
                self.shared.live.lock().end_flush(flush.progress.applied);
                self.flusher.free(flush);
                self.state.flush_time = self.flusher.elapsed();
                self.shared.flush_times.lock().count(self.state.flush_time.as_micros() as u64);
                Ok(())
            }
            FileResult::Spilled(blocks, changes) => {
                self.shared.live.lock().end_spill(blocks);
                self.flusher.free(changes);
                Ok(())
            }
            FileResult::Vacuumed => Ok(()),
            // The new file contains all flushed data, so the memtables remain valid.
            FileResult::Moved(file, old) => {
                self.state.read_from(&file.path)?;
                self.shared.live.lock().file = file;
                self.shared.close_idle();
                self.flusher.remove(old);
                Ok(())
            }
        }
    }
}

/// Sends the result to all waiters.
fn respond(waiters: &mut Vec<CompletionSender>, result: &io::Result<()>) {
    for done in waiters.drain(..) {
        let result = result.as_ref().copied().map_err(|error| io::Error::other(error.to_string()));
        // The requester may have shut down in the meantime.
        let _: Result<(), io::Result<()>> = done.send(result);
    }
}
