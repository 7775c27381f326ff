//! Keys on all shards are written while others watch them: each keeps a copy made of the changes alone. Now and then
//! it goes on from a token, or from a scan, as another program would.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_client::{
    ChangeSet, Client, KeyRange, RequestError, Revision, ScanOptions, ShardId, WatchFrom,
    WatchOptions, WatchToken, after,
};
use aspen_core::key::{Key, Value};
use aspen_core::transaction::{Transact, WriteOp};
use aspen_core::view::Record;
use madsim::time::{Instant, timeout};

use crate::sim::site::{Site, WorkUnderWay, Worker, insist};

/// The copies that the watching clients leave, each with the place from which to go on.
type Copies = Arc<Mutex<Vec<(WatchCopy, WatchFrom)>>>;

/// Longer than a time to live of the work, and than a new leader takes.
const SILENCE: Duration = Duration::from_secs(5);

/// Longer than the locks last that a stopped node may have left.
const PATIENCE: Duration = Duration::from_secs(60);

pub fn start(site: &Site<'_>) -> WorkUnderWay {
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
    WorkUnderWay { clients, check: Box::new(check) }
}

fn range() -> KeyRange {
    KeyRange::prefix("watch/")
}

fn options(from: WatchFrom) -> WatchOptions {
    WatchOptions { from, before: true, keys_only: false }
}

async fn write(worker: Worker) {
    while worker.goes_on().await {
        let key = || format!("watch/{}", rand::random_range(0..12));
        let set = || {
            let key = Key::try_from(key().as_str()).expect("the key is short");
            WriteOp::set(key, Value::try_from("both").expect("the value is short"))
        };
        let (client, value) = (&worker.client, rand::random::<u16>().to_string());
        // Known or not: the watching clients see what was done.
        let _ = match rand::random_range(0..8) {
            0 | 1 => client.delete(key()).await.map(drop),
            2 => client.put_expiring(key(), value, after(Duration::from_secs(1))).await.map(drop),
            3 => client.write(Transact::writes([set(), set()])).await.map(drop),
            _ => client.put(key(), value).await.map(drop),
        };
    }
}

/// Records as the changes tell them.
#[derive(Default)]
struct WatchCopy {
    records: BTreeMap<Key, Record>,
    told: BTreeMap<ShardId, Revision>,
}

async fn watch(worker: Worker, copies: Copies) {
    let (mut copy, mut from) = (WatchCopy::default(), WatchFrom::Start);
    while worker.goes_on().await {
        let opened = worker.client.watch(range(), options(from.clone())).await;
        let Ok(mut watch) = opened.map_err(|error| check_error(&error)) else { continue };
        for _ in 0..rand::random_range(1..40) {
            match timeout(Duration::from_millis(500), watch.next()).await {
                Ok(Ok(set)) => copy.take(&set),
                Ok(Err(error)) => check_error(&error),
                Err(_) => {}
            }
            if !worker.goes_on().await {
                break;
            }
        }
        let token = watch.token().to_string().parse().expect("a token survives its text");
        from = WatchFrom::Token(token);
        if rand::random_range(0..4) == 0
            && let Ok((records, token)) = read(&worker.client).await
        {
            (copy.records, from) = (records, WatchFrom::Token(token));
        }
    }
    worker.note(format_args!("watched {} keys", copy.records.len()));
    copies.lock().expect("no client panicked").push((copy, from));
}

/// Reads the keys of one moment, and the place from which their changes go on.
async fn read(client: &Client) -> Result<(BTreeMap<Key, Record>, WatchToken), RequestError> {
    let options = ScanOptions { one_moment: true, ..ScanOptions::default() };
    let mut scan = client.scan_stream(range(), options).await?;
    let mut records = BTreeMap::new();
    while let Some(items) = scan.next_page().await? {
        records.extend(items.into_iter().map(|item| (item.key, item.record)));
    }
    let token = scan.watch_token().expect("the scan came to its end");
    Ok((records, token))
}

/// Nodes may not answer, but nothing is forgotten within the time of a run.
fn check_error(error: &RequestError) {
    let is_gone = matches!(error, RequestError::Compacted { .. } | RequestError::Refused { .. });
    assert!(!is_gone, "watches: changes are missing: {error}");
}

impl WatchCopy {
    fn take(&mut self, set: &ChangeSet) {
        let (shard, revision) = (set.shard, set.revision);
        let before = self.told.insert(shard, revision);
        assert!(before < Some(revision), "watches: {shard} tells {revision} after {before:?}");
        for change in &set.changes {
            let key = &change.key;
            let told = change.before.as_ref().and_then(|before| before.record());
            let had = self.records.get(key).cloned();
            assert_eq!(told, had, "watches: {key} at {shard} {revision}: what was before differs");
            let Some(after) = &change.after else {
                self.records.remove(key);
                continue;
            };
            let mut after = after.clone();
            after.value = after.value.or(had.map(|record| record.value));
            let record = after.record().expect("a value that stays was there");
            self.records.insert(key.clone(), record);
        }
    }

    /// Takes what is left, and compares the copy with the keys.
    async fn complete(mut self, client: &Client, from: WatchFrom) {
        let mut watch = insist(|| client.watch(range(), options(from.clone()))).await;
        let end = Instant::now() + PATIENCE;
        loop {
            while let Ok(next) = timeout(SILENCE, watch.next()).await {
                match next {
                    Ok(set) => self.take(&set),
                    Err(error) => check_error(&error),
                }
            }
            let (present, _) = insist(|| read(client)).await;
            if self.records == present {
                return;
            }
            assert!(Instant::now() < end, "watches: a copy differs from the keys at the end");
        }
    }
}
