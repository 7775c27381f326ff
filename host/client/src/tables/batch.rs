//! [`Batch`]: an optimistic transaction on which the synchronous rules of `aspen-tables` can run.
//!
//! A key that has not been fetched reads as absent and is recorded. The work is then repeated with
//! those keys, so many rows need only two or three round trips. Guarantees that a result is
//! returned only if everything that it was computed from is still valid at the commit.

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::bug::{Bug, is_injected};
use aspen_core::transaction::TransactionBuilder;
use aspen_core::view::Record;
use aspen_tables::TableError;
use aspen_tables::layout::Cell;
use aspen_tables::store::Store;

use crate::error::Error;
use crate::handles::Tables;
use crate::options::ReadAt;

#[derive(Default)]
pub(super) struct Batch {
    records: BTreeMap<Vec<u8>, Option<Record>>,
    missing: BTreeSet<Vec<u8>>,
    writes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The result of the last read. After a unique violation, it points to the other row.
    pub last_read: Option<Vec<u8>>,
}

impl Batch {
    pub async fn fetch(&mut self, tables: Tables<'_>, keys: Vec<Vec<u8>>) -> Result<(), Error> {
        let found = tables.client.get_many(keys.clone(), ReadAt::Latest).await?;
        self.records.extend(keys.into_iter().zip(found.records));
        Ok(())
    }

    /// Returns a fetched value, ignoring this batch's writes.
    pub fn stored(&self, key: &[u8]) -> Option<&[u8]> {
        Some(self.records.get(key)?.as_ref()?.value.as_bytes())
    }

    /// Discards a fetched key, so that the commit does not validate it.
    pub fn evict(&mut self, key: &[u8]) {
        self.records.remove(key);
    }

    /// Returns the size of the fetched values.
    pub fn bytes(&self) -> usize {
        self.records.values().flatten().map(|record| record.value.as_bytes().len()).sum()
    }

    /// Runs `work` and commits its writes. Returns `None` after a conflict.
    pub async fn commit<T>(
        mut self,
        tables: Tables<'_>,
        work: impl Fn(&mut Batch) -> T,
    ) -> Result<Option<T>, Error> {
        let mut result = work(&mut self);
        while !self.missing.is_empty() {
            let missing = std::mem::take(&mut self.missing).into_iter().collect();
            self.fetch(tables, missing).await?;
            self.writes.clear();
            result = work(&mut self);
        }
        let mut transaction = TransactionBuilder::new();
        for (key, record) in &self.records {
            if !(is_injected(Bug::BlindBackfill) && self.writes.contains_key(key)) {
                transaction = transaction.read(key, record);
            }
        }
        for (key, value) in self.writes {
            transaction = match value {
                Some(value) => transaction.write(key, value),
                None => transaction.delete(key),
            };
        }
        Ok(tables.try_commit(transaction).await?.then_some(result))
    }
}

impl Store for Batch {
    type Error = TableError;
    const CELL: Cell = Cell::Clients;

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        if !self.records.contains_key(key) && !self.writes.contains_key(key) {
            self.missing.insert(key.into());
        }
        let written = self.writes.get(key).cloned();
        self.last_read = written.unwrap_or_else(|| self.stored(key).map(Vec::from));
        Ok(self.last_read.clone())
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), TableError> {
        self.writes.insert(key.into(), value.map(Vec::from));
        Ok(())
    }
}
