//! [`MemoryView`]: the part of a shard's state that can be read without disk I/O.

use std::sync::Arc;

use aspen_core::state::Header;
use aspen_core::two_phase::Locks;

use crate::buffer::{LiveState, OverlayView};
use crate::memtable::{Memtables, RecordCache};
use crate::types::LogId;

/// The memtables and cached records as of one batch.
pub struct MemoryView {
    pub memtables: Memtables,
    pub cache: RecordCache,
    /// The memtables have the writes of the entries after `flushed`, up to `applied`.
    pub flushed: Option<LogId>,
    pub applied: Option<LogId>,
    pub header: Header,
    pub locks: Arc<Locks>,
    /// See [`LiveState::generation`].
    pub generation: (u64, u64),
}

impl MemoryView {
    pub fn new(live: &LiveState) -> Self {
        Self {
            memtables: live.memtables(),
            cache: live.cache.clone(),
            flushed: live.flushed(),
            applied: live.status.applied,
            header: live.status.header,
            locks: live.locks.clone(),
            generation: live.generation(),
        }
    }

    /// Returns a view on which every read that needs the file fails.
    pub fn view(&self) -> OverlayView<'_> {
        let cache = Some((&self.cache, self.header.revision));
        let owned = self.header.ownership();
        OverlayView {
            batch: None,
            memtables: &self.memtables,
            cache,
            db: None,
            file_applied: None,
            owned,
        }
    }
}
