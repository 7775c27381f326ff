//! Bursts of one client: writes, a conflict and a call that panics at the same moment, so that they share a pack.
//!
//! Each request must get its own outcome, and each write must happen once. Repeats come by themselves: the network doubles
//! messages, and the client asks again after a lost answer.

use aspen_client::{CallError, Client, TransactionOutcome, WriteError};
use futures::future::{join, join_all, join3};

use crate::sim::invariants::acknowledged::Tally;
use crate::sim::site::{Site, WorkUnderWay, Worker, insist};

/// Keys that each burst writes. Their versions count the writes, and differ.
const KEYS: usize = 5;
/// A key that exists. Its tag is that of all keys here.
const TAKEN: &str = "{pack}/taken";

pub async fn prepare(client: &Client, site: &Site<'_>) {
    insist(|| client.upload("hostile", site.components["echo"].clone())).await;
    insist(|| client.put(TAKEN, "x")).await;
}

fn key(slot: usize) -> String {
    format!("{{pack}}/{slot}")
}

pub fn start(site: &Site<'_>) -> WorkUnderWay {
    let tallies: [Tally; KEYS] = Default::default();
    let counted = tallies.clone();
    let clients = vec![site.client(move |worker| work(worker, counted))];
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            for (slot, tally) in tallies.iter().enumerate() {
                let found = insist(|| client.get(key(slot))).await;
                tally.check(&key(slot), found.map_or(0, |record| record.version.get()));
            }
        })
    };
    WorkUnderWay { clients, check: Box::new(check) }
}

async fn work(worker: Worker, tallies: [Tally; KEYS]) {
    while worker.goes_on().await {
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
            worker.note(format_args!("pack {slot}: {}", written.version));
        }
        Err(WriteError::Request { .. }) => worker.note("pack: unknown"),
        Err(error) => panic!("packs: a put cannot end so: {error}"),
    }
}

/// Expects that a key which exists is absent. Its write would spoil a count.
async fn conflict(worker: &Worker) {
    match worker.client.transaction().absent(TAKEN).write(key(0), "y").commit().await {
        Ok(TransactionOutcome::Conflict { .. }) | Err(_) => {}
        Ok(other) => panic!("packs: a conflict cannot end so: {other:?}"),
    }
}

async fn hostile_call(worker: &Worker) {
    match worker.client.call("hostile", "panic", TAKEN, &[]).await {
        Err(CallError::Faulted { .. } | CallError::CallRequest { .. }) => {}
        other => panic!("packs: a call that panics cannot end so: {other:?}"),
    }
}
