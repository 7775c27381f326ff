//! Transactions allocate decreasing numbers by reading only the lowest number allocated so far.

use std::collections::BTreeSet;

use aspen_client::{Client, Error, Key, KeyRange, ScanOptions};

use crate::sim::site::{RunningWorkload, Site, Worker, retry_until_ok};

const PREFIX: &str = "number/";
const HIGHEST: u64 = u64::MAX;

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let clients = (0..3).map(|_| site.client(work)).collect();
    let check = |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let range = || KeyRange::prefix(PREFIX);
            let drawn = retry_until_ok(|| client.scan_all(range(), ScanOptions::default())).await;
            let numbers: BTreeSet<u64> = drawn.iter().map(|item| number(&item.key)).collect();
            assert_eq!(numbers.len(), drawn.len(), "numbers: duplicate number");
            let lowest = numbers.first().map_or(0, |lowest| HIGHEST - lowest + 1);
            assert_eq!(numbers.len() as u64, lowest, "numbers: skipped number");
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

/// Parses the number in a key. The suffix is random, so the keys span all shards.
fn number(key: &Key) -> u64 {
    let text = key.to_string();
    let digits = text.split('/').nth(1).expect("the number is between slashes");
    u64::from_str_radix(digits, 16).expect("the number has hexadecimal digits")
}

async fn work(worker: Worker) {
    while worker.continues().await {
        match draw(&worker.client).await {
            Ok(drawn) => worker.log(format_args!("draws {}", HIGHEST - drawn)),
            Err(error) => worker.log(format_args!("no number allocated: {error}")),
        }
    }
}

async fn draw(client: &Client) -> Result<u64, Error> {
    let own: u64 = rand::random();
    let drawn = client.transact(|t| async move {
        let lowest = t.scan(KeyRange::prefix(PREFIX), Some(1)).await?;
        let next = lowest.first().map_or(HIGHEST, |(key, _)| number(key) - 1);
        t.put(format!("{PREFIX}{next:016x}/{own:016x}"), "");
        Ok(next)
    });
    Ok(drawn.await?.value)
}
