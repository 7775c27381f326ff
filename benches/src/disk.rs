//! A node's disk usage during and after repeated overwrites of large values.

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

const AT_ONCE: usize = 8;
const SHARDS: u16 = 8;

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Time for the nodes to apply and flush the large writes after the last response.
const TAIL: Duration = Duration::from_secs(5);

/// A cluster's first seconds are not representative.
const WARM_UP: Duration = Duration::from_secs(30);

/// Space counts as reclaimed once a node's usage falls to this size, most of which may be logs.
const BYTES_AT_REST: u64 = 400 << 20;

/// Timeout for space reclamation.
const RETURN_TIME_MAX: Duration = Duration::from_secs(300);

/// Measures disk usage and the impact of reclamation on `rate` small writes per second.
pub fn measure(time: Duration, rate: u64) -> Result<(), Failure> {
    println!(
        "\n{WRITES} writes of 1 MiB over {KEYS} keys, three nodes with {SHARDS} shards, the disk \
         of one node"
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
    let (stop, looks) = (Arc::new(AtomicBool::new(false)), stop_and_looks(&node));
    let stops = stop.clone();
    let looks = std::thread::spawn(move || looks(&stops));
    let begun = Instant::now();
    runtime.block_on(write(&client))?;
    println!("large writes: {:.0} a second", WRITES as f64 / begun.elapsed().as_secs_f64());
    stop.store(true, Ordering::Relaxed);
    let mut sizes = looks.join().map_err(|_| "the looks at the disk failed")?;
    sizes.sort_unstable();
    let small = ThrottledWrites::start(&runtime, &client, rate);
    std::thread::sleep(TAIL);
    small.finish(&runtime)?.print_with_calm("small writes right after the large");
    let after_tail = bytes(&node);
    // The change log dominates the state; disabling it leaves space to reclaim in every kind of
    // file.
    cluster.run(&["retention", "--time", "0"])?;
    let small = ThrottledWrites::start(&runtime, &client, rate);
    let begun = Instant::now();
    while bytes(&node) > BYTES_AT_REST && begun.elapsed() < RETURN_TIME_MAX {
        std::thread::sleep(10 * LOOK_EVERY);
    }
    let return_time = begun.elapsed();
    let delays = small.finish(&runtime)?;
    println!("longest write of each second, ms: {:?}", delays.longest_by_second());
    delays.print_with_calm("small writes while room comes back");
    println!(
        "while writing: half of the time at most {} MiB, never more than {} MiB; then {} MiB, and \
         {} s later {} MiB",
        mebibytes(sizes.get(sizes.len() / 2)),
        mebibytes(sizes.last()),
        mebibytes(Some(&after_tail)),
        return_time.as_secs(),
        mebibytes(Some(&bytes(&node))),
    );
    // Wait for the other nodes to finish.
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
    writes.buffer_unordered(AT_ONCE).try_collect::<Vec<()>>().await?;
    Ok(())
}

/// Returns a closure that samples a directory's size until stopped.
fn stop_and_looks(directory: &Path) -> impl FnOnce(&AtomicBool) -> Vec<u64> + Send + use<> {
    let directory = directory.to_path_buf();
    move |stop| {
        let mut sizes = vec![];
        while !stop.load(Ordering::Relaxed) {
            sizes.push(bytes(&directory));
            std::thread::sleep(LOOK_EVERY);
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
