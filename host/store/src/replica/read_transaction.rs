//! A read of a shard's state as of one batch, which combines a SQLite transaction on the state file
//! with the memtables.
//!
//! Guarantees that all reads see one revision. The memtables are captured after the transaction
//! begins. If no flush completed between those two steps, the memtables hold every write after the
//! file's last entry. After a snapshot is installed, the next transaction uses the new file.

use std::sync::Arc;

use aspen_core::state::Header;
use aspen_core::sync::Mutex;
use aspen_core::two_phase::Locks;
use aspen_core::view::HostError;
use rusqlite::Connection;

use crate::buffer::{LiveState, OverlayView};
use crate::memtable::{Memtables, RecordCache};
use crate::state::{self, PROGRESS, Progress, StateFile, StateFileError};
use crate::types::LogId;

/// A connection with an open read transaction, and the memtables layered over its state file.
pub struct ReadTransaction {
    /// The sequence number of the state file.
    number: u64,
    db: Connection,
    memtables: Memtables,
    cache: RecordCache,
    header: Header,
    pub locks: Arc<Locks>,
}

impl ReadTransaction {
    /// Begins a read of the live state, reusing the `kept` connection if it is open on the current
    /// state file.
    pub fn begin(
        live: &Mutex<LiveState>,
        kept: impl Fn(&StateFile) -> Option<Connection>,
    ) -> Result<Self, HostError> {
        let file = live.lock().file.clone();
        let started = begin_on(&file, kept(&file));
        let live = live.lock();
        // The file may have been replaced before the transaction began. Its WAL may then already be
        // deleted, and the transaction would see stale data.
        let (file, db) = match started {
            Ok((db, reached)) if live.file == file && reached >= live.flushed() => (file, db),
            // Retry while holding the lock, which blocks concurrent changes.
            _ => {
                let file = live.file.clone();
                let started = begin_on(&file, kept(&file));
                let (db, _) = started.map_err(|error| HostError::new("starting a read", error))?;
                (file, db)
            }
        };
        let number = file.number;
        let memtables = live.memtables();
        let header = live.status.header;
        Ok(Self {
            number,
            db,
            memtables,
            cache: live.cache.clone(),
            header,
            locks: live.locks.clone(),
        })
    }

    /// Returns the state as of the transaction.
    pub fn view(&self) -> OverlayView<'_> {
        let cache = Some((&self.cache, self.header.revision));
        OverlayView { batch: None, memtables: &self.memtables, cache, db: Some(&self.db) }
    }

    /// Returns the state header as of the transaction.
    pub fn header(&self) -> Header {
        self.header
    }

    /// Returns the connection, which sees only the state file and not the memtables.
    pub fn db(&self) -> &Connection {
        &self.db
    }

    /// Ends the transaction. Returns the state file's number and the connection, which can be
    /// reused.
    pub fn end(self) -> Result<(u64, Connection), HostError> {
        let end = self.db.prepare_cached("COMMIT").and_then(|mut end| end.execute([]));
        end.map_err(|error| HostError::new("ending a read", error))?;
        Ok((self.number, self.db))
    }
}

/// Begins a transaction and also returns the last applied entry recorded in the file.
fn begin_on(
    file: &StateFile,
    kept: Option<Connection>,
) -> Result<(Connection, Option<LogId>), StateFileError> {
    let db = match kept {
        Some(db) => db,
        None => state::open_read_only(&file.path)?,
    };
    db.prepare_cached("BEGIN")?.execute([])?;
    let Progress { applied, .. } = state::get(&db, PROGRESS)?;
    Ok((db, applied))
}
