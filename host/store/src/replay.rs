//! Offline replay of a shard's log, to inspect the effect of an entry.
//!
//! Guarantees that the entry is replayed against the same state as when it was first applied. The
//! state is rebuilt in the caller's directory from the replica's snapshot, or from scratch if the
//! log is complete. The replica's own files are not modified, and entries are applied by the same
//! function as in the apply worker. A panic in an entry becomes an error. Out of scope: entries
//! that precede the snapshot.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use aspen_core::apply::{AppliedEntry, apply};
use aspen_core::entry::Entry;
use aspen_core::function::Functions;
use aspen_core::ids::LayoutId;
use aspen_core::panic::catch;
use aspen_core::state::{Header, Resident, State};
use aspen_core::sync::Mutex;
use aspen_core::view::{HostError, View};

use crate::apply::{StateConfig, apply_entry};
use crate::buffer::{BufferedState, LiveState};
use crate::error::{StoreError, chain, state_error};
use crate::limits::MEMTABLE_BYTES_MAX;
use crate::recovery;
use crate::snapshot::{self, Snapshots};
use crate::state::{Owner, SqliteState, StateFile};
use crate::throttle::IoThrottle;
use crate::types::{LogId, RaftEntry};

/// The state that entries are replayed into.
pub struct Replay {
    state: BufferedState,
    file: SqliteState,
    live: Arc<Mutex<LiveState>>,
    generation: LayoutId,
}

impl Replay {
    /// Starts a replay from the snapshot in directory `from`. `config` must specify an empty
    /// directory, and its `purged` field is ignored.
    pub fn open(from: &Path, config: StateConfig) -> Result<Replay, StoreError> {
        let StateConfig { dir, shard, router, generation, identity, .. } = config;
        let owner = Owner { identity, shard };
        let none = StateFile::new(&dir, 0);
        let file = match snapshot::current(from)? {
            Some(snapshot) => {
                snapshot.snapshot.verify()?;
                recovery::install(&snapshot, &owner, &none)?
            }
            None => recovery::create(none.next(), &owner, router)?,
        };
        Self::of(file, generation)
    }

    /// Resumes from the state in `config.dir`, as a restarting replica would. The directory is
    /// modified, so it must be a copy. The change log is not needed and may be corrupt.
    pub fn resume(config: StateConfig) -> Result<Replay, StoreError> {
        let StateConfig { dir, shard, router, generation, identity, purged, .. } = config;
        let owner = Owner { identity, shard };
        let snapshots = Snapshots::open(&dir)?;
        Self::of(recovery::recover(&dir, &owner, router, purged, &snapshots, false)?, generation)
    }

    fn of(mut file: SqliteState, generation: LayoutId) -> Result<Replay, StoreError> {
        file.progress.begin_generation(generation);
        let live = Arc::new(Mutex::new(LiveState::new(&file, None, &Default::default())));
        let state = BufferedState::new(&mut file, live.clone())?;
        Ok(Replay { state, file, live, generation })
    }

    /// Returns the last applied entry.
    pub fn applied(&self) -> Option<LogId> {
        self.state.applied()
    }

    /// Applies the next Raft entry, calling `each` with the result of every Aspen entry in it.
    ///
    /// # Errors
    /// Fails if the entry causes a host fault or a panic. The state is then half updated, and must
    /// be dropped or [rolled back](Self::roll_back).
    pub fn apply(
        &mut self,
        functions: &dyn Functions,
        entry: RaftEntry,
        mut each: impl FnMut(Entry, AppliedEntry),
    ) -> io::Result<()> {
        let shard = self.file.owner.shard;
        let each = |_: &BufferedState, entry: &Entry, applied, _| each(entry.clone(), applied);
        self.in_batch(|state| apply_entry(state, functions, shard, entry, None, each))
    }

    /// Like [`Self::apply`], for an entry that the caller created rather than read from the log.
    pub fn apply_own(&mut self, functions: &dyn Functions, entry: &Entry) -> io::Result<()> {
        let shard = self.file.owner.shard;
        self.in_batch(|state| apply(state, functions, shard, entry).map(drop))
    }

    fn in_batch(
        &mut self,
        work: impl FnOnce(&mut BufferedState) -> Result<(), HostError>,
    ) -> io::Result<()> {
        let state = &mut self.state;
        let result = catch(|| {
            state.begin();
            work(&mut *state)?;
            state.commit()
        });
        match result {
            Ok(applied) => applied.map_err(|fault| io::Error::other(chain(&fault))),
            Err(message) => Err(io::Error::other(format!("internal error: {message}"))),
        }
    }

    /// Returns to the state of the last flush.
    pub fn roll_back(&mut self) -> Result<(), StoreError> {
        let current = &self.file.file;
        let opened = SqliteState::open(current, false);
        let mut file = opened.map_err(state_error("opening", &current.path))?;
        file.pins = self.file.pins.clone();
        *self = Self::of(file, self.generation)?;
        Ok(())
    }

    /// Flushes if the applied entries use too much memory.
    pub fn flush_if_full(&mut self) -> io::Result<()> {
        if self.state.unwritten_bytes() >= MEMTABLE_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    /// Moves the applied entries from memory to the file.
    pub fn flush(&mut self) -> io::Result<()> {
        let flush = self.state.flush();
        self.file.write(&flush, &IoThrottle::unlimited())?;
        self.live.lock().end_flush(flush.progress.applied);
        Ok(())
    }

    /// Reads the state.
    pub fn read<R>(&mut self, read: impl FnOnce(&dyn View, &Resident) -> R) -> io::Result<R> {
        self.state.begin();
        let found = read(&self.state, self.state.resident());
        self.state.commit().map_err(|fault| io::Error::other(chain(&fault)))?;
        Ok(found)
    }

    pub fn header(&self) -> Header {
        self.state.header()
    }

    pub fn resident(&self) -> &Resident {
        self.state.resident()
    }

    /// Returns true if `node` is a voter as of the last applied entry.
    pub fn has_voter(&self, node: u64) -> bool {
        let configs = self.state.membership().membership().get_joint_config();
        configs.iter().any(|voters| voters.contains(&node))
    }

    /// Returns true if `nodes` are a quorum of the voters as of the last applied entry.
    pub fn has_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        let configs = self.state.membership().membership().get_joint_config();
        let is_majority = |all: &BTreeSet<u64>| 2 * all.intersection(nodes).count() > all.len();
        !configs.is_empty() && configs.iter().all(is_majority)
    }
}
