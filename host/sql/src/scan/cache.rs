//! [`TableCache`]: keeps the rows of a table that a statement reads several times.
//!
//! A self-join, a view that is used twice, a recursive query and a subquery that runs for each row
//! then fetch the table once. Guarantees a bounded size: a table that does not fit is read again.

use std::collections::HashMap;

use aspen_core::sync::Mutex;
use datafusion::arrow::array::RecordBatch;

#[derive(Debug)]
pub struct TableCache(Mutex<State>);

#[derive(Debug)]
struct State {
    free_bytes: usize,
    tables: HashMap<String, Entry>,
}

#[derive(Debug, Default)]
struct Entry {
    /// A bit for each column that some scan needs.
    wanted: u64,
    planned_scans: usize,
    has_been_read: bool,
    is_too_large: bool,
    /// All rows, and a bit for each of their columns.
    rows: Option<(Vec<RecordBatch>, u64)>,
}

/// The rows that a full scan has read so far.
pub struct Filling {
    /// A bit for each column that the scan must fetch.
    pub columns: u64,
    batches: Vec<RecordBatch>,
    bytes: usize,
}

impl TableCache {
    pub fn new(bytes: usize) -> TableCache {
        TableCache(Mutex::new(State { free_bytes: bytes, tables: HashMap::new() }))
    }

    /// Records that a plan has a scan of these columns.
    pub fn expect(&self, table: &str, columns: u64) {
        let mut state = self.0.lock();
        let entry = state.tables.entry(table.into()).or_default();
        entry.wanted |= columns;
        entry.planned_scans += 1;
    }

    /// Returns all rows of a table and a bit for each of their columns, if those include `columns`.
    pub fn get(&self, table: &str, columns: u64) -> Option<(Vec<RecordBatch>, u64)> {
        let state = self.0.lock();
        let rows = state.tables.get(table)?.rows.as_ref();
        rows.filter(|(_, cached)| columns & !cached == 0).cloned()
    }

    /// Starts a full scan. Returns `None` if its rows are not worth keeping.
    pub fn start(&self, table: &str) -> Option<Filling> {
        let mut state = self.0.lock();
        let entry = state.tables.get_mut(table)?;
        let is_repeated = entry.planned_scans > 1 || entry.has_been_read;
        entry.has_been_read = true;
        let filling = Filling { columns: entry.wanted, batches: vec![], bytes: 0 };
        (is_repeated && !entry.is_too_large).then_some(filling)
    }

    /// Adds rows to a scan. Returns `None` if they do not fit.
    pub fn add(&self, table: &str, mut filling: Filling, batch: &RecordBatch) -> Option<Filling> {
        let mut state = self.0.lock();
        let bytes = batch.get_array_memory_size() + size_of::<RecordBatch>();
        if bytes > state.free_bytes {
            state.free_bytes += filling.bytes;
            state.tables.get_mut(table)?.is_too_large = true;
            return None;
        }
        state.free_bytes -= bytes;
        filling.bytes += bytes;
        filling.batches.push(batch.clone());
        Some(filling)
    }

    /// Keeps the rows of a scan that has reached the end of its table.
    pub fn finish(&self, table: &str, filling: Filling) {
        if let Some(entry) = self.0.lock().tables.get_mut(table) {
            entry.rows = Some((filling.batches, filling.columns));
        }
    }
}
