//! Compares the copies of a replicated table with its original keys, and repairs them.
//!
//! The same repair builds the copies after a restore or a data import. Guarantees that it never
//! overwrites a later write. The original keys and values are held in memory.

use std::collections::BTreeMap;

use aspen_core::ids::ShardId;
use aspen_core::key::KeyRange;
use aspen_core::limits::{TXN_OPS_MAX, VALUE_BYTES_MAX};
use aspen_core::placement::{copy_shard, copy_tag};
use aspen_core::transaction::TransactionBuilder;
use aspen_core::view::{Item, Record};
use aspen_tables::descriptor::Descriptor;
use aspen_tables::layout;
use futures::TryStreamExt;

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::handles::Tables;
use crate::options::{ReadAt, ScanOptions};

/// A key whose copies are wrong.
pub(super) struct Difference {
    /// The original key, or the key of a copy that belongs to no shard of this cluster.
    pub key: Vec<u8>,
    record: Option<Record>,
    pub is_repaired: bool,
}

/// Returns the key through which a transaction writes all copies of `key`, if it has any.
pub(super) fn copy_of(key: &[u8]) -> Option<Vec<u8>> {
    layout::copy_key(key, copy_tag(ShardId::new(0)))
}

impl Tables<'_> {
    /// Gives every shard a copy of a table that nothing else is writing, if it is replicated.
    pub(super) async fn build_copies(self, table: &Descriptor) -> Result<(), Error> {
        if self.check_copies(table, true).await?.iter().all(|it| it.is_repaired) {
            return Ok(());
        }
        let message = format!("table {} was written while its copies were built", table.name);
        Err(Error::new(ErrorKind::Conflict, message))
    }

    /// Returns the differences in one snapshot, after repairing them if `repair` is true.
    pub(super) async fn check_copies(
        self,
        table: &Descriptor,
        repair: bool,
    ) -> Result<Vec<Difference>, Error> {
        if !table.replicated || !table.is_live() {
            return Ok(vec![]);
        }
        let mut differences = Box::pin(self.differences(&table.name)).await?;
        let mut rest = &mut differences[..];
        while repair && !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take(TXN_OPS_MAX / 2).take_while(|it| {
                bytes +=
                    it.key.len() + it.record.as_ref().map_or(0, |it| it.value.as_bytes().len());
                bytes <= VALUE_BYTES_MAX
            });
            let count = fitting.count().max(1);
            let step;
            (step, rest) = rest.split_at_mut(count);
            let fix = step.iter().fold(TransactionBuilder::new(), |all, it| it.add_repair(all));
            let is_repaired = Box::pin(self.try_commit(fix)).await?;
            step.iter_mut().for_each(|it| it.is_repaired = is_repaired);
        }
        Ok(differences)
    }

    /// Commits writes to the keys of tables. Returns false after a conflict.
    pub(super) async fn try_commit(self, transaction: TransactionBuilder) -> Result<bool, Error> {
        match self.client.forced().commit(transaction.build()?).await {
            Err(error) if error.kind() == ErrorKind::Conflict => Ok(false),
            result => result.map(|_| true),
        }
    }

    async fn differences(self, table: &str) -> Result<Vec<Difference>, Error> {
        let find = |client: Client| async move { client.tables().routed_differences(table).await };
        self.client.rerouting(find).await
    }

    async fn routed_differences(self, table: &str) -> Result<Vec<Difference>, Error> {
        let router = &self.client.router();
        // In reverse order, the originals precede the copies.
        let options = ScanOptions::default().at(ReadAt::Snapshot).reverse(true);
        let range = KeyRange::prefix(layout::prefix(table, ""));
        let mut scan = self.client.scan(range, options).await?;
        // Each key's record, and the number of copies that match it.
        let mut keys: BTreeMap<Vec<u8>, (Option<Record>, u16)> = BTreeMap::new();
        while let Some(Item { key, record }) = scan.try_next().await? {
            let key = key.as_bytes();
            if let Some(original) = copy_shard(router, key).and(layout::original_key(key)) {
                let (stored, matches) = keys.entry(original).or_default();
                *matches += u16::from(stored.as_ref().is_some_and(|it| it.value == record.value));
            } else if layout::is_copy(key) || copy_of(key).is_some() {
                keys.insert(key.into(), (Some(record), 0));
            }
        }
        let wrong = keys.into_iter().filter(|(_, (_, matches))| *matches != router.shards());
        Ok(wrong.map(|(key, (record, _))| Difference { key, record, is_repaired: false }).collect())
    }
}

impl Difference {
    fn add_repair(&self, transaction: TransactionBuilder) -> TransactionBuilder {
        let transaction = transaction.read(&self.key, &self.record);
        match (copy_of(&self.key), &self.record) {
            (Some(copy), Some(record)) => transaction.write(copy, &record.value),
            (Some(copy), None) => transaction.delete(copy),
            (None, _) => transaction.delete(&self.key),
        }
    }
}
