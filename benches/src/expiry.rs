//! Measures the memory usage of a million keys with a TTL, and the rate at which they are deleted
//! when they all expire at once.

use std::time::{Duration, Instant};

use aspen_client::{Client, KeyRange, ScanOptions, TransactionBuilder};
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::dev::{Dev, megabytes};
use crate::failure::Failure;
use crate::load;

/// The maximum number of keys with a TTL per shard.
const KEYS: u64 = 1_000_000;
const KEYS_PER_WRITE: u64 = 500;
const CONCURRENCY: usize = 8;

/// Time from the first write until all keys expire. This is longer than it takes to load the keys.
const DUE_AFTER: Duration = Duration::from_secs(120);

/// Measures memory usage and deletion rate on three nodes with one shard.
pub fn measure() -> Result<(), Failure> {
    println!("\n{KEYS} keys with a time to live in one shard, `aspen dev --nodes 3 --shards 1`");
    let (without, _) = fill_and_wait(false)?;
    let (with, gone) = fill_and_wait(true)?;
    println!(
        "memory per node: {without:.0} MB, plus {:.0} MB with TTLs; expiration rate: {:.0} keys/s",
        with - without,
        KEYS as f64 / gone.as_secs_f64(),
    );
    Ok(())
}

/// Returns the megabytes used per node with all keys loaded, and the time taken to expire them.
fn fill_and_wait(expires: bool) -> Result<(f64, Duration), Failure> {
    let directory = tempfile::tempdir_in("target")?;
    let dev = Dev::start(directory.path(), 1)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(Client::connect(&dev.ticket()?))?;
    let due = Instant::now() + DUE_AFTER;
    runtime.block_on(fill(&client, expires.then_some(due)))?;
    if Instant::now() >= due {
        return Err("this machine is too slow: keys began to expire before loading finished".into());
    }
    let memory = megabytes(dev.id(), "VmRSS").ok_or("no VmRSS")? / 3.0;
    let mut took = Duration::ZERO;
    if expires {
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let one = ScanOptions::default().keys_only(true).limit(1);
        while !runtime.block_on(client.scan_all(KeyRange::all(), one))?.is_empty() {
            std::thread::sleep(Duration::from_millis(100));
        }
        took = due.elapsed();
    }
    runtime.block_on(client.close());
    dev.stop()?;
    Ok((memory, took))
}

/// Writes all keys, setting each to expire at `due`.
async fn fill(client: &Client, due: Option<Instant>) -> Result<(), Failure> {
    let mut tasks = JoinSet::new();
    for from in (0..KEYS).step_by(KEYS_PER_WRITE as usize) {
        let client = client.clone();
        tasks.spawn(async move {
            let left = due.map(|due| due.saturating_duration_since(Instant::now()));
            let expiry = left.map_or_else(Default::default, aspen_client::ttl);
            let keys = from..from + KEYS_PER_WRITE;
            let write = keys.fold(TransactionBuilder::new(), |txn, n| {
                txn.write_expiring(format!("key-{n:012}"), [b'v'; 20], expiry)
            });
            client.commit(write.build()?).await?;
            Ok::<(), Failure>(())
        });
        if tasks.len() >= CONCURRENCY {
            tasks.join_next().await.transpose()?.transpose()?;
        }
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}
