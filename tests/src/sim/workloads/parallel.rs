//! Bursts of calls and puts on a few tags, which share a batch and so run in parallel.
//!
//! Checks that a call sees the writes that were acknowledged before it, and the revision that it
//! gets. Some nodes apply serially, so any other wrong result makes the replicas diverge.

use aspen_client::{Client, Error, Val};
use futures::future::join_all;

use crate::sim::site::{RunningWorkload, Site, Worker, is_outage};

const TAGS: u32 = 4;
const BURST: u64 = 12;

/// What a request of a burst did.
enum Done {
    Inserted,
    Other,
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let clients = (0..2).map(|_| site.client(work)).collect();
    // The clients check each response, and the run compares the replicas.
    let check = |_: Client| -> aspen_net::BoxFuture<()> { Box::pin(async {}) };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn work(worker: Worker) {
    let mut inserted = [0; TAGS as usize];
    let mut requests = 0;
    while worker.continues().await {
        let mut burst = vec![];
        for _ in 0..BURST {
            requests += 1;
            let tag = rand::random_range(0..TAGS);
            let sent = request(&worker, tag, requests, inserted[tag as usize]);
            burst.push(async move { (tag, sent.await) });
        }
        for (tag, result) in join_all(burst).await {
            match result {
                Ok(Done::Inserted) => inserted[tag as usize] += 1,
                Ok(Done::Other) => {}
                Err(error) if is_outage(&error) => {}
                Err(error) => panic!("parallel: a request on tag {tag} must not fail: {error}"),
            }
        }
        worker.log(format_args!("parallel: inserted {inserted:?}"));
    }
}

/// Sends one random request. This worker has inserted at least `inserted` items with the tag.
async fn request(worker: &Worker, tag: u32, id: u64, inserted: u32) -> Result<Done, Error> {
    let client = &worker.client;
    let prefix = format!("{{parallel{tag}}}");
    let items = format!("{prefix}/item/");
    let counter = format!("{prefix}/counter/");
    let id = format!("{}.{id}", worker.number);
    match rand::random_range(0..6) {
        // Scans get slower with each item.
        0 if inserted < 50 => {
            client.put(format!("{items}{id}"), "").await?;
            return Ok(Done::Inserted);
        }
        0 | 1 => {
            let args = [Val::List(vec![Val::String(items)])];
            let reply = client.call("probe", "sizes", &prefix, &args).await?;
            let Some(Val::List(sizes)) = reply.value else { panic!("{:?}", reply.value) };
            let is_current = matches!(sizes[..], [Val::U32(size)] if size >= inserted);
            assert!(is_current, "parallel: saw {sizes:?} after {inserted} inserts");
        }
        2 => {
            let value = rand::random::<u64>().to_be_bytes().to_vec();
            client.put(format!("{counter}0"), value).await?;
        }
        3 => {
            let args = [Val::String(counter), Val::U32(1), Val::Bool(false)];
            client.call("probe", "counters", &prefix, &args).await?;
        }
        _ => {
            let args = [prefix.as_str(), "revision", id.as_str()].map(Val::from);
            let reply = client.call("probe", "stamp", &prefix, &args).await?;
            let revision = Some(Val::U64(reply.revision.get()));
            assert_eq!(reply.value, revision, "parallel: {id} saw another revision than it got");
        }
    }
    Ok(Done::Other)
}
