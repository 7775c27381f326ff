//! Checks historical reads, and copies that are current up to a watermark, against a model with
//! full history.
//!
//! Each commit writes a unique value. Clients record their responses, and the final change log must
//! agree with all of them. Readers use timestamps near the current time, when changes may still be
//! in flight.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use aspen_client::{
    ChangeSet, Client, Error, ErrorKind, Expectation, Key, KeyRange, Read, ReadAt, ScanOptions,
    Timestamp, Transact, Value, Watch, WatchFrom, WatchOptions, WriteOp,
};
use madsim::time::timeout;

use crate::sim::site::{RunningWorkload, Site, Worker, retry_until_ok};

type State = BTreeMap<Key, Value>;

/// Everything that the clients observed.
#[derive(Default)]
struct Observations {
    /// The values that were acknowledged, with their commit times.
    commits: Vec<(Value, Timestamp)>,
    /// A value that a client had written or seen, and the time of the client's next commit.
    causes: Vec<(Value, Timestamp)>,
    /// The keys at a timestamp, and how they were observed.
    states: Vec<(Timestamp, State, &'static str)>,
}

#[derive(Clone, Default)]
struct SharedObservations(Arc<Mutex<Observations>>);

impl SharedObservations {
    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.0.lock().expect("no client panicked")
    }
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let notes = SharedObservations::default();
    let start = |number| {
        let notes = notes.clone();
        site.client(move |worker| async move {
            match number {
                0 => follow(worker, notes).await,
                1 => read(worker, notes).await,
                _ => write(worker, notes).await,
            }
        })
    };
    let clients = (0..5).map(start).collect();
    let check = |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let sets = retry_until_ok(|| everything(&client)).await;
            // Historical reads do not reach back beyond a reshard.
            let since = client.layouts().last().map(|layout| layout.time);
            for set in sets.iter().filter(|set| Some(set.time) >= since).step_by(50) {
                retry_until_ok(|| scan(&client, set.time, &notes)).await;
            }
            notes.lock().check(&sets);
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

fn range() -> KeyRange {
    KeyRange::prefix("moment/")
}

fn any_key() -> Key {
    Key::new(format!("moment/{}", rand::random_range(0..8))).expect("the key is short")
}

async fn write(worker: Worker, notes: SharedObservations) {
    let mut seen = vec![];
    while worker.continues().await {
        let value = Value::new(rand::random::<u64>().to_string()).expect("the value is short");
        let (key, kind) = (any_key(), rand::random_range(0..3));
        let set = |key| WriteOp::set(key, value.clone());
        let mut transaction =
            Transact::writes([key.clone()].into_iter().chain((kind == 0).then(any_key)).map(set));
        transaction.reads.extend((kind == 1).then(|| Read::key(key, Expectation::Absent)));
        transaction.return_values = true;
        match worker.client.commit(transaction).await {
            Ok(commit) => {
                let mut notes = notes.lock();
                notes.causes.extend(seen.drain(..).map(|seen| (seen, commit.time)));
                notes.commits.push((value.clone(), commit.time));
                seen.push(value);
            }
            Err(error) if error.kind() == ErrorKind::Conflict => {
                seen.extend(
                    error.conflicts().iter().filter_map(|it| Some(it.record.clone()?.value)),
                );
            }
            // Ignore errors: the change log reveals whether the write was applied.
            Err(_) => {}
        }
    }
}

async fn read(worker: Worker, notes: SharedObservations) {
    while worker.continues().await {
        let Some(latest) = notes.lock().commits.last().map(|(_, time)| *time) else { continue };
        let time = match rand::random_range(0..4) {
            0 => latest.before(rand::random_range(0..5_000)),
            1 => latest.after(rand::random_range(0..300)),
            _ => latest,
        };
        // Faults may cause the scan to fail.
        let _ = scan(&worker.client, time, &notes).await;
    }
}

async fn scan(client: &Client, time: Timestamp, notes: &SharedObservations) -> Result<(), Error> {
    let options = ScanOptions::default().at(ReadAt::Time(time));
    let items = client.scan_all(range(), options).await?;
    let state = items.into_iter().map(|item| (item.key, item.record.value)).collect();
    notes.lock().states.push((time, state, "a scan"));
    Ok(())
}

async fn follow(worker: Worker, notes: SharedObservations) {
    let (mut sets, mut from) = (vec![], WatchFrom::Start);
    while worker.continues().await {
        let Ok(mut watch) = open(&worker.client, from.clone()).await else { continue };
        let reported =
            timeout(Duration::from_secs(3), catch_up(&worker.client, &mut watch, &mut sets));
        if let Ok(Ok(time)) = reported.await {
            notes.lock().states.push((time, state_at(&sets, time), "a watch"));
        }
        from = WatchFrom::Token(watch.token());
    }
}

async fn open(client: &Client, from: WatchFrom) -> Result<Watch, Error> {
    client.watch(range(), WatchOptions::default().from(from)).await
}

/// Adds the changes up to a new watermark to `sets` and returns its timestamp.
async fn catch_up(
    client: &Client,
    watch: &mut Watch,
    sets: &mut Vec<ChangeSet>,
) -> Result<Timestamp, Error> {
    let mark = client.watermark(range()).await?;
    while let Some(set) = watch.recv_until(&mark).await? {
        sets.push(set);
    }
    Ok(mark.time)
}

async fn everything(client: &Client) -> Result<Vec<ChangeSet>, Error> {
    let mut sets = vec![];
    catch_up(client, &mut open(client, WatchFrom::Start).await?, &mut sets).await?;
    Ok(sets)
}

fn writes(sets: &[ChangeSet]) -> impl Iterator<Item = (Timestamp, &Key, &Value)> {
    sets.iter().flat_map(|set| {
        set.changes.iter().map(|change| {
            let value = change.after.as_ref().and_then(|after| after.value.as_ref());
            (set.time, &change.key, value.expect("every change has a new value"))
        })
    })
}

fn state_at(sets: &[ChangeSet], moment: Timestamp) -> State {
    let earlier = writes(sets).filter(|(time, ..)| *time <= moment);
    earlier.map(|(_, key, value)| (key.clone(), value.clone())).collect()
}

impl Observations {
    fn check(&self, sets: &[ChangeSet]) {
        let (mut of_value, mut of_key) = (BTreeMap::new(), BTreeMap::new());
        for (time, key, value) in writes(sets) {
            let first = *of_value.entry(value.as_bytes()).or_insert(time);
            assert_eq!(first, time, "point in time: a transaction has two timestamps");
            assert!(
                of_key.insert(key, time) <= Some(time),
                "point in time: timestamps of {key} decrease"
            );
        }
        for (value, time) in &self.commits {
            assert_eq!(
                of_value.get(value.as_bytes()),
                Some(time),
                "point in time: a commit differs from its acknowledgment"
            );
        }
        for (seen, time) in &self.causes {
            assert!(
                of_value[seen.as_bytes()] <= *time,
                "point in time: a commit is earlier than a value that its client had seen"
            );
        }
        for (time, state, source) in &self.states {
            assert_eq!(
                *state,
                state_at(sets, *time),
                "point in time: {source} differs from the model at {time:?}"
            );
        }
    }
}
