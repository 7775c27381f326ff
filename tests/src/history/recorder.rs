//! A log that concurrent clients write their transactions to, with a logical clock.
//!
//! Guarantees that a transaction's recorded interval contains its actual execution: the start is
//! recorded before anything is sent, and the end after the outcome arrives. The clock advances by
//! one tick per event, which captures real-time order within a process. If a task is dropped, its
//! transaction is recorded with an unknown outcome and the attempted writes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::history::{History, Operation, Outcome, Transaction};

/// Collects a history. Cheap to clone; clones write to one log.
#[derive(Clone, Debug)]
pub struct Recorder {
    log: Arc<Log>,
}

#[derive(Debug)]
struct Log {
    shards: u16,
    clock: AtomicU64,
    transactions: Mutex<Vec<Transaction>>,
}

/// An in-flight transaction.
#[derive(Debug)]
#[must_use = "canceled immediately; its outcome is unknown"]
pub struct Running {
    log: Arc<Log>,
    process: u64,
    invoked: u64,
    /// The operations that may have been applied, in case no outcome is reported.
    attempt: Vec<Operation>,
    is_ended: bool,
}

impl Recorder {
    /// Creates an empty log for a cluster of this many shards.
    pub fn new(shards: u16) -> Self {
        let transactions = Mutex::new(vec![]);
        Self { log: Arc::new(Log { shards, clock: AtomicU64::new(1), transactions }) }
    }

    /// Begins a transaction for client `process`. Call this before sending any request.
    pub fn begin(&self, process: u64) -> Running {
        let log = self.log.clone();
        Running { process, invoked: log.tick(), log, attempt: vec![], is_ended: false }
    }

    /// Returns the last transaction of a client.
    pub fn last(&self, process: u64) -> Option<Transaction> {
        let transactions = self.log.lock();
        transactions.iter().rev().find(|transaction| transaction.process == process).cloned()
    }

    /// Returns all finished transactions, in completion order.
    pub fn history(&self) -> History {
        History { shards: self.log.shards, reshards: vec![], transactions: self.log.lock().clone() }
    }
}

impl Running {
    /// Records a request before it is sent, because it may be applied even if no response arrives.
    pub fn attempt(&mut self, operations: Vec<Operation>) {
        self.attempt = operations;
    }

    /// Records the outcome, along with all reads and writes.
    pub fn end(mut self, outcome: Outcome, operations: Vec<Operation>) {
        self.write(outcome, operations);
    }

    fn write(&mut self, outcome: Outcome, operations: Vec<Operation>) {
        self.is_ended = true;
        let (process, invoked) = (self.process, self.invoked);
        let mut transactions = self.log.lock();
        let completed = self.log.tick();
        transactions.push(Transaction { process, invoked, completed, outcome, operations });
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.is_ended {
            let attempt = std::mem::take(&mut self.attempt);
            self.write(Outcome::Unknown, attempt);
        }
    }
}

impl Log {
    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// The log is append-only, so a client's panic cannot corrupt it.
    fn lock(&self) -> MutexGuard<'_, Vec<Transaction>> {
        self.transactions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
