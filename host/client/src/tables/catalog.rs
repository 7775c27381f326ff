//! Reads and stores table descriptors.
//!
//! The copy on shard 0 is authoritative and changes by compare-and-swap. Guarantees that it changes
//! only once all shards have it, so copies are at most one epoch apart, however many clients change
//! a table concurrently and wherever they are interrupted.

use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::ShardId;
use aspen_core::key::{Key, KeyRange};
use aspen_core::placement::{TABLE_PREFIX, descriptor_key};
use aspen_core::transaction::{BuildError, TransactionBuilder};
use aspen_core::view::Record;
use aspen_tables::descriptor::{Descriptor, TableState, unregistered};
use aspen_tables::layout;
use aspen_tables::schema::check_name;
use futures::future::try_join_all;

use crate::error::{Error, ErrorKind};
use crate::handles::Tables;
use crate::options::{ReadAt, ScanOptions};

pub(super) const PRIMARY: ShardId = ShardId::new(0);

/// Sees every transaction that was prepared before the scan and commits. Unlike a snapshot or a
/// linearizable scan, it does not need an instant at which no key in the range is locked.
pub(super) const COMMITTED: ReadAt = ReadAt::Stale(Duration::ZERO);

/// One shard's copy of a descriptor.
pub(super) struct Stored {
    key: Key,
    record: Option<Record>,
    pub table: Option<Descriptor>,
}

impl Tables<'_> {
    /// Returns all tables, sorted by name. Requires permission to read `@table/*`.
    pub async fn list(self) -> Result<Vec<Descriptor>, Error> {
        let mut tables = vec![];
        for name in self.names().await? {
            let table = self.stored(&name, PRIMARY, ReadAt::Latest).await?.table;
            tables.extend(table.filter(|table| table.state != TableState::Dropped));
        }
        Ok(tables)
    }

    /// Returns a table's registered schema and the states of its indexes.
    ///
    /// # Errors
    /// `NotFound` if the table does not exist.
    pub async fn describe(self, table: &str) -> Result<Descriptor, Error> {
        self.live(table, PRIMARY, ReadAt::Latest).await
    }

    /// Copies every valid descriptor to the shards that lack it. This is needed after the keys of
    /// tables have been copied to a cluster with another number of shards.
    pub async fn distribute_schemas(self) -> Result<(), Error> {
        for name in self.names().await? {
            match self.synchronize(&name).await {
                Err(error) if error.kind() != ErrorKind::FailedPrecondition => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Finds the names of tables with a skip scan, which reads one key per table.
    async fn names(self) -> Result<Vec<String>, Error> {
        let mut rest = KeyRange::prefix(TABLE_PREFIX);
        let mut names = vec![];
        let options = ScanOptions::default().keys_only(true).limit(1).at(COMMITTED);
        while let Some(item) = self.client.scan_all(rest.clone(), options).await?.pop() {
            let name = layout::split(item.key.as_bytes()).map(|(name, _)| name);
            rest = rest.after(&item.key);
            if let Some(name) = name.filter(|name| check_name(name).is_ok()) {
                rest.start = KeyRange::prefix(layout::prefix(name, "")).end.unwrap_or(rest.start);
                names.push(name.to_string());
            }
        }
        Ok(names)
    }

    pub(super) async fn live(
        self,
        name: &str,
        shard: ShardId,
        at: ReadAt,
    ) -> Result<Descriptor, Error> {
        live(name, self.stored(name, shard, at).await?.table)
    }

    pub(super) async fn stored(
        self,
        name: &str,
        shard: ShardId,
        at: ReadAt,
    ) -> Result<Stored, Error> {
        let key = key_of(name, shard)?;
        let record = self.client.get_at(&key, at).await?;
        let table = record.as_ref().map(|it| Descriptor::decode(name, it.value.as_bytes()));
        Ok(Stored { key, table: table.transpose()?, record })
    }

    /// Returns the authoritative descriptor once every shard has it or a later one.
    pub(super) async fn synchronize(self, name: &str) -> Result<Stored, Error> {
        let primary = self.stored(name, PRIMARY, ReadAt::Latest).await?;
        if let Some(table) = &primary.table
            && !(is_injected(Bug::EarlyBackfill) && table.backfill_epoch() > Some(table.since))
        {
            let shards = self.client.router().all().skip(1);
            try_join_all(shards.map(|shard| self.copy_to(shard, table))).await?;
        }
        Ok(primary)
    }

    async fn copy_to(self, shard: ShardId, table: &Descriptor) -> Result<(), Error> {
        // Each conflict means that another client has advanced the copy.
        loop {
            let key = key_of(&table.name, shard)?;
            let record = self.client.get(&key).await?;
            let decode = |it: &Record| Descriptor::decode(&table.name, it.value.as_bytes()).ok();
            let copy = Stored { key, table: record.as_ref().and_then(decode), record };
            let is_current =
                copy.table.as_ref().is_some_and(|it| it == table || it.epoch > table.epoch);
            if is_current || self.swap(&copy, table).await? {
                return Ok(());
            }
        }
    }

    /// Replaces a copy. Returns false if it has changed since it was read.
    pub(super) async fn swap(self, before: &Stored, next: &Descriptor) -> Result<bool, Error> {
        let swap = TransactionBuilder::new().read(&before.key, &before.record);
        self.try_commit(swap.write(&before.key, next.encode())).await
    }

    /// Commits writes to the keys of tables. Returns false after a conflict.
    pub(super) async fn try_commit(self, transaction: TransactionBuilder) -> Result<bool, Error> {
        match self.client.forced().commit(transaction.build()?).await {
            Err(error) if error.kind() == ErrorKind::Conflict => Ok(false),
            result => result.map(|_| true),
        }
    }
}

pub(super) fn key_of(name: &str, shard: ShardId) -> Result<Key, Error> {
    check_name(name)?;
    Ok(descriptor_key(name, shard).map_err(BuildError::from)?)
}

pub(super) fn live(name: &str, table: Option<Descriptor>) -> Result<Descriptor, Error> {
    table.filter(|table| table.state == TableState::Live).ok_or_else(|| not_found(name))
}

pub(super) fn not_found(name: &str) -> Error {
    Error::new(ErrorKind::NotFound, unregistered(name))
}
