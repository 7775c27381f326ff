//! Deleting old entries in small steps, between the appends.
//!
//! Promises that a transaction deletes little, however many shards purge at once, and yet as much as it appends: so the
//! deletion keeps up with any rate of writes. Between two steps that delete more lies a rest (`files/pace.rs`); a hurry ends
//! that rest at the next request.
//! Leaves out the row that says up to where a log is purged: the writer stores that at once.

use std::collections::BTreeMap;
use std::time::Instant;

use aspen_core::ids::ShardId;

use super::rows::EntryRows;
use crate::files::{book_rest, is_hurried};
use crate::limits::LOG_PURGE_BYTES;

/// The deletions that are not finished.
#[derive(Default)]
pub struct Purging {
    /// The last index to delete of each shard.
    upto: BTreeMap<ShardId, u64>,
    rest_end: Option<Instant>,
}

impl Purging {
    /// Notes that the entries of `shard` up to index `upto` are to be deleted.
    pub fn add(&mut self, shard: ShardId, upto: u64) {
        let last = self.upto.entry(shard).or_default();
        *last = upto.max(*last);
    }

    /// Drops the deletion of one shard.
    pub fn cancel(&mut self, shard: ShardId) {
        self.upto.remove(&shard);
    }

    pub fn is_empty(&self) -> bool {
        self.upto.is_empty()
    }

    /// Returns the end of the rest before the next step, if that rest runs.
    pub fn rest_end(&self) -> Option<Instant> {
        self.rest_end.filter(|end| Instant::now() < *end && !is_hurried())
    }

    /// Returns true if the next step is worth a transaction now.
    pub fn is_due(&self) -> bool {
        !self.is_empty() && self.rest_end().is_none()
    }

    /// Begins the rest after a step that began at `begun`.
    pub fn rest(&mut self, begun: Instant) {
        self.rest_end = book_rest(begun);
    }

    /// Deletes some entries.
    pub fn step(&mut self, entries: &mut EntryRows<'_>) -> Result<(), redb::Error> {
        let mut budget = entries.inserted + if self.is_due() { LOG_PURGE_BYTES } else { 0 };
        while budget > 0
            && let Some(first) = self.upto.first_entry()
        {
            if entries.purge(*first.key(), *first.get(), &mut budget)? {
                first.remove();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use redb::backends::InMemoryBackend;
    use redb::{Database, ReadableTableMetadata};

    use super::*;
    use crate::log::ENTRIES;
    use crate::tests::entry;

    #[test]
    fn storage_step_deletes_little_of_many_shards_and_more_than_it_appends() {
        let db = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
        let (transaction, mut purging) = (db.begin_write().unwrap(), Purging::default());
        let step = |purging: &mut Purging, shard: u16, appends: u64| {
            let mut entries = EntryRows::open(&transaction).unwrap();
            for index in 1..=appends {
                entries.insert(ShardId::new(shard), &entry(1, index, LOG_PURGE_BYTES / 2)).unwrap();
            }
            purging.step(&mut entries).unwrap();
            drop(entries);
            transaction.open_table(ENTRIES).unwrap().len().unwrap()
        };
        (0..4).for_each(|shard| _ = step(&mut purging, shard, 3));
        (0..4).for_each(|shard| purging.add(ShardId::new(shard), 3));
        assert_eq!(step(&mut purging, 9, 0), 10);
        assert_eq!(step(&mut purging, 9, 5), 8);
        assert_eq!([0; 3].map(|_| step(&mut purging, 9, 0)), [6, 5, 5]);
        assert!(purging.is_empty());
    }
}
