//! Purges old entries in small steps between appends.
//!
//! Guarantees that each transaction deletes only a small amount, regardless of how many shards are
//! purging. A transaction that appends entries deletes an equal amount, so purging keeps up with
//! any write rate. Additional steps run as separate transactions, mostly without fsync, and are
//! throttled unless a caller is waiting. Out of scope: the purge watermark. The writer stores it
//! immediately, and startup deletes any leftover entries.

use std::collections::BTreeMap;

use aspen_core::ids::ShardId;
use redb::{Database, Durability};

use super::rows::EntryRows;
use crate::limits::{LOG_PURGE_BYTES, LOG_PURGE_STEPS_UNSYNCED};
use crate::sync::CompletionSender;
use crate::throttle::{IoThrottle, Reservation};

/// Purges in progress.
#[derive(Default)]
pub struct Purging {
    shards: BTreeMap<ShardId, Deletion>,
    /// The throttle reservation for the previous step. It must be granted before the next step
    /// runs.
    reservation: Reservation,
    /// Steps since the last one with an fsync.
    unsynced_steps: u32,
}

/// The deletion of one shard's entries.
#[derive(Default)]
struct Deletion {
    /// The last index to delete.
    upto: u64,
    waiters: Vec<CompletionSender>,
}

impl Purging {
    /// Schedules the entries of `shard` up to `upto` for deletion.
    pub fn add(&mut self, shard: ShardId, upto: u64) {
        let deletion = self.shards.entry(shard).or_default();
        deletion.upto = upto.max(deletion.upto);
    }

    /// Notifies `done` when the shard's purge reaches its last entry.
    pub fn add_waiter(&mut self, shard: ShardId, done: CompletionSender) {
        match self.shards.get_mut(&shard) {
            Some(deletion) => deletion.waiters.push(done),
            None => drop(done.send(Ok(()))),
        }
    }

    /// Finishes a shard's purge.
    pub fn end(&mut self, shard: ShardId) {
        for done in self.shards.remove(&shard).into_iter().flat_map(|ended| ended.waiters) {
            // The sender may have given up waiting.
            drop(done.send(Ok(())));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Returns true if the next step must wait for the throttle.
    pub fn is_paused(&self, throttle: &IoThrottle) -> bool {
        !self.is_awaited() && !throttle.is_granted(self.reservation)
    }

    fn is_awaited(&self) -> bool {
        self.shards.values().any(|deletion| !deletion.waiters.is_empty())
    }

    /// Deletes some entries in a separate transaction. Does nothing while paused.
    pub fn step(&mut self, db: &Database, throttle: &IoThrottle) -> Result<(), redb::Error> {
        if self.is_empty() || self.is_paused(throttle) {
            return Ok(());
        }
        let mut transaction = db.begin_write()?;
        self.delete(&mut EntryRows::open(&transaction)?, LOG_PURGE_BYTES)?;
        if self.is_empty() || self.unsynced_steps >= LOG_PURGE_STEPS_UNSYNCED {
            self.unsynced_steps = 0;
        } else {
            self.unsynced_steps += 1;
            transaction.set_durability(Durability::None)?;
        }
        transaction.commit()?;
        if !self.is_empty() && !self.is_awaited() {
            self.reservation = throttle.reserve(LOG_PURGE_BYTES as u64);
        }
        Ok(())
    }

    /// Purges as many bytes as were inserted into `entries`, so that purging keeps up with appends.
    pub fn keep_up(&mut self, entries: &mut EntryRows<'_>) -> Result<(), redb::Error> {
        let inserted = entries.inserted;
        self.delete(entries, inserted)
    }

    fn delete(
        &mut self,
        entries: &mut EntryRows<'_>,
        mut budget: usize,
    ) -> Result<(), redb::Error> {
        while budget > 0
            && let Some((&shard, deletion)) = self.shards.first_key_value()
        {
            if entries.purge(shard, deletion.upto, &mut budget)? {
                self.end(shard);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use redb::{ReadableDatabase, ReadableTableMetadata};
    use tokio::sync::oneshot;

    use super::*;
    use crate::limits::LOG_PAGE_CACHE_BYTES;
    use crate::log::ENTRIES;
    use crate::tests::disk::Power;
    use crate::tests::{SHARD, entry};

    /// Appends entries to a shard's log, as the writer does.
    fn append(db: &Database, purging: &mut Purging, shard: ShardId, count: u64, bytes: usize) {
        let transaction = db.begin_write().unwrap();
        let mut entries = EntryRows::open(&transaction).unwrap();
        (1..=count).for_each(|index| entries.insert(shard, &entry(1, index, bytes)).unwrap());
        purging.keep_up(&mut entries).unwrap();
        drop(entries);
        transaction.commit().unwrap();
    }

    #[test]
    fn storage_purge_step_is_bounded_but_outpaces_appends() {
        let db = Database::builder().create_with_backend(Power::on(&Arc::default())).unwrap();
        let mut purging = Purging::default();
        let (shards, bytes) = ([0, 1, 2, 3].map(ShardId::new), LOG_PURGE_BYTES / 2);
        let left = || db.begin_read().unwrap().open_table(ENTRIES).unwrap().len().unwrap();
        shards.iter().for_each(|shard| append(&db, &mut purging, *shard, 3, bytes));
        shards.iter().for_each(|shard| purging.add(*shard, 3));
        let (done, mut ended) = oneshot::channel();
        purging.add_waiter(shards[3], done);
        append(&db, &mut purging, ShardId::new(9), 5, bytes);
        assert_eq!(left(), 12);
        let step = |_| {
            purging.step(&db, &IoThrottle::unlimited()).unwrap();
            (left(), ended.try_recv().is_ok())
        };
        assert_eq!([0; 4].map(step), [(10, false), (8, false), (6, false), (5, true)]);
        assert!(purging.is_empty());
    }

    #[test]
    fn storage_purge_is_throttled_until_a_caller_waits() {
        let db = Database::builder().create_with_backend(Power::on(&Arc::default())).unwrap();
        let (mut purging, throttle) = (Purging::default(), IoThrottle::new());
        throttle.reserve(1 << 50);
        append(&db, &mut purging, SHARD, 3, LOG_PURGE_BYTES);
        purging.add(SHARD, 3);
        (0..10).for_each(|_| purging.step(&db, &throttle).unwrap());
        assert!(!purging.is_empty());
        purging.add_waiter(SHARD, oneshot::channel().0);
        (0..10).for_each(|_| purging.step(&db, &throttle).unwrap());
        assert!(purging.is_empty());
    }

    #[test]
    fn storage_purge_has_low_read_amplification_and_rarely_syncs() {
        const LARGE: u64 = 24;
        let (disk, mut builder) = (Arc::default(), Database::builder());
        builder.set_cache_size(LOG_PAGE_CACHE_BYTES);
        let db = builder.create_with_backend(Power::on(&disk)).unwrap();
        let mut purging = Purging::default();
        append(&db, &mut purging, SHARD, LARGE, 1 << 20);
        purging.add(SHARD, LARGE);
        let counts = || {
            let disk = disk.lock().unwrap();
            (disk.read_bytes >> 10, disk.syncs)
        };
        let (mut before, mut syncs) = (counts(), 0);
        while !purging.is_empty() {
            purging.step(&db, &IoThrottle::unlimited()).unwrap();
            let read = counts().0 - before.0;
            assert!(read <= 1_536, "a step read {read} KiB to delete 1,024");
            syncs += counts().1 - before.1;
            before = counts();
        }
        assert!((1..=2).contains(&syncs), "{syncs} syncs");
    }
}
