//! [`Context`]: what the virtual tables of one statement share.
//!
//! SQLite runs on a thread of its own, and blocks on the client. Guarantees that such a wait ends
//! when the statement is canceled, and that an error keeps its kind on its way through SQLite.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use aspen_client::Snapshot;
use aspen_core::sync::Mutex;
use rusqlite::Connection;
use tokio_real::runtime::Handle;
use tokio_real::sync::watch;

use crate::failure::Failure;

/// The advice for results that must be exact.
pub const EXACT_ALTERNATIVE: &str =
    "for exact results, use DuckDB or Polars on `aspen table export --arrow`";

/// The number of SQLite's instructions between checks for a cancellation.
const INSTRUCTIONS_PER_CHECK: i32 = 10_000;

/// The state of a running statement.
pub struct Context {
    pub snapshot: Snapshot,
    runtime: Handle,
    /// The statement is canceled when the sender is dropped.
    running: watch::Receiver<()>,
    failure: Mutex<Option<Failure>>,
    warnings: Mutex<BTreeSet<String>>,
    rows: AtomicU64,
    has_large_integers: AtomicBool,
}

impl Context {
    /// Must be called within the runtime.
    pub fn new(snapshot: Snapshot, running: watch::Receiver<()>) -> Context {
        let (failure, warnings, rows, has_large_integers) = Default::default();
        let runtime = Handle::current();
        Context { snapshot, runtime, running, failure, warnings, rows, has_large_integers }
    }

    /// Opens a private database, which spills to a temporary file. A cancellation interrupts it.
    pub fn database(&self) -> rusqlite::Result<Connection> {
        let mut database = Connection::open("")?;
        let running = self.running.clone();
        let is_canceled = move || running.has_changed().is_err();
        database.progress_handler(INSTRUCTIONS_PER_CHECK, Some(is_canceled))?;
        database.execute_batch("PRAGMA cache_size = -65536; PRAGMA journal_mode = OFF")?;
        Ok(database)
    }

    /// Waits for a request to the cluster.
    pub fn wait<T>(
        &self,
        request: impl Future<Output = Result<T, aspen_client::Error>>,
    ) -> Result<T, Failure> {
        let mut running = self.running.clone();
        self.runtime.block_on(async {
            tokio_real::select! {
                result = request => Ok(result?),
                _ = running.changed() => Err(canceled()),
            }
        })
    }

    /// Records why the statement fails, and returns the error that stops SQLite.
    pub fn fail(&self, failure: Failure) -> rusqlite::Error {
        let error = rusqlite::Error::ModuleError(failure.message.clone());
        self.failure.lock().get_or_insert(failure);
        error
    }

    /// Returns the failure that caused an error, or else the error.
    pub fn cause(&self, failure: Failure) -> Failure {
        if self.running.has_changed().is_err() {
            return canceled();
        }
        self.failure.lock().take().unwrap_or(failure)
    }

    /// Records a warning, unless it is known.
    pub fn warn(&self, warning: String) {
        self.warnings.lock().insert(warning);
    }

    pub fn take_warnings(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.warnings.lock())
    }

    /// Returns true if `u64` columns must have no affinity.
    pub fn has_large_integers(&self) -> bool {
        self.has_large_integers.load(Relaxed)
    }

    /// Removes the affinity of `u64` columns for the next run of the statement.
    pub fn expect_large_integers(&self) {
        self.has_large_integers.store(true, Relaxed);
    }

    /// Counts rows that have been read from the cluster.
    pub fn count(&self, rows: usize) {
        self.rows.fetch_add(rows as u64, Relaxed);
    }

    pub fn rows(&self) -> u64 {
        self.rows.load(Relaxed)
    }
}

fn canceled() -> Failure {
    Failure::other("the statement was canceled")
}

impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Failure {
        use rusqlite::Error::{SqlInputError, SqliteFailure};
        match error {
            SqliteFailure(_, Some(message)) if message == "integer overflow" => {
                Failure::usage(format!("an integer exceeds 64 bits; {EXACT_ALTERNATIVE}"))
            }
            SqlInputError { msg, .. } => Failure::usage(msg),
            SqliteFailure(code, _) if code.extended_code.get() != rusqlite::ffi::SQLITE_ERROR => {
                Failure::other(error)
            }
            error => Failure::usage(error),
        }
    }
}
