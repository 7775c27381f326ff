//! Applying a shard's log once more, apart from the node, to see the effect of an entry.
//!
//! Promises the state that the replica had before the entry. It is made in the caller's folder, from the
//! replica's snapshot, or from nothing if the log is complete; the replica's own files are only read.
//! Entries are applied by the function that the apply worker uses.
//! Leaves out the entries before the snapshot: only the snapshot is left of them.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use aspen_core::apply::{AppliedEntry, apply};
use aspen_core::function::Functions;
use aspen_core::placement::ShardRouter;
use aspen_core::protocol::Entry;
use aspen_core::state::{Header, Resident, State};
use aspen_core::view::View;
use snafu::ResultExt;

use crate::apply::{StateConfig, apply_entry};
use crate::buffer::{BufferedState, LiveState};
use crate::error::{StateStorageSnafu, StoreError, chain};
use crate::files::Hurry;
use crate::limits::MEMTABLE_BYTES_MAX;
use crate::recovery::{self, OpenState};
use crate::snapshot::{self, Snapshots};
use crate::state::{Owner, SqliteState, StateFileError};
use crate::sync::lock;
use crate::types::{LogId, RaftEntry};

/// A state that entries are applied to again.
pub struct Replay {
    state: BufferedState,
    file: SqliteState,
    live: Arc<Mutex<LiveState>>,
    owner: Owner,
    router: ShardRouter,
    /// Somebody waits for the replay.
    _hurry: Hurry,
}

impl Replay {
    /// Begins after the snapshot in folder `from`. `config` names an empty folder; its `purged` has no
    /// effect.
    pub fn open(from: &Path, config: StateConfig) -> Result<Replay, StoreError> {
        let StateConfig { dir, shard, router, identity, .. } = config;
        let owner = Owner { identity, shard };
        let opened = recovery::begin_anew(&dir, &owner, snapshot::current(from).as_ref())?;
        Self::of(opened, owner, router)
    }

    /// Continues the state in `config.dir`, as a start of its replica would. The directory is
    /// modified, so it must be a copy.
    pub fn resume(config: StateConfig) -> Result<Replay, StoreError> {
        let StateConfig { dir, shard, router, identity, purged } = config;
        let (owner, snapshots) = (Owner { identity, shard }, Snapshots::open(&dir)?);
        Self::of(recovery::recover(&dir, &owner, purged, &snapshots)?, owner, router)
    }

    fn of(opened: OpenState, owner: Owner, router: ShardRouter) -> Result<Replay, StoreError> {
        let mut file = opened.state;
        let live = Arc::new(Mutex::new(LiveState::new(opened.file, &file, None)));
        let state = BufferedState::new(&mut file, live.clone());
        let state = state.map_err(StateFileError::into_sqlite);
        let path = file.path();
        let state = state.context(StateStorageSnafu { what: "opening", path })?;
        Ok(Replay { state, file, live, owner, router, _hurry: Hurry::begin() })
    }

    /// Returns the last applied entry.
    pub fn applied(&self) -> Option<LogId> {
        self.state.applied()
    }

    /// Applies the next entry. Calls `each` after each entry of Aspen in it, with the result.
    pub fn apply(
        &mut self,
        functions: &dyn Functions,
        entry: RaftEntry,
        mut each: impl FnMut(Entry, AppliedEntry),
    ) -> io::Result<()> {
        self.state.begin();
        let (shard, router) = (self.owner.shard, self.router);
        let each = |_: &BufferedState, entry, applied| each(entry, applied);
        let applied = apply_entry(&mut self.state, functions, shard, router, entry, each);
        applied.map_err(|fault| io::Error::other(chain(&fault)))?;
        self.state.commit().map_err(|fault| io::Error::other(chain(&fault)))?;
        if self.state.unwritten_bytes() >= MEMTABLE_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    /// Applies an entry that is in no log.
    pub fn apply_own(&mut self, functions: &dyn Functions, entry: &Entry) -> io::Result<()> {
        self.state.begin();
        let applied = apply(&mut self.state, functions, self.owner.shard, self.router, entry);
        applied.and_then(|_| self.state.commit()).map_err(|fault| io::Error::other(chain(&fault)))
    }

    /// Moves the applied entries from memory to the file.
    pub fn flush(&mut self) -> io::Result<()> {
        let flush = self.state.flush();
        self.file.write(&flush).map_err(|error| io::Error::other(chain(&error)))?;
        lock(&self.live).end_flush(flush.progress.applied);
        Ok(())
    }

    /// Reads the state.
    pub fn read<R>(&mut self, read: impl FnOnce(&dyn View, &Resident) -> R) -> io::Result<R> {
        self.state.begin();
        let found = read(self.state.view(), self.state.resident());
        self.state.commit().map_err(|fault| io::Error::other(chain(&fault)))?;
        Ok(found)
    }

    pub fn header(&self) -> Header {
        self.state.header()
    }

    pub fn resident(&self) -> &Resident {
        self.state.resident()
    }

    /// Returns true if `nodes` are a quorum of the voters as of the last applied entry.
    pub fn has_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        let configs = self.state.membership().membership().get_joint_config();
        let is_majority = |all: &BTreeSet<u64>| 2 * all.intersection(nodes).count() > all.len();
        !configs.is_empty() && configs.iter().all(is_majority)
    }
}
