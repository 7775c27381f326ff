//! Replaces a state file with another replica's snapshot or with a compacted copy.

use snafu::ResultExt;

use super::worker::ApplyWorker;
use crate::buffer::{BufferedState, LiveState};
use crate::error::{StateStorageSnafu, StoreError};
use crate::files;
use crate::recovery;
use crate::replica::Shared;
use crate::snapshot::Snapshot;
use crate::state::{SqliteState, StateFile, StateFileError};
use crate::sync::lock;

impl ApplyWorker {
    /// Replaces the state with `snapshot`. Readers switch to the new file, and the old one is
    /// deleted once the new one is in place.
    pub(super) fn install(&mut self, snapshot: Snapshot) -> Result<(), StoreError> {
        let Shared { owner, snapshots, snapshot_due, live, .. } = &*self.shared;
        let current = lock(live).file.clone();
        let opened = recovery::install(&snapshot, owner, &current)?;
        snapshots.adopt(snapshot)?;
        snapshot_due.made(snapshot_due.begun());
        let (mut state, file) = (opened.state, opened.file);
        state.set_pins(snapshots.pins());
        let next = LiveState::new(file.clone(), &state, snapshots.last(), &lock(live).cache);
        let buffered = BufferedState::new(&mut state, live.clone());
        let buffered = buffered.map_err(StateFileError::into_sqlite);
        let path = &file.path;
        self.state = buffered.context(StateStorageSnafu { what: "opening", path })?;
        self.state.cache = next.cache.clone();
        *lock(live) = next;
        self.shared.changed.notify_one();
        self.shared.close_idle();
        // The old file is being discarded, so errors from closing it do not matter.
        drop(self.flusher.replace(state));
        files::remove_database(&current.path)
    }

    /// Switches to `file`, which contains all flushed data, and keeps the memtables. Readers also
    /// switch to the new file, and the flusher deletes the old file.
    pub(super) fn switch_to(
        &mut self,
        file: StateFile,
        old: Box<SqliteState>,
    ) -> Result<(), StoreError> {
        let opened = self.state.read_from(&file.path).map_err(StateFileError::into_sqlite);
        opened.context(StateStorageSnafu { what: "opening", path: &file.path })?;
        lock(&self.shared.live).file = file;
        self.shared.close_idle();
        self.flusher.remove(old);
        Ok(())
    }
}
