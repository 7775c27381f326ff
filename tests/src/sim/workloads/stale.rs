//! Stale reads on any node.
//!
//! One client writes a key and the others only read it. A writer follows the leader, but a reader
//! may stay connected to a former leader.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aspen_client::{Client, ReadAt};
use madsim::time::Instant;

use crate::sim::invariants::staleness::Acknowledgements;
use crate::sim::site::{RunningWorkload, Site, Worker, retry_until_ok};

const KEY: &str = "{stale}/key";

/// The acknowledged writes, shared by the clients.
type Writes = Arc<Mutex<Acknowledgements>>;

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let writes = Writes::default();
    let of_writer = writes.clone();
    let mut clients = vec![site.client(move |worker| write(worker, of_writer))];
    for _ in 0..2 {
        let writes = writes.clone();
        clients.push(site.client(move |worker| read(worker, writes)));
    }
    let check = |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            retry_until_ok(|| client.get("{stale}/any")).await;
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn write(worker: Worker, writes: Writes) {
    let mut number = 0u64;
    while worker.continues().await {
        number += 1;
        if worker.client.put(KEY, number.to_string()).await.is_ok() {
            writes.lock().unwrap_or_else(PoisonError::into_inner).note(number);
        }
        look(&worker, &writes).await;
    }
}

async fn read(worker: Worker, writes: Writes) {
    while worker.continues().await {
        look(&worker, &writes).await;
    }
}

async fn look(worker: &Worker, writes: &Writes) {
    let bound = Duration::from_millis([0, 100, 1_000][rand::random_range(0..3)]);
    let started = Instant::now();
    let Ok(read) = worker.client.get_many([KEY], ReadAt::Stale(bound)).await else { return };
    let found = read.records[0].as_ref().map_or(0, |record| {
        let text = String::from_utf8_lossy(record.value.as_bytes()).into_owned();
        text.parse().expect("a number was written")
    });
    worker.log(format_args!("stale {bound:?}: {found}"));
    writes.lock().unwrap_or_else(PoisonError::into_inner).check(started, bound, found);
}
