//! Building a snapshot of one shard.
//!
//! A snapshot is a copy of the state file, taken after flushing all applied entries. openraft
//! purges the entries that a snapshot covers. A snapshot is therefore reported as built only after
//! its state is confirmed (`snapshot/confirmation.rs`) and those entries are durable in both the
//! snapshot and the live file.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Instant;

use openraft::LogIdOptionExt;
use openraft::async_runtime::AsyncRuntime;
use openraft::storage::RaftSnapshotBuilder;

use super::worker_handle::WorkerHandle;
use crate::error::StoreError;
use crate::replica::{ApplyRequest, Shared};
use crate::runtime::Runtime;
use crate::snapshot::{Snapshot, SnapshotFile};
use crate::space::SpaceClaim;
use crate::state;
use crate::types::TypeConfig;

/// Builds a snapshot of one shard.
pub struct SnapshotBuilder {
    pub(super) handle: Weak<WorkerHandle>,
    /// True if Raft is blocked waiting for this snapshot. Otherwise, building the snapshot is
    /// throttled.
    pub(super) is_awaited: bool,
    pub(super) _claim: Option<SpaceClaim>,
}

impl SnapshotBuilder {
    fn handle(&self) -> io::Result<Arc<WorkerHandle>> {
        self.handle.upgrade().ok_or_else(|| io::Error::other("the replica was closed"))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let handle = self.handle()?;
        let shared = handle.shared.clone();
        let boost = self.is_awaited.then(|| shared.throttle.boost());
        let copying = shared.copying.lock().await;
        let started = shared.snapshot_due.started();
        let applied_before = shared.live.lock().status.applied;
        handle.request(|done| ApplyRequest::Flush { done }).await??;
        let copy = |shared: &Shared| {
            let (path, started) = (shared.live.lock().file.path.clone(), Instant::now());
            let built =
                shared.snapshots.build(&path, &shared.throttle, shared.is_closing.clone())?;
            state::sync(&path, &shared.throttle)?;
            shared.snapshot_times.lock().count(started.elapsed().as_micros() as u64);
            Ok(built)
        };
        let built = on_disk(&shared, copy).await?;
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

/// Runs `step` on a thread that may block.
async fn on_disk(
    shared: &Arc<Shared>,
    step: impl FnOnce(&Shared) -> Result<Snapshot, StoreError> + Send + 'static,
) -> io::Result<Snapshot> {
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
