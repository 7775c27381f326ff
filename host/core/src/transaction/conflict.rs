//! [`ConflictError`]: a key that was not as a transaction expected; and the conflicts of one answer.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error_text::debug_is_text;
use crate::ids::{Revision, Version};
use crate::key::Key;
use crate::limits::{CONFLICTS_MAX, RESULTS_BYTES_MAX};
use crate::transaction::read_set::Expectation;
use crate::view::Record;

/// A key that was not as the transaction expected.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictError {
    pub key: Key,
    pub expected: Expectation,
    /// The present version and mod revision.
    pub actual: Actual,
    /// The present record, if it was asked for, exists, and fits: the records of one answer carry
    /// [`crate::limits::RESULTS_BYTES_MAX`] bytes at most.
    pub record: Option<Record>,
}

debug_is_text!(ConflictError);

/// The numbers of a key without its value. Both are 0 if the key is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actual {
    pub version: Version,
    /// The revision that last wrote it.
    pub mod_revision: Revision,
}

/// The conflicts of one answer, within its limits.
#[derive(Debug)]
pub struct Conflicts {
    found: Vec<ConflictError>,
    /// Bytes of keys and values for which the answer still has room.
    room: usize,
}

impl Default for Conflicts {
    fn default() -> Conflicts {
        Conflicts { found: vec![], room: RESULTS_BYTES_MAX }
    }
}

impl Conflicts {
    /// Adds a conflict, without its record if the record does not fit any more.
    pub fn add(&mut self, mut conflict: ConflictError) {
        if self.found.len() >= CONFLICTS_MAX {
            return;
        }
        let key = conflict.key.as_bytes().len();
        let bytes =
            conflict.record.as_ref().map_or(0, |record| key + record.value.as_bytes().len());
        match bytes <= self.room {
            true => self.room -= bytes,
            false => conflict.record = None,
        }
        self.found.push(conflict);
    }

    /// Returns the conflicts, in the order in which they came.
    pub fn into_found(self) -> Vec<ConflictError> {
        self.found
    }
}

impl fmt::Display for ConflictError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {}: expected {}", self.key, self.expected)?;
        match self.actual.version {
            Version::ABSENT => write!(f, ", is absent"),
            version => write!(
                f,
                ", is version {} of mod revision {}",
                version.get(),
                self.actual.mod_revision.get()
            ),
        }
    }
}

impl std::error::Error for ConflictError {}

impl Actual {
    /// Returns the numbers of a record, or those of an absent key.
    pub fn of(record: Option<&Record>) -> Actual {
        match record {
            Some(record) => Actual { version: record.version, mod_revision: record.mod_revision },
            None => Actual { version: Version::ABSENT, mod_revision: Revision::default() },
        }
    }
}
