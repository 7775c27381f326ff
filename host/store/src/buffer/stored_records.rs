//! [`StoredRecords`]: how apply reads a key that is in no memtable.
//!
//! Guarantees the same result as the state file. A value is valid for one batch, because no flush
//! begins during a batch.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::key::Key;
use aspen_core::view::{HostError, Record};

use super::file_source::FileSource;
use super::read_latency::ReadLatency;
use crate::memtable::{Memtable, RecordCache};
use crate::state::SqliteView;

/// Maximum number of empty ranges that are remembered: the inserts of several full calls.
const GAPS_MAX: usize = 4096;

/// Reads the records of a state file through the record cache.
pub struct StoredRecords {
    /// This must be the same handle that the live state uses.
    pub cache: RecordCache,
    latency: Arc<ReadLatency>,
    /// Ranges that were found empty in the file, from an absent key to the next stored one. An
    /// insert looks its key up twice, and adjacent inserts fall into the same gap.
    gaps: RefCell<BTreeMap<Key, Option<Key>>>,
}

/// Why a record is read.
#[derive(Clone, Copy, PartialEq)]
pub enum Access {
    Read,
    /// The record is about to be replaced, so it is not worth caching.
    Write,
}

impl StoredRecords {
    pub fn new(cache: RecordCache, latency: Arc<ReadLatency>) -> Self {
        Self { cache, latency, gaps: RefCell::default() }
    }

    /// Forgets what the last batch has learned about the file.
    pub fn clear(&mut self) {
        self.gaps.get_mut().clear();
    }

    /// Returns the file's record of a key. `prefetched` has records that were already read from it.
    pub fn get(
        &self,
        key: &Key,
        access: Access,
        prefetched: Option<&Memtable>,
        file: &dyn FileSource,
    ) -> Result<Option<Record>, HostError> {
        if self.is_in_gap(key) {
            return Ok(None);
        }
        if let Some(record) = self.cache.get(key) {
            return Ok(Some(record));
        }
        let record = match prefetched.and_then(|records| records.get(key)) {
            Some(record) => record.clone(),
            None => self.read_file(key, file)?,
        };
        if access == Access::Read
            && let Some(record) = &record
        {
            self.cache.insert(key, record);
        }
        Ok(record)
    }

    fn is_in_gap(&self, key: &Key) -> bool {
        match self.gaps.borrow().range::<Key, _>(..=key).next_back() {
            Some((_, Some(end))) => key < end || is_injected(Bug::WideGap) && key == end,
            Some((_, None)) => true,
            None => false,
        }
    }

    fn read_file(&self, key: &Key, file: &dyn FileSource) -> Result<Option<Record>, HostError> {
        let file = SqliteView(file.connection()?);
        let next = match self.latency.measure(|| file.seek(key))? {
            Ok(record) => return Ok(Some(record)),
            Err(next) => next,
        };
        let mut gaps = self.gaps.borrow_mut();
        if gaps.len() >= GAPS_MAX {
            gaps.clear();
        }
        gaps.insert(key.clone(), next);
        Ok(None)
    }
}
