//! Measures a node's disk usage during and after repeated overwrites of large values.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use aspen_client::Client;
use futures::stream::{self, StreamExt, TryStreamExt};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load;
use crate::throttled::ThrottledWrites;

/// Number of maximum-size writes, spread over a few keys (10 MiB of live data).
const WRITES: u64 = 3_000;
const KEYS: u64 = 10;
const VALUE_BYTES: usize = 1 << 20;

const CONCURRENCY: usize = 8;
const SHARDS: u16 = 8;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Time allowed for the nodes to apply and flush the large writes after the last response.
const TAIL: Duration = Duration::from_secs(5);

/// Warm-up period, needed because performance in the first seconds after startup is not
/// representative.
const WARM_UP: Duration = Duration::from_secs(30);

/// Space counts as reclaimed once a node's disk usage falls to this size. Logs may account for most
/// of this amount.
const IDLE_BYTES_MAX: u64 = 400 << 20;

/// Timeout for space reclamation.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(300);

/// Measures disk usage and the impact of reclamation on a workload of `rate` small writes per
/// second.
pub fn measure(time: Duration, rate: u64) -> Result<(), Failure> {
    println!(
        "\n{WRITES} writes of 1 MiB over {KEYS} keys, three nodes with {SHARDS} shards, disk \
         usage per node"
    );
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, SHARDS)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    std::thread::sleep(WARM_UP);
    let small = ThrottledWrites::start(&runtime, &client, rate);
    std::thread::sleep(time);
    small.finish(&runtime)?.print_with_calm("small writes before");
    let node = directory.path().join("node-1");
    let (stop, sampler) = (Arc::new(AtomicBool::new(false)), size_sampler(&node));
    let stops = stop.clone();
    let sampler = std::thread::spawn(move || sampler(&stops));
    let begun = Instant::now();
    runtime.block_on(write(&client))?;
    println!("large writes: {:.0} per second", WRITES as f64 / begun.elapsed().as_secs_f64());
    stop.store(true, Ordering::Relaxed);
    let mut sizes = sampler.join().map_err(|_| "disk usage sampling failed")?;
    sizes.sort_unstable();
    let small = ThrottledWrites::start(&runtime, &client, rate);
    std::thread::sleep(TAIL);
    small.finish(&runtime)?.print_with_calm("small writes after large writes");
    let after_tail = bytes(&node);
    // The change log makes up most of the state. Disabling the change log creates reclaimable space
    // in every kind of file.
    cluster.run(&["cluster", "retention", "--time", "0"])?;
    let small = ThrottledWrites::start(&runtime, &client, rate);
    let begun = Instant::now();
    while bytes(&node) > IDLE_BYTES_MAX && begun.elapsed() < RECLAIM_TIMEOUT {
        std::thread::sleep(10 * SAMPLE_INTERVAL);
    }
    let return_time = begun.elapsed();
    let delays = small.finish(&runtime)?;
    println!("max write latency in each second, ms: {:?}", delays.longest_by_second());
    delays.print_with_calm("small writes during reclamation");
    println!(
        "disk usage while writing: median {} MiB, peak {} MiB; afterward: {} MiB; after {} s: {} \
         MiB",
        mebibytes(sizes.get(sizes.len() / 2)),
        mebibytes(sizes.last()),
        mebibytes(Some(&after_tail)),
        return_time.as_secs(),
        mebibytes(Some(&bytes(&node))),
    );
    // Wait for the other nodes to finish reclaiming space.
    std::thread::sleep(WARM_UP);
    let small = ThrottledWrites::start(&runtime, &client, rate);
    std::thread::sleep(time);
    small.finish(&runtime)?.print_with_calm("small writes after");
    runtime.block_on(client.close());
    cluster.stop()
}

async fn write(client: &Client) -> Result<(), Failure> {
    let value = vec![b'v'; VALUE_BYTES];
    let writes = stream::iter(0..WRITES).map(|n| {
        let (client, value) = (client.clone(), value.clone());
        async move { client.put(format!("large-{}", n % KEYS), value).await.map(|_| ()) }
    });
    writes.buffer_unordered(CONCURRENCY).try_collect::<Vec<()>>().await?;
    Ok(())
}

/// Returns a closure that samples a directory's size until stopped.
fn size_sampler(directory: &Path) -> impl FnOnce(&AtomicBool) -> Vec<u64> + Send + use<> {
    let directory = directory.to_path_buf();
    move |stop| {
        let mut sizes = vec![];
        while !stop.load(Ordering::Relaxed) {
            sizes.push(bytes(&directory));
            std::thread::sleep(SAMPLE_INTERVAL);
        }
        sizes
    }
}

/// Returns a directory's disk usage in bytes. Tolerates concurrent file creation and deletion.
pub fn bytes(directory: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    let of = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes(&entry.path()),
        Ok(found) => found.blocks() * 512,
        Err(_) => 0,
    };
    entries.flatten().map(of).sum()
}

fn mebibytes(bytes: Option<&u64>) -> u64 {
    bytes.map_or(0, |bytes| bytes >> 20)
}
