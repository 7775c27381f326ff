//! Churn: bulk deletion of a million keys, and a day's worth of writes and deletes on a small key
//! set.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use aspen_client::{Client, KeyRange};
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::dev::megabytes;
use crate::disk;
use crate::failure::Failure;
use crate::load::{self, spread};
use crate::scan::{KEYS, fill};
use crate::throttled::ThrottledWrites;

const SHARDS: u16 = 8;

/// Number of small writes per second during the deletion.
const RATE: u64 = 1_000;

/// Length of the pause after loading the keys and of the baseline run. This is roughly as long as
/// the deletion takes.
const QUIET: Duration = Duration::from_secs(60);

/// Total number of writes and deletes. The first node's resource usage is sampled at equal
/// intervals during the run.
const WRITES: u64 = 10_000_000;
const PARTS: u64 = 50;
const CHURNED_KEYS: u64 = 10_000;
const IN_FLIGHT: usize = 256;

/// Measures bulk deletion on three nodes.
pub fn removal() -> Result<(), Failure> {
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, SHARDS)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    println!("\nbulk deletion of {KEYS} keys with 100-byte values: {}", load::THREE_NODES);
    runtime.block_on(fill(&client, SHARDS))?;
    // Wait for the flushes and snapshots triggered by the load.
    std::thread::sleep(QUIET);
    let small = ThrottledWrites::start(&runtime, &client, RATE);
    std::thread::sleep(QUIET);
    small.finish(&runtime)?.print("small writes before");
    let (begun, small) = (Instant::now(), ThrottledWrites::start(&runtime, &client, RATE));
    let removed = runtime.block_on(client.delete_range(KeyRange::prefix("key-"), |_| {}))?;
    let took = begun.elapsed().as_secs_f64();
    let beside = small.finish(&runtime)?;
    println!("max write latency in each second, ms: {:?}", beside.longest_by_second());
    beside.print("small writes during deletion");
    println!("{removed} keys deleted in {took:.1} s");
    runtime.block_on(client.close());
    cluster.stop()
}

/// Measures repeated writes and deletes of a small key set on three nodes.
pub fn measure() -> Result<(), Failure> {
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, 1)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    let mut series = ["disk, MiB", "memory, MB", "open files"].map(|title| (title, vec![]));
    println!(
        "\n{WRITES} puts and deletes over {CHURNED_KEYS} keys; disk, memory and open files of one \
         node"
    );
    let (process, node) = (cluster.process(1)?, cluster.directory().join("node-1"));
    let next = Arc::new(AtomicU64::new(0));
    for part in 1..=PARTS {
        let begun = Instant::now();
        runtime.block_on(churn(&client, &next, part * WRITES / PARTS))?;
        let rate = (WRITES / PARTS) as f64 / begun.elapsed().as_secs_f64();
        let files = std::fs::read_dir(format!("/proc/{process}/fd"))?.count();
        let memory = megabytes(process, "VmRSS").ok_or("no VmRSS")?;
        let disk = disk::bytes(&node) >> 20;
        series
            .iter_mut()
            .zip([disk as f64, memory, files as f64])
            .for_each(|(all, now)| all.1.push(now));
        println!(
            "{:>9}  {rate:>7.0}/s  {disk:>5} MiB  {memory:>4.0} MB  {files:>3} files",
            part * WRITES / PARTS
        );
    }
    crate::plot::lines(
        "target/plots/churn.svg",
        "writes (millions)",
        WRITES as f64 / 1e6,
        &series,
    )?;
    runtime.block_on(client.close());
    cluster.stop()
}

/// Issues two-thirds puts and one-third deletes until `next` reaches `end`.
async fn churn(client: &Client, next: &Arc<AtomicU64>, end: u64) -> Result<(), Failure> {
    let mut tasks = JoinSet::new();
    for _ in 0..IN_FLIGHT {
        let (client, next) = (client.clone(), next.clone());
        tasks.spawn(async move {
            loop {
                let n = next.fetch_add(1, Ordering::Relaxed);
                if n >= end {
                    return Ok::<_, Failure>(());
                }
                let key = format!("churn-{:08}", spread(n) % CHURNED_KEYS);
                match spread(n) % 3 {
                    0 => drop(client.delete(key).await?),
                    _ => drop(client.put(key, [b'v'; 100]).await?),
                }
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}
