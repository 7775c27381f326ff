//! [`ReadMeter`]: counts what a call reads.
//!
//! Guarantees that the counts depend only on the function and the data, so that a call exceeds its
//! limits on every execution path or on none.

use std::cell::Cell;

use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::{
    CALL_READ_BYTES_MAX, CALL_READ_KEYS_BYTES_MAX, CALL_READS_MAX, CALL_SCANNED_KEYS_MAX,
};
use aspen_core::view::{Components, HostError, Record, View};

/// The reads of one call.
#[derive(Default)]
pub(crate) struct ReadMeter {
    /// Gets and scans.
    reads: Cell<usize>,
    scanned_keys: Cell<usize>,
    key_bytes: Cell<usize>,
    record_bytes: Cell<usize>,
}

/// A view that reports to a meter.
pub(crate) struct MeteredView<'a> {
    pub inner: &'a dyn View,
    pub meter: &'a ReadMeter,
}

impl ReadMeter {
    /// Counts a scan before it starts, because its bounds can be large.
    pub(super) fn count_range(&self, range: &KeyRange) {
        self.count(range.start.len() + range.limit().len(), 0);
    }

    /// True if the reads exceed the limits of a call that may cross shards.
    pub(super) fn is_exceeded(&self) -> bool {
        self.reads.get() > CALL_READS_MAX
            || self.scanned_keys.get() > CALL_SCANNED_KEYS_MAX
            || self.key_bytes.get() > CALL_READ_KEYS_BYTES_MAX
            || self.record_bytes.get() > CALL_READ_BYTES_MAX
    }

    /// Returns the total size of the keys and range bounds that were read.
    pub(crate) fn key_bytes(&self) -> usize {
        self.key_bytes.get()
    }

    fn count(&self, key_bytes: usize, record_bytes: usize) {
        self.reads.update(|reads| reads + 1);
        self.count_bytes(key_bytes, record_bytes);
    }

    fn count_scanned(&self, key_bytes: usize, record_bytes: usize) {
        self.scanned_keys.update(|keys| keys + 1);
        self.count_bytes(key_bytes, record_bytes);
    }

    fn count_bytes(&self, key_bytes: usize, record_bytes: usize) {
        self.key_bytes.update(|bytes| bytes + key_bytes);
        self.record_bytes.update(|bytes| bytes + record_bytes);
    }
}

impl View for MeteredView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        let record = self.inner.get(key)?;
        let bytes = record.as_ref().map_or(0, |record| record.value.as_bytes().len());
        self.meter.count(key.as_bytes().len(), bytes);
        Ok(record)
    }

    fn prefetch(&self, keys: &[Key]) -> Result<(), HostError> {
        self.inner.prefetch(keys)
    }

    fn prefetch_ranges(&self, ranges: &[KeyRange], reverse: bool) -> Result<(), HostError> {
        self.inner.prefetch_ranges(ranges, reverse)
    }

    fn is_distributed(&self) -> bool {
        self.inner.is_distributed()
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        self.inner.scan(range, reverse, &mut |key, record| {
            let bytes = key.len() + record.value.as_bytes().len();
            let continues = visit(key, record);
            // The key at which a scan stops becomes a bound of the range to validate.
            self.meter.count_scanned(if continues { 0 } else { key.len() }, bytes);
            continues
        })
    }

    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        self.inner.scan_keys(range, reverse, &mut |key| {
            let continues = visit(key);
            self.meter.count_scanned(if continues { 0 } else { key.len() }, key.len());
            continues
        })
    }

    fn components(&self) -> &dyn Components {
        self.inner.components()
    }
}
