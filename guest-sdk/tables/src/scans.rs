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

/// The iterators of one call. Time is measured in logged writes.
#[derive(Clone, Debug, Default)]
pub struct Scans {
    now: usize,
    /// The start time of each iterator, by the number that the function gave it.
    started: BTreeMap<i128, usize>,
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
    pub(crate) fn start(&mut self, iterator: i128, prefix: &[u8]) -> Option<usize> {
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
            self.log(key, before.map(|_| key.into()), after.map(|_| key.into()));
        }
        for index in &table.indexes {
            if self.prefixes.contains(&layout::index_prefix(&table.name, index)) {
                let entry =
                    |row: Option<&Row<'_>>| row.map_or(Ok(None), |it| layout::entry_key(it, index));
                self.log(key, entry(before)?, entry(after)?);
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

    fn log(&mut self, row: &[u8], removed: Option<Vec<u8>>, added: Option<Vec<u8>>) {
        if removed == added {
            return;
        }
        for (key, row) in [(removed, Some(row.into())), (added, None)] {
            if let Some(key) = key {
                self.undo.entry(key).or_default().push(Undo { time: self.now, row });
            }
        }
        self.now += 1;
    }
}
