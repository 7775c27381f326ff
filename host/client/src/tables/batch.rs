//! [`Batch`]: an optimistic transaction on which the synchronous rules of `aspen-tables` can run.
//!
//! A key that has not been fetched reads as absent and is recorded. The work is then repeated with
//! those keys, so many rows need only two or three round trips. Guarantees that the transaction
//! validates everything that the result was computed from.

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::bug::{Bug, is_injected};
use aspen_core::placement::{is_change_marker, is_descriptor_key};
use aspen_core::transaction::{Transact, TransactionBuilder};
use aspen_core::view::Record;
use aspen_tables::TableError;
use aspen_tables::layout::Cell;
use aspen_tables::store::Store;

use super::replicated::copy_of;
use crate::error::Error;
use crate::handles::Tables;
use crate::options::ReadAt;

#[derive(Default)]
pub(super) struct Batch {
    /// True if writes also go to the copies of a replicated table.
    pub writes_copies: bool,
    /// True if keys that have not been fetched are taken to be absent. The transaction conflicts if
    /// one exists.
    pub assumes_absent: bool,
    records: BTreeMap<Vec<u8>, Option<Record>>,
    writes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The keys that the work has read.
    reads: BTreeSet<Vec<u8>>,
}

impl Batch {
    pub async fn fetch(&mut self, tables: Tables<'_>, keys: Vec<Vec<u8>>) -> Result<(), Error> {
        let found = tables.client.get_many(keys.clone(), ReadAt::Latest).await?;
        self.records.extend(keys.into_iter().zip(found.records));
        Ok(())
    }

    /// Takes only these keys to be absent, and fetches any others.
    pub fn assume_only(&mut self, keys: impl Iterator<Item = Vec<u8>>) {
        self.assumes_absent = false;
        self.records.extend(keys.map(|key| (key, None)));
    }

    /// Returns a fetched value, ignoring this batch's writes.
    pub fn stored(&self, key: &[u8]) -> Option<&[u8]> {
        Some(self.records.get(key)?.as_ref()?.value.as_bytes())
    }

    /// Returns the size of the fetched values.
    pub fn bytes(&self) -> usize {
        self.records.values().flatten().map(|record| record.value.as_bytes().len()).sum()
    }

    /// Runs `work`. Returns its result, and the transaction that must commit for it to be valid.
    pub async fn run<T>(
        &mut self,
        tables: Tables<'_>,
        work: impl Fn(&mut Batch) -> T,
    ) -> Result<(T, Transact), Error> {
        let result = loop {
            self.reads.clear();
            self.writes.clear();
            let result = work(self);
            let is_missing =
                |key: &&Vec<u8>| !self.assumes_absent && !self.records.contains_key(*key);
            let missing: Vec<_> = self.reads.iter().filter(is_missing).cloned().collect();
            if missing.is_empty() {
                break result;
            }
            self.fetch(tables, missing).await?;
        };
        let mut transaction = TransactionBuilder::new();
        for key in &self.reads {
            let record = self.records.get(key).unwrap_or(&None);
            // A marker that was found is written again. Validating it would let a frequently
            // written row starve the job.
            let is_marker = record.is_some() && is_change_marker(key);
            if !is_marker && (is_descriptor_key(key) || !is_injected(Bug::BlindBackfill)) {
                transaction = transaction.read(key, record);
            }
        }
        for (key, value) in std::mem::take(&mut self.writes) {
            transaction = match value {
                Some(value) => transaction.write(key, value),
                None => transaction.delete(key),
            };
        }
        Ok((result, transaction.build()?.into()))
    }

    /// Makes the transaction depend on a key.
    pub fn validate(&mut self, key: &[u8]) {
        if !self.reads.contains(key) {
            self.reads.insert(key.into());
        }
    }
}

impl Store for Batch {
    type Error = TableError;
    const CELL: Cell = Cell::Clients;

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        if let Some(written) = self.writes.get(key) {
            return Ok(written.clone());
        }
        self.validate(key);
        Ok(self.stored(key).map(Vec::from))
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), TableError> {
        if self.writes_copies
            && let Some(copy) = copy_of(key)
        {
            self.writes.insert(copy, value.map(Vec::from));
        }
        self.writes.insert(key.into(), value.map(Vec::from));
        Ok(())
    }
}
