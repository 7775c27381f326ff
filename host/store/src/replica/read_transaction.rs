//! A read of a shard's state as of one batch, which combines a SQLite transaction on the state file
//! with the memtables.
//!
//! Guarantees that all reads see one revision. The memtables are captured after the transaction
//! begins. If no flush completed between those two steps, the memtables hold every write after the
//! file's last entry. After a snapshot is installed, the next transaction uses the new file.

use aspen_core::state::Header;
use aspen_core::sync::Mutex;
use aspen_core::view::HostError;
use rusqlite::Connection;

use super::memory_view::MemoryView;
use crate::buffer::{LiveState, OverlayView};
use crate::state::{self, PROGRESS, Progress, StateFile, StateFileError};
use crate::types::LogId;

/// A connection with an open read transaction, and the memtables layered over its state file.
pub struct ReadTransaction {
    /// The sequence number of the state file.
    number: u64,
    db: Connection,
    /// The last entry in the state file.
    reached: Option<LogId>,
    pub memory: MemoryView,
}

impl ReadTransaction {
    /// Begins a read of the live state, reusing the `kept` connection if it is open on the current
    /// state file.
    pub fn begin(
        live: &Mutex<LiveState>,
        kept: impl Fn(&StateFile) -> Option<Connection>,
    ) -> Result<Self, HostError> {
        let (file, db, reached, live) = loop {
            let before = live.lock();
            let file = before.file.clone();
            let flushed = before.flushed();
            let cache_bytes = before.memory.reader_cache_limit();
            drop(before);
            let started = begin_on(&file, kept(&file), cache_bytes);
            let live = live.lock();
            let error = match started {
                // The WAL of a replaced file may have been deleted before the transaction began.
                _ if live.file != file => continue,
                Ok((db, reached)) if reached >= live.flushed() => break (file, db, reached, live),
                Ok((_, reached)) if reached >= flushed => continue,
                Ok(_) => StateFileError::Content { what: "the last flush" },
                Err(error) => error,
            };
            return Err(HostError::new("starting a read", error));
        };
        Ok(Self { number: file.number, db, reached, memory: MemoryView::new(&live) })
    }

    /// Returns the state as of the transaction.
    pub fn view(&self) -> OverlayView<'_> {
        OverlayView { db: Some(&self.db), ..self.memory.view() }
    }

    /// Like [`Self::view`], for reads that are likely to be repeated.
    pub fn caching_view(&self) -> OverlayView<'_> {
        OverlayView { file_applied: self.reached.map(|entry| entry.index), ..self.view() }
    }

    /// Returns the state header as of the transaction.
    pub fn header(&self) -> Header {
        self.memory.header
    }

    /// Returns the connection, which sees only the state file and not the memtables.
    pub fn db(&self) -> &Connection {
        &self.db
    }

    /// Returns the last entry in the state file.
    pub fn reached(&self) -> Option<LogId> {
        self.reached
    }

    /// Returns the state file's number, and the connection with its open transaction.
    pub fn into_connection(self) -> (u64, Connection) {
        (self.number, self.db)
    }
}

/// Begins a transaction and also returns the last applied entry recorded in the file.
fn begin_on(
    file: &StateFile,
    kept: Option<Connection>,
    cache_bytes: u64,
) -> Result<(Connection, Option<LogId>), StateFileError> {
    let db = match kept {
        Some(db) => db,
        None => {
            let db = state::open_read_only(&file.path)?;
            state::set_cache_size(&db, cache_bytes)?;
            db
        }
    };
    db.prepare_cached("BEGIN")?.execute([])?;
    let Progress { applied, .. } = state::get(&db, PROGRESS)?;
    Ok((db, applied))
}
