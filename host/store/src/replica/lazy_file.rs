//! [`LazyFile`]: the state file beneath a [`MemoryView`], opened by the first read that needs it.
//!
//! Guarantees that the file has no entry later than the view's. If a flush or a snapshot has
//! overtaken the view, the read fails, and its caller starts again from a newer one.

use std::cell::{Cell, OnceCell};

use aspen_core::view::HostError;
use rusqlite::Connection;

use super::memory_view::MemoryView;
use super::shared::Shared;
use crate::buffer::FileSource;
use crate::types::LogId;

/// A read transaction that has possibly not begun.
pub struct LazyFile<'a> {
    shared: &'a Shared,
    /// The state's number in the record cache, which changes when a snapshot is installed.
    state: u64,
    flushed: Option<LogId>,
    applied: Option<LogId>,
    open: OnceCell<OpenFile>,
    is_outdated: Cell<bool>,
}

struct OpenFile {
    /// The sequence number of the state file.
    number: u64,
    db: Connection,
    /// The last entry in the state file.
    reached: Option<LogId>,
}

impl<'a> LazyFile<'a> {
    pub fn new(shared: &'a Shared, memory: &MemoryView) -> Self {
        Self {
            shared,
            state: memory.generation.0,
            flushed: memory.flushed,
            applied: memory.applied,
            open: OnceCell::new(),
            is_outdated: Cell::new(false),
        }
    }

    /// Returns true if a read has failed because the file is newer than the view.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated.get()
    }

    /// Ends the transaction, if it has begun.
    pub fn end(self) -> Result<(), HostError> {
        match self.open.into_inner() {
            Some(OpenFile { number, db, .. }) => self.shared.end_transaction(number, db),
            None => Ok(()),
        }
    }
}

impl FileSource for LazyFile<'_> {
    fn connection(&self) -> Result<&Connection, HostError> {
        if let Some(open) = self.open.get() {
            return Ok(&open.db);
        }
        let transaction = self.shared.begin_read()?;
        let reached = transaction.reached();
        if transaction.memory.generation.0 != self.state || reached > self.applied {
            self.is_outdated.set(true);
            self.shared.end_read(transaction)?;
            return Err(HostError::new("starting a read", "the state file is newer than the view"));
        }
        // The transaction's own memtables are dropped, so that apply can merge into them.
        let (number, db) = transaction.into_connection();
        Ok(&self.open.get_or_init(|| OpenFile { number, db, reached }).db)
    }

    fn is_ahead(&self) -> bool {
        self.open.get().is_some_and(|open| open.reached != self.flushed)
    }
}
