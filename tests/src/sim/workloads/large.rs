//! Values of up to 1 MiB, on disks that hold only a few of them.
//!
//! Each key has a single writer, which therefore knows the key's possible values: the last
//! acknowledged write, or any write whose outcome is unknown.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aspen_client::{Client, Record, Retention};
use aspen_core::limits::VALUE_BYTES_MAX;
use tokio::time::sleep;

use crate::sim::site::{RunningWorkload, Site, Worker, retry_until_ok};

const CLIENTS: usize = 3;

/// The pause between a client's writes. The total rate is then about 15 MB/s, so a disk can hold
/// the one second of log that a leader retains for an unresponsive follower.
const PAUSE: Duration = Duration::from_millis(60);

/// The possible values of a key. Maps each write's number to the length of its value, or to `None`
/// for a deletion.
#[derive(Clone)]
struct Possible(Arc<Mutex<BTreeMap<u64, Option<usize>>>>);

impl Possible {
    /// Creates the state for a key that has never been written.
    fn new() -> Self {
        Self(Arc::new(Mutex::new(BTreeMap::from([(0, None)]))))
    }

    /// Records a write that may be applied now or later.
    fn sent(&self, number: u64, length: Option<usize>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(number, length);
    }

    /// Records an acknowledged write, which supersedes earlier acknowledged ones.
    fn acknowledged(&self, number: u64, before: &mut Option<u64>) {
        let mut possible = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        possible.remove(&before.replace(number).unwrap_or(0));
    }

    fn check(&self, key: &str, found: Option<&Record>) {
        let possible = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_found = |(number, length): (&u64, &Option<usize>)| match (found, length) {
            (Some(record), Some(length)) => record.value.as_bytes() == value(*number, *length),
            (found, length) => found.is_none() && length.is_none(),
        };
        let found = || found.map(|record| record.value.as_bytes().len());
        assert!(
            possible.iter().any(is_found),
            "large: {key} is {:?}, not in {possible:?}",
            found()
        );
    }
}

fn value(number: u64, length: usize) -> Vec<u8> {
    let mut value = vec![number as u8; length];
    let head = length.min(8);
    value[..head].copy_from_slice(&number.to_le_bytes()[..head]);
    value
}

fn key(slot: usize) -> String {
    format!("large/{slot}")
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    // Retaining such large changes would inflate disk usage, but watchers need every change.
    let retention = match site.plan.keeps_changes() {
        true => Retention { ms: u64::MAX, bytes: u64::MAX },
        false => Retention::NONE,
    };
    let keys: Vec<Possible> = (0..CLIENTS).map(|_| Possible::new()).collect();
    let client = |(slot, possible): (usize, &Possible)| {
        let possible = possible.clone();
        site.client(move |worker| work(worker, key(slot), possible, retention))
    };
    let clients = keys.iter().enumerate().map(client).collect();
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            for (slot, possible) in keys.iter().enumerate() {
                let found = retry_until_ok(|| client.get(key(slot))).await;
                possible.check(&key(slot), found.as_ref());
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn work(worker: Worker, key: String, possible: Possible, retention: Retention) {
    let (mut acknowledged, mut is_retained) = (None, false);
    for number in 1.. {
        if !worker.continues().await {
            return;
        }
        sleep(PAUSE).await;
        is_retained = is_retained || worker.client.admin().set_retention(retention).await.is_ok();
        let length = match rand::random_range(0..8) {
            0 => None,
            // Sizes that the log may round up.
            1..5 => Some(VALUE_BYTES_MAX >> rand::random_range(0..5)),
            _ => Some(rand::random_range(0..=VALUE_BYTES_MAX)),
        };
        possible.sent(number, length);
        let written = match length {
            Some(length) => worker.client.put(&*key, value(number, length)).await.err(),
            None => worker.client.delete(&*key).await.err(),
        };
        match written {
            None => {
                possible.acknowledged(number, &mut acknowledged);
                worker.log(format_args!("{key}: {length:?} bytes"));
            }
            Some(error) => worker.log(format_args!("{key}: {error}")),
        }
        if let Ok(found) = worker.client.get(&*key).await {
            possible.check(&key, found.as_ref());
        }
    }
}
