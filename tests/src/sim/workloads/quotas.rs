//! Keys are created and deleted under a small quota, on one shard and across shards.
//!
//! No shard ever exceeds its share of the quota, and the final count matches the stored keys.

use aspen_client::{Amount, Client, KeyRange, QuotaLimit, ScanOptions};

use crate::sim::site::{RunningWorkload, Site, Worker, retry_until_ok};

const KEYS: u64 = 48;
const LIMIT: QuotaLimit = QuotaLimit { keys: Some(12), bytes: Some(400) };

pub async fn prepare(client: &Client) {
    let prefix = "quota/*".parse().expect("valid pattern");
    retry_until_ok(|| client.admin().set_quota(&prefix, Some(LIMIT))).await;
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let clients = (0..4).map(|_| site.client(work)).collect();
    let check = |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let stored = async || {
                let scan = || client.scan_all(KeyRange::prefix("quota/"), ScanOptions::default());
                retry_until_ok(scan).await
            };
            // Repeat until the keys are stable, because a write with an unknown outcome may still
            // be applied.
            loop {
                let (items, quotas) =
                    (stored().await, retry_until_ok(|| client.admin().quotas()).await);
                if items == stored().await {
                    let each = items
                        .iter()
                        .map(|it| Amount::of(it.key.as_bytes(), Some(&it.record.value)));
                    let sum = each.fold(Amount::default(), Amount::plus);
                    return assert_eq!(
                        quotas[0].used, sum,
                        "quotas: recorded usage does not match the keys"
                    );
                }
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn work(worker: Worker) {
    let key = || format!("quota/{}", rand::random_range(0..KEYS));
    let value = || vec![7; rand::random_range(0..48)];
    while worker.continues().await {
        let txn = worker.client.transaction();
        let txn = match rand::random_range(0..3) {
            0 => txn.put(key(), value()),
            1 => txn.put(key(), value()).put(key(), value()),
            _ => txn.delete(key()).delete(key()).delete(key()),
        };
        if let Err(error) = txn.commit().await {
            worker.log(format_args!("writes nothing: {error}"));
        } else if let Ok(quotas) = worker.client.admin().quotas().await {
            // A reshard does not divide the keys as evenly as the limit.
            let is_within = quotas[0].fullest_percent <= 100 || worker.reshards;
            assert!(is_within, "quotas: a shard holds more than its share");
        }
    }
}
