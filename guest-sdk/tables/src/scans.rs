//! [`Scans`]: an undo log of the keys that a call has added and removed while it iterates.
//!
//! Guarantees that an iterator sees the rows and index entries that existed when it started. A loop
//! that moves rows within an index, or inserts rows, thus visits each original row once (the
//! Halloween problem). Out of scope: the values, which are always current.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::error::TableError;
use crate::layout::{self, ROWS};
use crate::row::Row;
use crate::write::entries_of;

/// The iterators of one call. Time is measured in logged writes.
#[derive(Clone, Debug, Default)]
pub struct Scans {
    now: usize,
    /// The start time of each iterator, by the number that the function gave it.
    started: BTreeMap<usize, usize>,
    /// The prefixes of the rows and indexes that have an iterator.
    prefixes: BTreeSet<Vec<u8>>,
    /// The changes to each key, oldest first.
    undo: BTreeMap<Vec<u8>, Vec<Undo>>,
}

/// The state of a key before a write.
#[derive(Clone, Debug)]
pub(crate) struct Undo {
    time: usize,
    /// The key of the row that the key referred to, or `None` if it did not exist.
    pub row: Option<Vec<u8>>,
}

impl Scans {
    /// Starts an iterator unless it is known. Returns its start time if keys have changed since.
    pub(crate) fn start(&mut self, iterator: usize, prefix: &[u8]) -> Option<usize> {
        self.prefixes.insert(prefix.into());
        Some(*self.started.entry(iterator).or_insert(self.now)).filter(|time| *time < self.now)
    }

    /// Logs the write of the row at `key`.
    pub(crate) fn record(
        &mut self,
        key: &[u8],
        before: Option<&Row<'_>>,
        after: Option<&Row<'_>>,
    ) -> Result<(), TableError> {
        let table = after.map(|row| row.table).or(before.map(|row| row.table));
        let Some(table) = table.filter(|_| !self.prefixes.is_empty()) else { return Ok(()) };
        if self.prefixes.contains(&layout::prefix(&table.name, ROWS)) {
            let keys = |row: Option<&Row<'_>>| Vec::from_iter(row.map(|_| key.to_vec()));
            self.log(key, &keys(before), &keys(after));
        }
        for index in &table.indexes {
            if self.prefixes.contains(&layout::index_prefix(&table.name, index)) {
                self.log(key, &entries_of(before, index)?, &entries_of(after, index)?);
            }
        }
        Ok(())
    }

    /// Returns the logged keys in a non-empty range, each with its state at `time` if it has
    /// changed since.
    pub(crate) fn changes(
        &self,
        range: Range<Vec<u8>>,
        time: usize,
    ) -> impl DoubleEndedIterator<Item = (Vec<u8>, Option<Undo>)> {
        self.undo.range(range).map(move |(key, log)| {
            (key.clone(), log.get(log.partition_point(|it| it.time < time)).cloned())
        })
    }

    /// Logs the difference between a row's sorted keys before and after a write.
    fn log(&mut self, row: &[u8], before: &[Vec<u8>], after: &[Vec<u8>]) {
        if before == after {
            return;
        }
        for (keys, others, row) in [(before, after, Some(row)), (after, before, None)] {
            for key in keys.iter().filter(|key| others.binary_search(key).is_err()) {
                let undo = Undo { time: self.now, row: row.map(Vec::from) };
                self.undo.entry(key.clone()).or_default().push(undo);
            }
        }
        self.now += 1;
    }
}
