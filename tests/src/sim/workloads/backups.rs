//! An in-memory continuous backup: a snapshot plus all later changes up to a watermark. Any
//! restored point in time must match a historical read of the store.

use std::collections::BTreeMap;

use aspen_client::{
    Error, ErrorKind, Item, Key, KeyRange, ReadAt, Record, ScanOptions, Timestamp, WatchFrom,
    WatchOptions, WatchToken,
};
use aspen_core::change::ChangeSet;
use aspen_core::placement::is_shared_key;

use crate::sim::site::Worker;
use crate::sim::workloads::watches::portable;

/// The number of watermarks after which the watch restarts from its token, as it would in a new
/// process.
const WATERMARKS: usize = 5;

struct Backup {
    time: Timestamp,
    records: BTreeMap<Key, Record>,
    changes: Vec<ChangeSet>,
    /// The backup contains all changes up to this time.
    until: Timestamp,
    token: WatchToken,
}

/// Takes backups while the workload runs.
pub async fn back_up(worker: Worker) {
    let (mut backup, mut compared) = (None, 0);
    while worker.continues().await {
        match follow(&worker, &mut backup, &mut compared).await {
            Ok(()) => {}
            // Runs with large values retain no changes.
            Err(error) if error.kind() == ErrorKind::Compacted => {
                assert!(error.horizon().is_none(), "backup: changes are missing");
                return;
            }
            Err(error) => worker.log(format_args!("backup: {error}")),
        }
    }
    worker.log(format_args!("{compared} restore points compared"));
}

/// A reshard adds and removes the keys that every shard has without logging that. A restore
/// rebuilds them from those of shard 0.
fn is_compared(key: &Key) -> bool {
    !is_shared_key(key.as_bytes())
}

async fn scan(worker: &Worker, time: Timestamp) -> Result<Vec<Item>, Error> {
    let options = ScanOptions::default().at(ReadAt::Time(time));
    let mut items = worker.client.scan_all(KeyRange::all(), options).await?;
    items.retain(|item| is_compared(&item.key));
    Ok(items)
}

/// Starts or resumes a backup, and checks several points in time.
async fn follow(
    worker: &Worker,
    backup: &mut Option<Backup>,
    compared: &mut u64,
) -> Result<(), Error> {
    let from = backup.as_ref().map_or(WatchFrom::Now, |it| WatchFrom::Token(it.token.clone()));
    let options = WatchOptions::default().from(from);
    let mut watch = worker.client.watch(KeyRange::all(), options).await?;
    let backup = match backup {
        Some(backup) => backup,
        None => {
            let token = watch.token();
            let time = worker.client.watermark(KeyRange::all()).await?.time;
            let records = scan(worker, time).await?.into_iter();
            let records = records.map(|item| (item.key, portable(item.record))).collect();
            backup.insert(Backup { time, records, changes: vec![], until: time, token })
        }
    };
    for _ in 0..WATERMARKS {
        let mark = worker.client.watermark(KeyRange::all()).await?;
        let mut changes = vec![];
        while let Some(set) = watch.recv_until(&mark).await? {
            changes.push(set);
        }
        backup.changes.extend(changes);
        (backup.until, backup.token) = (mark.time, watch.token());
        let time = rand::random_range(backup.time.get()..=backup.until.get());
        let time = Timestamp::new(time);
        let expected =
            scan(worker, time).await?.into_iter().map(|item| (item.key, portable(item.record)));
        let expected: BTreeMap<Key, Record> = expected.collect();
        assert_eq!(backup.as_of(time), expected, "backup: wrong state as of {time:?}");
        *compared += 1;
    }
    Ok(())
}

impl Backup {
    fn as_of(&self, time: Timestamp) -> BTreeMap<Key, Record> {
        let mut records = self.records.clone();
        let sets = self.changes.iter().filter(|set| set.time <= time);
        for change in sets.flat_map(|set| &set.changes).filter(|it| is_compared(&it.key)) {
            let Some(mut after) = change.after.clone() else {
                records.remove(&change.key);
                continue;
            };
            // A change that affects only the key's lease does not include the value.
            after.value = after.value.or_else(|| Some(records[&change.key].value.clone()));
            records.extend(after.record().map(|record| (change.key.clone(), portable(record))));
        }
        records
    }
}
