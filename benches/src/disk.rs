//! The room that a node takes on the disk while large values replace each other, and after.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use aspen_client::Client;
use futures::stream::{self, StreamExt, TryStreamExt};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load;
use crate::paced::PacedWrites;

/// Writes of the largest value, over a few keys: 10 MiB live.
const WRITES: u64 = 3_000;
const KEYS: u64 = 10;
const VALUE_BYTES: usize = 1 << 20;

const AT_ONCE: usize = 8;
const SHARDS: u16 = 8;

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The time after the last answer in which the nodes still apply and flush the large writes.
const TAIL: Duration = Duration::from_secs(5);

/// The first seconds of a cluster are not its usual ones.
const WARM_UP: Duration = Duration::from_secs(30);

/// The room has come back when a node takes no more than this: its logs may keep most of it.
const BYTES_AT_REST: u64 = 400 << 20;

/// The longest wait for that.
const RETURN_TIME_MAX: Duration = Duration::from_secs(300);

/// Measures the room, and what `rate` small writes a second feel of its return.
pub fn measure(time: Duration, rate: u64) -> Result<(), Failure> {
    println!(
        "\n{WRITES} writes of 1 MiB over {KEYS} keys, three nodes with {SHARDS} shards, the disk of one node"
    );
    let folder = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(folder.path(), 3, SHARDS)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    std::thread::sleep(WARM_UP);
    let small = PacedWrites::start(&runtime, &client, rate);
    std::thread::sleep(time);
    small.finish(&runtime)?.print_with_calm("small writes before");
    let node = folder.path().join("node-1");
    let (stop, looks) = (Arc::new(AtomicBool::new(false)), stop_and_looks(&node));
    let stops = stop.clone();
    let looks = std::thread::spawn(move || looks(&stops));
    let begun = Instant::now();
    runtime.block_on(write(&client))?;
    println!("large writes: {:.0} a second", WRITES as f64 / begun.elapsed().as_secs_f64());
    stop.store(true, Ordering::Relaxed);
    let mut sizes = looks.join().map_err(|_| "the looks at the disk failed")?;
    sizes.sort_unstable();
    let small = PacedWrites::start(&runtime, &client, rate);
    std::thread::sleep(TAIL);
    small.finish(&runtime)?.print_with_calm("small writes right after the large");
    let after_tail = bytes(&node);
    // Most of the states is their change log: without it every kind of file has room to give back.
    cluster.run(&["retention", "--time", "0"])?;
    let small = PacedWrites::start(&runtime, &client, rate);
    let begun = Instant::now();
    while bytes(&node) > BYTES_AT_REST && begun.elapsed() < RETURN_TIME_MAX {
        std::thread::sleep(10 * LOOK_EVERY);
    }
    let return_time = begun.elapsed();
    let delays = small.finish(&runtime)?;
    println!("longest write of each second, ms: {:?}", delays.longest_by_second());
    delays.print_with_calm("small writes while room comes back");
    println!(
        "while writing: half of the time at most {} MiB, never more than {} MiB; then {} MiB, and {} s later {} MiB",
        mebibytes(sizes.get(sizes.len() / 2)),
        mebibytes(sizes.last()),
        mebibytes(Some(&after_tail)),
        return_time.as_secs(),
        mebibytes(Some(&bytes(&node))),
    );
    // The other nodes end their work.
    std::thread::sleep(WARM_UP);
    let small = PacedWrites::start(&runtime, &client, rate);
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

/// Returns the sizes of a folder until it shall stop.
fn stop_and_looks(folder: &Path) -> impl FnOnce(&AtomicBool) -> Vec<u64> + Send + use<> {
    let folder = folder.to_path_buf();
    move |stop| {
        let mut sizes = vec![];
        while !stop.load(Ordering::Relaxed) {
            sizes.push(bytes(&folder));
            std::thread::sleep(LOOK_EVERY);
        }
        sizes
    }
}

/// Returns the bytes that the files of a folder take on the disk. Files come and go meanwhile.
pub fn bytes(folder: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(entries) = std::fs::read_dir(folder) else { return 0 };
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
