//! Writes a workload's initial data, and reads all of it back afterward.

use aspen_client::{Client, KeyRange, ScanOptions, TransactionBuilder};

use crate::workload::{
    Audit, Failure, OPENING_BALANCE, account_key, check_value, join, key, value,
};

/// Keys per transaction.
const BATCH: usize = 500;

/// Progress is printed at each multiple of this many keys.
const PROGRESS_KEYS: u64 = 1_000_000;

/// Runs a command, and returns its result as JSON.
pub async fn run(client: &Client, command: &str, keys: u64) -> Result<String, Failure> {
    let opening = |_| OPENING_BALANCE.to_le_bytes();
    match command {
        "fill-keys" => fill(client, keys, key, value).await,
        "fill-accounts" => fill(client, keys, account_key, opening).await,
        "audit-keys" => audit(client, false).await,
        "audit-accounts" => audit(client, true).await,
        _ => Err(format!("unknown command {command}; run without arguments for help").into()),
    }
}

/// Writes each shard's keys in ascending order, so that a stalled shard does not delay the others.
async fn fill<const N: usize>(
    client: &Client,
    keys: u64,
    key: fn(u64) -> [u8; 16],
    value: fn(u64) -> [u8; N],
) -> Result<String, Failure> {
    let router = client.router();
    let mut shards = vec![vec![]; usize::from(router.shards())];
    (0..keys).for_each(|it| shards[usize::from(router.shard(&key(it)).get())].push(it));
    let write = |numbers: Vec<u64>| {
        let client = client.clone();
        async move {
            for batch in numbers.chunks(BATCH) {
                let mut writes = TransactionBuilder::new();
                for number in batch {
                    writes = writes.write(key(*number), value(*number));
                    progress("writing", number + 1);
                }
                client.commit(writes.build()?).await?;
            }
            Ok(())
        }
    };
    let tasks = shards.into_iter().map(write).collect();
    join(tasks).await?;
    Ok("{}".into())
}

/// Sums the balances of the accounts, or checks the values of the keys and sums their versions.
async fn audit(client: &Client, is_accounts: bool) -> Result<String, Failure> {
    let range = KeyRange::prefix(if is_accounts { "account/" } else { "key-" });
    let mut scan = client.scan(range, ScanOptions::default()).await?;
    let mut audit = Audit::default();
    let mut number = 0;
    while let Some(items) = scan.next_page().await? {
        for item in items {
            let value: &[u8] = item.record.value.as_bytes();
            if is_accounts {
                audit.add(OPENING_BALANCE, u64::from_le_bytes(value.try_into()?));
            } else {
                check_value(number, value)?;
                audit.add(1, item.record.version.get());
            }
            number += 1;
            progress("reading", number);
        }
    }
    Ok(audit.json())
}

fn progress(verb: &str, keys: u64) {
    if keys.is_multiple_of(PROGRESS_KEYS) {
        eprintln!("        {verb} key {keys}");
    }
}
