//! A consumer's workers count changes on all shards while they fail over, stop and restart. The
//! count must match the key versions, which shows that each change was counted once.

use std::time::Duration;

use aspen_client::{
    Client, Consumer, ConsumerOptions, Error, ErrorKind, KeyRange, ScanOptions, WatchFrom,
};
use madsim::time::{Instant, sleep, timeout};

use crate::sim::site::{RunningWorkload, Site, Worker, retry_until_ok};

/// The key that stores the number of changes counted so far.
const COUNTED: &str = "counted";

/// Timeout for receiving changes. It exceeds the time that a worker needs to take over the
/// consumer.
const SILENCE: Duration = Duration::from_secs(10);

/// A timeout longer than the lifetime of any locks left by a stopped node.
const PATIENCE: Duration = Duration::from_secs(60);

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let writers = (0..2).map(|_| site.client(write));
    let clients = writers.chain((0..3).map(|_| site.client(work))).collect();
    let check = |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let mut consumer = consumer(&client);
            let mut end = Instant::now() + PATIENCE;
            loop {
                match timeout(SILENCE, count(&client, &mut consumer, false)).await {
                    Ok(Ok(_)) => end = Instant::now() + PATIENCE,
                    // The next attempt may succeed in taking over the consumer.
                    Ok(Err(_)) => {}
                    Err(_) => {
                        let (counted, written) = retry_until_ok(|| look(&client)).await;
                        if counted == written {
                            return;
                        }
                        let reported = format!("{counted} of {written} changes are counted");
                        assert!(counted < written && Instant::now() < end, "consumers: {reported}");
                    }
                }
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

fn consumer(client: &Client) -> Consumer {
    let takeover = Duration::from_secs(1);
    let options = ConsumerOptions::default().from(WatchFrom::Start).takeover_timeout(takeover);
    client.consumer("counting", KeyRange::prefix("consume/"), options).expect("valid name")
}

async fn write(worker: Worker) {
    while worker.continues().await {
        let key = format!("consume/{}", rand::random_range(0..12));
        // Ignore errors: the key's version reveals whether the write was applied.
        let _ = worker.client.put(key, "x").await;
    }
}

async fn work(worker: Worker) {
    while worker.continues().await {
        let mut consumer = consumer(&worker.client);
        for _ in 0..rand::random_range(1..40) {
            let is_slow = rand::random_range(0..8) == 0;
            let counted = count(&worker.client, &mut consumer, is_slow);
            match timeout(Duration::from_secs(5), counted).await {
                Ok(Ok(counted)) => worker.log(format_args!("counted {counted}")),
                // The worker was canceled, or another worker took over.
                Ok(Err(_)) | Err(_) => break,
            }
            if !worker.continues().await {
                break;
            }
        }
    }
}

/// Counts the changes of the next change set. Returns the new count.
async fn count(client: &Client, consumer: &mut Consumer, is_slow: bool) -> Result<u64, Error> {
    let set = consumer.recv().await?;
    let seen = client.get(COUNTED).await?;
    if is_slow {
        sleep(Duration::from_millis(1_500)).await;
    }
    let counted = seen.as_ref().map_or(0, |seen| number(seen.value.as_bytes()));
    let counted = counted + set.changes.len() as u64;
    let effects = client.transaction().expect(COUNTED, &seen).put(COUNTED, counted.to_string());
    let outcome = consumer.commit(effects).await;
    let is_conflict = outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Conflict);
    assert!(!is_conflict, "consumers: another worker counted without advancing the cursor");
    outcome?;
    Ok(counted)
}

fn number(text: &[u8]) -> u64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).expect("valid count")
}

/// Returns the number of changes that the consumer counted and the number that actually occurred.
/// There must be no concurrent writes.
async fn look(client: &Client) -> Result<(u64, u64), aspen_client::Error> {
    let mut scan = client.scan(KeyRange::prefix("co"), ScanOptions::default()).await?;
    let (mut counted, mut written) = (0, 0);
    while let Some(items) = scan.next_page().await? {
        for item in items {
            match item.key.as_bytes() {
                key if key == COUNTED.as_bytes() => counted = number(item.record.value.as_bytes()),
                key if key.starts_with(b"consume/") => written += item.record.version.get(),
                _ => {}
            }
        }
    }
    Ok((counted, written))
}
