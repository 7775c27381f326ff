//! The data model of a history: transactions with their operations, results and timing.
//!
//! A single read or write is a transaction with one operation. Histories are serialized as JSON
//! lines (`stored.rs`) so that they can be saved and rechecked. That format is not stable.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// All client operations on a set of initially absent keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The number of shards, which determines which revisions are comparable.
    pub shards: u16,
    /// The other shard counts that the cluster had during the history.
    pub reshards: Vec<u16>,
    /// The transactions, in any order.
    pub transactions: Vec<Transaction>,
}

/// One transaction, as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The client's number, shown in reports.
    pub process: u64,
    /// The tick at which the transaction began, before any request was sent.
    pub invoked: u64,
    /// Tick at which the outcome arrived; meaningless if the outcome is unknown.
    pub completed: u64,
    /// The transaction's outcome.
    pub outcome: Outcome,
    /// The operations, in order. A read sees the transaction's own earlier writes.
    pub operations: Vec<Operation>,
}

/// The outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// All of the transaction's reads and writes took effect atomically.
    Committed {
        /// Each shard's revision after the transaction. Some shards may be omitted.
        revisions: BTreeMap<u16, u64>,
    },
    /// The transaction definitely had no effect. Its reads are individually valid but may not form
    /// a snapshot.
    Aborted,
    /// The transaction may have been applied, or may be applied later.
    Unknown,
}

/// One read or write of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// A read of one key.
    Get {
        key: String,
        /// The record that was found, if any.
        found: Option<Record>,
    },
    /// A read of all keys from `start` up to but excluding `end`, which may be unbounded.
    Scan {
        start: String,
        /// The exclusive upper bound.
        end: Option<String>,
        /// All keys that existed in the range.
        found: Vec<(String, Record)>,
    },
    /// A write of one key.
    Set {
        key: String,
        /// The value, which is unique among the writes to this key.
        value: String,
        /// The key's new version, if reported.
        version: Option<u64>,
    },
    /// A removal of one key.
    Delete {
        key: String,
        /// The deleted version, if reported; 0 if the key was absent.
        version: Option<u64>,
    },
}

/// A value as it was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub value: String,
    /// Number of writes since the key was created.
    pub version: u64,
    /// The revision that created the key.
    pub create_revision: u64,
    /// The revision that last wrote the key.
    pub mod_revision: u64,
}

impl Transaction {
    /// Creates an empty transaction that committed between two ticks.
    pub fn new(invoked: u64, completed: u64) -> Self {
        let outcome = Outcome::Committed { revisions: BTreeMap::new() };
        Self { process: 0, invoked, completed, outcome, operations: vec![] }
    }

    /// Returns the tick after which the transaction can have no further effect.
    pub fn end(&self) -> u64 {
        if self.outcome == Outcome::Unknown { u64::MAX } else { self.completed }
    }

    /// Returns true if the transaction completed before `other` began.
    pub fn is_before(&self, other: &Transaction) -> bool {
        self.end() < other.invoked
    }
}

impl Operation {
    /// Returns the key that this operation writes, if any.
    pub fn written(&self) -> Option<&str> {
        match self {
            Operation::Set { key, .. } | Operation::Delete { key, .. } => Some(key),
            Operation::Get { .. } | Operation::Scan { .. } => None,
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { value, version, create_revision, mod_revision } = self;
        write!(f, "{value:?} (v{version} r{mod_revision}, created r{create_revision})")
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Get { key, found: Some(record) } => write!(f, "get {key}: {record}"),
            Operation::Get { key, found: None } => write!(f, "get {key}: absent"),
            Operation::Scan { start, end, found } => {
                write!(f, "scan {start}..{}:", end.as_deref().unwrap_or(""))?;
                found.iter().try_for_each(|(key, record)| write!(f, " {key}={record}"))
            }
            Operation::Set { key, value, version: Some(version) } => {
                write!(f, "set {key} {value:?}: v{version}")
            }
            Operation::Set { key, value, version: None } => write!(f, "set {key} {value:?}"),
            Operation::Delete { key, version: Some(0) } => write!(f, "delete {key}: was absent"),
            Operation::Delete { key, version: Some(version) } => {
                write!(f, "delete {key}: was v{version}")
            }
            Operation::Delete { key, version: None } => write!(f, "delete {key}"),
        }
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "(process {}, ", self.process)?;
        match &self.outcome {
            Outcome::Committed { revisions } => {
                write!(f, "{}..{}, committed", self.invoked, self.completed)?;
                revisions
                    .iter()
                    .try_for_each(|(shard, revision)| write!(f, " s{shard}:r{revision}"))?;
            }
            Outcome::Aborted => write!(f, "{}..{}, aborted", self.invoked, self.completed)?,
            Outcome::Unknown => write!(f, "{}.., outcome unknown", self.invoked)?,
        }
        write!(f, ")")?;
        self.operations.iter().try_for_each(|operation| write!(f, "\n      {operation}"))
    }
}
