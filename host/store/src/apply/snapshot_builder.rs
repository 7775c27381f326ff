//! Building a snapshot of one shard.
//!
//! A snapshot is a copy of the state file, taken after flushing all applied entries. openraft
//! purges the entries that a snapshot covers. A snapshot is therefore reported as built only after
//! its state is confirmed (`snapshot/confirmation.rs`) and those entries are durable in both the
//! snapshot and the live file. A copy that runs out of disk space is deleted and repeated later,
//! unless Raft is waiting for it.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use openraft::LogIdOptionExt;
use openraft::async_runtime::AsyncRuntime;
use openraft::storage::RaftSnapshotBuilder;

use super::worker_handle::WorkerHandle;
use crate::error::{StoreError, chain, is_disk_full};
use crate::replica::{ApplyRequest, Shared};
use crate::runtime::Runtime;
use crate::snapshot::{Snapshot, SnapshotFile};
use crate::space::{DiskSpace, SpaceClaim};
use crate::state;
use crate::types::TypeConfig;

/// How often a snapshot that ran out of disk space checks whether it fits.
const SPACE_RETRY: Duration = Duration::from_secs(1);

/// Builds a snapshot of one shard.
pub struct SnapshotBuilder {
    pub(super) handle: Weak<WorkerHandle>,
    /// True if Raft is blocked waiting for this snapshot. Otherwise, building the snapshot is
    /// throttled.
    pub(super) is_awaited: bool,
    pub(super) claim: Option<SpaceClaim>,
}

impl SnapshotBuilder {
    fn handle(&self) -> io::Result<Arc<WorkerHandle>> {
        self.handle.upgrade().ok_or_else(|| io::Error::other("the replica was closed"))
    }

    /// Releases the claim, and waits until the snapshot fits.
    async fn claim_again(&mut self, shared: &Shared) -> io::Result<()> {
        self.claim = None;
        while self.claim.is_none() {
            Runtime::sleep(SPACE_RETRY).await;
            self.handle()?;
            self.claim = shared.claim_snapshot();
        }
        Ok(())
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let mut handle = self.handle()?;
        let shared = handle.shared.clone();
        let boost = self.is_awaited.then(|| shared.throttle.boost());
        let mut copying = shared.copying.lock().await;
        let started = shared.snapshot_due.started();
        let applied_before = shared.live.lock().status.applied;
        handle.request(|done| ApplyRequest::Flush { done }).await??;
        let can_wait = !self.is_awaited;
        let built = loop {
            if let Some(built) = on_disk(&shared, move |shared| copy(shared, can_wait)).await? {
                break built;
            }
            // A vacuum needs the lock to reclaim space, and the replica must be able to close.
            drop((copying, handle));
            self.claim_again(&shared).await?;
            handle = self.handle()?;
            copying = shared.copying.lock().await;
        };
        // Raft purges the log up to this entry.
        let last = built.meta.last_log_id;
        let applied = applied_before..=shared.live.lock().status.applied;
        assert!(applied.contains(&last), "a snapshot ends at {last:?}, outside {applied:?}");
        #[cfg(madsim)]
        shared.throttle.drain().await;
        drop((copying, handle, boost));
        shared.confirmation.of(built.meta.last_log_id.index().unwrap_or(0)).await;
        // Hold the handle until the snapshot is in place, so that the directory cannot be reopened
        // in the meantime.
        let _handle = self.handle()?;
        let adopt = move |shared: &Shared| {
            let current = shared.snapshots.adopt(built)?;
            shared.live.lock().status.snapshot = current.meta.last_log_id;
            shared.snapshot_due.made(started);
            Ok(current)
        };
        on_disk(&shared, adopt).await
    }
}

/// Copies the state file. If `can_wait`, gives up before the disk is full and returns `None`.
fn copy(shared: &Shared, can_wait: bool) -> Result<Option<Snapshot>, StoreError> {
    let path = shared.live.lock().file.path.clone();
    let started = Instant::now();
    let is_closing = shared.is_closing.clone();
    let dir = shared.dir.clone();
    let gave_up = Arc::new(AtomicBool::new(false));
    let gives_up = gave_up.clone();
    let is_interrupted = move || {
        // Another program may have used the space that was claimed.
        if can_wait && DiskSpace::of(&dir).is_some_and(DiskSpace::is_nearly_full) {
            gives_up.store(true, Ordering::Relaxed);
        }
        gives_up.load(Ordering::Relaxed) || is_closing.load(Ordering::Relaxed)
    };
    let built = match shared.snapshots.build(&path, &shared.throttle, is_interrupted) {
        Ok(built) => built,
        Err(_) if gave_up.load(Ordering::Relaxed) => return Ok(None),
        Err(error) if can_wait && is_disk_full(&chain(&error)) => return Ok(None),
        Err(error) => return Err(error),
    };
    state::sync(&path, &shared.throttle)?;
    shared.snapshot_times.lock().count(started.elapsed().as_micros() as u64);
    Ok(Some(built))
}

/// Runs `step` on a thread that may block.
async fn on_disk<T: Send + 'static>(
    shared: &Arc<Shared>,
    step: impl FnOnce(&Shared) -> Result<T, StoreError> + Send + 'static,
) -> io::Result<T> {
    let shared = shared.clone();
    // openraft stops the group on any error, so mark the replica as failed.
    let run = move || {
        step(&shared).inspect_err(|error| {
            if !shared.is_closing() {
                shared.fail(error)
            }
        })
    };
    Ok(Runtime::spawn_blocking(run).await??)
}
