//! [`ConflictError`]: a key that failed validation, and the list of conflicts in a response.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error_text::debug_is_text;
use crate::ids::{Revision, Version};
use crate::key::Key;
use crate::limits::{CONFLICTS_MAX, RESULTS_BYTES_MAX};
use crate::transaction::read_set::Expectation;
use crate::view::Record;

/// A key that did not meet the transaction's expectation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictError {
    pub key: Key,
    pub expected: Expectation,
    /// The current version and mod revision.
    pub actual: Actual,
    /// The current record, if it was requested, exists and fits within the response's limit of
    /// [`crate::limits::RESULTS_BYTES_MAX`] bytes.
    pub record: Option<Record>,
}

debug_is_text!(ConflictError);

/// A key's version and mod revision. Both are 0 if the key is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actual {
    pub version: Version,
    /// The revision at which the key was last written.
    pub mod_revision: Revision,
}

/// A bounded list of conflicts for one response.
#[derive(Debug)]
pub struct Conflicts {
    found: Vec<ConflictError>,
    /// The remaining capacity for keys and values, in bytes.
    space: usize,
}

impl Default for Conflicts {
    fn default() -> Conflicts {
        Conflicts { found: vec![], space: RESULTS_BYTES_MAX }
    }
}

impl Conflicts {
    /// Adds a conflict, omitting its record if there is not enough space left.
    pub fn add(&mut self, mut conflict: ConflictError) {
        if self.found.len() >= CONFLICTS_MAX {
            return;
        }
        let key = conflict.key.as_bytes().len();
        let bytes =
            conflict.record.as_ref().map_or(0, |record| key + record.value.as_bytes().len());
        if bytes <= self.space {
            self.space -= bytes
        } else {
            conflict.record = None
        }
        self.found.push(conflict);
    }

    /// Returns the conflicts in insertion order.
    pub fn into_found(self) -> Vec<ConflictError> {
        self.found
    }
}

impl fmt::Display for ConflictError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {}: expected {}", self.key, self.expected)?;
        match self.actual.version {
            Version::ABSENT => write!(f, ", found no key"),
            version => write!(
                f,
                ", found version {} at mod revision {}",
                version.get(),
                self.actual.mod_revision.get()
            ),
        }
    }
}

impl std::error::Error for ConflictError {}

impl Actual {
    /// Returns the version and mod revision of a record or an absent key.
    pub fn of(record: Option<&Record>) -> Actual {
        match record {
            Some(record) => Actual { version: record.version, mod_revision: record.mod_revision },
            None => Actual { version: Version::ABSENT, mod_revision: Revision::default() },
        }
    }
}
