//! Keys on all shards are written while watchers build local copies of the data from the changes.
//! Watchers occasionally resume from a token or a scan, as a new process would.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_client::{
    ChangeSet, Client, Error, KeyRange, LeaseId, ReadAt, Revision, ScanOptions, ShardId, WatchFrom,
    WatchOptions, WatchToken, ttl,
};
use aspen_core::key::{Key, Value};
use aspen_core::transaction::{Transact, WriteOp};
use aspen_core::view::Record;
use madsim::time::{Instant, timeout};

use crate::sim::site::{RunningWorkload, Site, Worker, retry_until_ok};

/// The watchers' copies, each with its resume position.
type Copies = Arc<Mutex<Vec<(WatchCopy, WatchFrom)>>>;

/// An idle timeout that is longer than the workload's TTLs and than a leader election.
const SILENCE: Duration = Duration::from_secs(5);

/// A timeout longer than the lifetime of any locks left by a stopped node.
const PATIENCE: Duration = Duration::from_secs(60);

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let copies = Copies::default();
    let mut clients: Vec<_> = (0..2).map(|_| site.client(write)).collect();
    for _ in 0..2 {
        let copies = copies.clone();
        clients.push(site.client(move |worker| watch(worker, copies)));
    }
    let check = |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let copies = std::mem::take(&mut *copies.lock().expect("no client panicked"));
            for (copy, from) in copies {
                copy.complete(&client, from).await;
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

fn range() -> KeyRange {
    KeyRange::prefix("watch/")
}

fn options(from: WatchFrom) -> WatchOptions {
    WatchOptions::default().from(from).before(true)
}

async fn write(worker: Worker) {
    while worker.continues().await {
        let key = || format!("watch/{}", rand::random_range(0..12));
        let set = || {
            let key = Key::try_from(key().as_str()).expect("the key is short");
            WriteOp::set(key, Value::try_from("both").expect("the value is short"))
        };
        let (client, value) = (&worker.client, rand::random::<u16>().to_string());
        // Watchers see whatever was applied, even if the outcome is unknown.
        let _ = match rand::random_range(0..8) {
            0 | 1 => client.delete(key()).await.map(drop),
            2 => client.put_expiring(key(), value, ttl(Duration::from_secs(1))).await.map(drop),
            3 => client.commit(Transact::writes([set(), set()])).await.map(drop),
            _ => client.put(key(), value).await.map(drop),
        };
    }
}

/// Records reconstructed from changes.
#[derive(Default)]
struct WatchCopy {
    records: BTreeMap<Key, Record>,
    reported: BTreeMap<ShardId, Revision>,
}

async fn watch(worker: Worker, copies: Copies) {
    let (mut copy, mut from) = (WatchCopy::default(), WatchFrom::Start);
    while worker.continues().await {
        let opened = worker.client.watch(range(), options(from.clone())).await;
        let Ok(mut watch) = opened.map_err(|error| check_error(&error)) else { continue };
        for _ in 0..rand::random_range(1..40) {
            match timeout(Duration::from_millis(500), watch.recv()).await {
                Ok(Ok(set)) => copy.take(&set),
                Ok(Err(error)) => check_error(&error),
                Err(_) => {}
            }
            if !worker.continues().await {
                break;
            }
        }
        let token = watch.token().to_string().parse().expect("a token round-trips through text");
        from = WatchFrom::Token(token);
        if rand::random_range(0..4) == 0
            && let Ok((records, token)) = read(&worker.client).await
        {
            (copy.records, from) = (records, WatchFrom::Token(token));
        }
    }
    worker.log(format_args!("watched {} keys", copy.records.len()));
    copies.lock().expect("no client panicked").push((copy, from));
}

/// Reads a snapshot of the keys and the token for watching later changes.
async fn read(client: &Client) -> Result<(BTreeMap<Key, Record>, WatchToken), Error> {
    let options = ScanOptions::default().at(ReadAt::Snapshot);
    let mut scan = client.scan(range(), options).await?;
    let mut records = BTreeMap::new();
    while let Some(items) = scan.next_page().await? {
        records.extend(items.into_iter().map(|item| (item.key, portable(item.record))));
    }
    let token = scan.watch_token().expect("the scan is complete");
    Ok((records, token))
}

/// Replaces the id of a TTL's lease, which a reshard changes.
pub fn portable(record: Record) -> Record {
    let is_ttl = record.lease != LeaseId::NONE && record.lease.shard().is_none();
    Record { lease: if is_ttl { LeaseId::NONE.next() } else { record.lease }, ..record }
}

/// Nodes may be unavailable, but no history is compacted during a run.
fn check_error(error: &Error) {
    let is_gone = error.reply().is_some();
    assert!(!is_gone, "watches: changes are missing: {error}");
}

impl WatchCopy {
    fn take(&mut self, set: &ChangeSet) {
        let (shard, revision) = (set.shard, set.revision);
        let before = self.reported.insert(shard, revision);
        assert!(before < Some(revision), "watches: {shard} sent {revision} after {before:?}");
        for change in &set.changes {
            let key = &change.key;
            let reported = change.before.as_ref().and_then(|before| before.record()).map(portable);
            let had = self.records.get(key).cloned();
            assert_eq!(
                reported, had,
                "watches: {key} at {shard} {revision}: previous record differs"
            );
            let Some(after) = &change.after else {
                self.records.remove(key);
                continue;
            };
            let mut after = after.clone();
            after.value = after.value.or(had.map(|record| record.value));
            let record = after.record().expect("an unchanged value already exists");
            self.records.insert(key.clone(), portable(record));
        }
    }

    /// Drains the remaining changes and compares the copy with the stored keys.
    async fn complete(mut self, client: &Client, from: WatchFrom) {
        let mut watch = retry_until_ok(|| client.watch(range(), options(from.clone()))).await;
        let end = Instant::now() + PATIENCE;
        loop {
            while let Ok(next) = timeout(SILENCE, watch.recv()).await {
                match next {
                    Ok(set) => self.take(&set),
                    Err(error) => check_error(&error),
                }
            }
            let (present, _) = retry_until_ok(|| read(client)).await;
            if self.records == present {
                return;
            }
            assert!(Instant::now() < end, "watches: a copy differs from the keys at the end");
        }
    }
}
