//! One client sends writes, a conflicting transaction and a panicking call concurrently, so that
//! they share a batch.
//!
//! Each request must get its own outcome, and each write must be applied once. Duplicates arise
//! naturally from the network and from client retries.

use aspen_client::Client;
use futures::future::{join, join_all, join3};

use crate::sim::invariants::acknowledged::Tally;
use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};

/// Number of keys that each burst writes. Each key's version counts its writes, and the versions
/// differ between keys.
const KEYS: usize = 5;
/// An existing key with the same tag as all other keys here.
const TAKEN: &str = "{pack}/taken";

pub async fn prepare(client: &Client, site: &Site<'_>) {
    retry_until_ok(|| client.functions().upload("hostile", site.components["echo"].clone())).await;
    retry_until_ok(|| client.put(TAKEN, "x")).await;
}

fn key(slot: usize) -> String {
    format!("{{pack}}/{slot}")
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let tallies: [Tally; KEYS] = Default::default();
    let counted = tallies.clone();
    let clients = vec![site.client(move |worker| work(worker, counted))];
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            for (slot, tally) in tallies.iter().enumerate() {
                let found = retry_until_ok(|| client.get(key(slot))).await;
                tally.check(&key(slot), found.map_or(0, |record| record.version.get()));
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn work(worker: Worker, tallies: [Tally; KEYS]) {
    while worker.continues().await {
        let first = rand::random_range(0..KEYS);
        let puts = join_all((first..KEYS).map(|slot| put(&worker, slot, &tallies[slot])));
        join3(puts, join(conflict(&worker), conflict(&worker)), hostile_call(&worker)).await;
    }
}

async fn put(worker: &Worker, slot: usize, tally: &Tally) {
    tally.sent();
    match worker.client.put(key(slot), "x").await {
        Ok(written) => {
            tally.acknowledged();
            tally.check(&key(slot), written.version.get());
            worker.log(format_args!("batch {slot}: {}", written.version));
        }
        Err(error) if is_outage(&error) => worker.log("batch: unknown"),
        Err(error) => panic!("batches: a put had an unexpected result: {error}"),
    }
}

/// Forces a conflict by requiring an existing key to be absent. If the write were applied, it would
/// corrupt a count.
async fn conflict(worker: &Worker) {
    match worker.client.transaction().expect_absent(TAKEN).put(key(0), "y").commit().await {
        Err(_) => {}
        Ok(other) => panic!("batches: a conflict had an unexpected result: {other:?}"),
    }
}

async fn hostile_call(worker: &Worker) {
    match worker.client.call("hostile", "panic", TAKEN, &[]).await {
        Err(error) if error.fault().is_some() || is_outage(&error) => {}
        other => panic!("batches: a call that panics had an unexpected result: {other:?}"),
    }
}
