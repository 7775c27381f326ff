//! [`Batch`]: an optimistic transaction on which the synchronous rules of `aspen-tables` can run.
//!
//! A key that has not been fetched reads as absent and is recorded. The work is then repeated with
//! those keys, so many rows need only two or three round trips. Guarantees that the transaction
//! validates everything that the result was computed from.

use std::collections::BTreeMap;
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::key::{Key, Value};
use aspen_core::limits::{BULK_OPS_MAX, TXN_OPS_MAX};
use aspen_core::placement::{is_change_marker, is_descriptor_key};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{Operation, Read, Transact, WriteOp};
use aspen_core::two_phase::LockSet;
use aspen_core::view::Record;
use aspen_tables::TableError;
use aspen_tables::TableErrorKind::Invalid;
use aspen_tables::layout::{self, Cell, INDEXES};
use aspen_tables::store::Store;
use indexmap::IndexMap;

use super::replicated::copy_of;
use crate::error::Error;
use crate::handles::Tables;
use crate::options::ReadAt;
use crate::reservation::ReservedKeys;

#[derive(Default)]
pub struct Batch {
    /// True if writes also go to the copies of a replicated table.
    pub writes_copies: bool,
    /// True if keys that have not been fetched are taken to be absent. The transaction conflicts if
    /// one exists.
    pub assumes_absent: bool,
    /// True if the transaction is on one shard, and may have [`BULK_OPS_MAX`] reads and writes.
    pub(super) is_bulk: bool,
    /// Set if each key is reserved before it is fetched.
    pub(super) reserved: Option<Arc<ReservedKeys>>,
    records: BTreeMap<Vec<u8>, Option<Record>>,
    /// The keys that the work has read or written.
    used: IndexMap<Key, Access, foldhash::fast::RandomState>,
}

#[derive(Default)]
struct Access {
    is_read: bool,
    /// The last write, which is a delete if it has no value.
    written: Option<Option<Value>>,
}

impl Batch {
    pub async fn fetch(&mut self, tables: Tables<'_>, keys: Vec<Vec<u8>>) -> Result<(), Error> {
        if let Some(reserved) = &self.reserved {
            let reads = keys.iter().filter_map(|key| Key::new(key).ok()).collect();
            let locks = LockSet { reads, ..LockSet::default() };
            Box::pin(reserved.add(locks)).await?;
        }
        for keys in keys.chunks(TXN_OPS_MAX) {
            let found = tables.client.get_many(keys.to_vec(), ReadAt::Latest).await?;
            self.records.extend(keys.iter().cloned().zip(found.records));
        }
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
    ///
    /// # Errors
    /// `InvalidArgument` if the transaction is too large. Rows with indexed lists vary widely in
    /// their number of keys, so the caller must then try fewer rows.
    pub async fn run<T>(
        &mut self,
        tables: Tables<'_>,
        work: impl Fn(&mut Batch) -> T,
    ) -> Result<(T, Transact), Error> {
        let result = loop {
            self.used.clear();
            let result = work(self);
            let reads = self.used.iter().filter(|(_, it)| it.is_read && !self.assumes_absent);
            let reads = reads.map(|(key, _)| key.as_bytes());
            let missing =
                Vec::from_iter(reads.filter(|key| !self.records.contains_key(*key)).map(Vec::from));
            if missing.is_empty() {
                break result;
            }
            // Do not fetch the keys of a transaction that is far too large.
            if self.used.len() > BULK_OPS_MAX {
                return Err(Error::invalid("the rows have too many keys for one transaction"));
            }
            self.fetch(tables, missing).await?;
        };
        let mut used = Vec::from_iter(std::mem::take(&mut self.used));
        used.sort_by(|(one, _), (other, _)| one.cmp(other));
        let mut reads = Vec::with_capacity(used.len());
        let mut then = Vec::with_capacity(used.len());
        for (key, Access { is_read, written }) in used {
            let record = self.records.get(key.as_bytes()).unwrap_or(&None);
            // A marker that was found is written again. Validating it would let a frequently
            // written row starve the job.
            let is_marker = record.is_some() && is_change_marker(key.as_bytes());
            let is_blind = is_injected(Bug::BlindBackfill) && !is_descriptor_key(key.as_bytes());
            if is_read && !is_marker && !is_blind {
                reads.push(Read::key(key.clone(), record));
            }
            match written {
                // A row that functions have counted leaves the cell for clients absent.
                Some(None) if is_read && record.is_none() && is_index_key(key.as_bytes()) => {}
                Some(Some(value)) => then.push(WriteOp::set(key, value).into()),
                Some(None) => then.push(WriteOp::Delete { key }.into()),
                None => {}
            }
        }
        let reservation = self.reserved.as_ref().and_then(|reserved| reserved.id());
        let transact = Transact { reads, then, reservation, ..Transact::default() };
        transact.check()?;
        if !self.is_bulk {
            check_usual_size(&transact)?;
        }
        Ok((result, transact))
    }

    /// Makes the transaction depend on a key. An invalid key never exists, so it needs no check.
    pub fn validate(&mut self, key: &[u8]) {
        if let Ok(access) = self.access(key) {
            access.is_read = true;
        }
    }

    /// Reserves memory for this many keys.
    pub fn reserve(&mut self, keys: usize) {
        self.used.reserve(keys);
    }

    fn access(&mut self, key: &[u8]) -> Result<&mut Access, TableError> {
        if let Some(at) = self.used.get_index_of(key) {
            return Ok(&mut self.used[at]);
        }
        let key = Key::new(key).map_err(|error| Invalid.error(error.to_string()))?;
        Ok(self.used.entry(key).or_default())
    }
}

impl Store for Batch {
    type Error = TableError;
    const CELL: Cell = Cell::Clients;

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        let access = self.access(key)?;
        if let Some(written) = &access.written {
            return Ok(written.as_ref().map(|value| value.as_bytes().into()));
        }
        access.is_read = true;
        Ok(self.stored(key).map(Vec::from))
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), TableError> {
        let value =
            value.map(Value::new).transpose().map_err(|error| Invalid.error(error.to_string()))?;
        if self.writes_copies
            && let Some(copy) = copy_of(key)
        {
            self.access(&copy)?.written = Some(value.clone());
        }
        self.access(key)?.written = Some(value);
        Ok(())
    }
}

fn is_index_key(key: &[u8]) -> bool {
    layout::split(key).is_some_and(|(_, rest)| rest.starts_with(INDEXES.as_bytes()))
}

/// Rejects a transaction that only the limit for bulk writes admits.
fn check_usual_size(transact: &Transact) -> Result<(), Refusal> {
    let keys = transact.then.iter().filter_map(Operation::key);
    let writes = keys.filter(|key| !is_change_marker(key.as_bytes())).count();
    let reads = transact.reads.len();
    if reads + writes > TXN_OPS_MAX {
        return Err(Refusal::TooManyReadsAndWrites { reads: reads as u64, writes: writes as u64 });
    }
    Ok(())
}
