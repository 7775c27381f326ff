//! Measures plain and consistent scans of a million keys, with one shard and with eight.
//!
//! The nodes share one process. Client memory is measured on a separate `aspen scan` process with
//! its output discarded; timings use the streaming client in this process.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use aspen_client::{Client, KeyRange, ReadAt, ScanOptions, TransactionBuilder};
use aspen_core::placement::ShardRouter;
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::dev::{Dev, aspen, megabytes};
use crate::failure::Failure;
use crate::load::client_runtime;

/// Number of keys that [`fill`] writes.
pub const KEYS: u64 = 1_000_000;

/// Number of keys per write, and number of writes in flight.
const BATCH: usize = 500;
const IN_FLIGHT: usize = 16;

/// Number of times to run each kind of scan; the median is reported.
const ROUNDS: usize = 5;

fn key(n: u64) -> String {
    format!("key-{n:012}")
}

/// Writes all keys, batched by shard.
pub async fn fill(client: &Client, shards: u16) -> Result<(), Failure> {
    let router = ShardRouter::new(shards)?;
    let mut waiting = vec![vec![]; usize::from(shards)];
    let mut writes = JoinSet::new();
    for n in 0..KEYS {
        let shard = usize::from(router.shard(key(n).as_bytes()).get());
        waiting[shard].push(n);
        if waiting[shard].len() < BATCH && n + 1 < KEYS {
            continue;
        }
        let due = if n + 1 < KEYS { shard..shard + 1 } else { 0..waiting.len() };
        for keys in waiting[due].iter_mut().filter(|keys| !keys.is_empty()) {
            let some = std::mem::take(keys).into_iter();
            let some = some.fold(TransactionBuilder::new(), |t, n| t.write(key(n), [b'v'; 100]));
            let (client, some) = (client.clone(), some.build()?);
            writes.spawn(async move { client.commit(some).await.map(drop) });
        }
        while writes.len() > IN_FLIGHT {
            writes.join_next().await.ok_or("a write is in progress")???;
        }
    }
    while let Some(written) = writes.join_next().await {
        written??;
    }
    Ok(())
}

/// Scans all keys and returns the elapsed time.
async fn scan(client: &Client, consistent: bool) -> Result<Duration, Failure> {
    let start = Instant::now();
    let options =
        ScanOptions::default().at(if consistent { ReadAt::Snapshot } else { ReadAt::Latest });
    let mut scan = client.scan(KeyRange::all(), options).await?;
    let mut found = 0;
    while let Some(items) = scan.next_page().await? {
        found += items.len() as u64;
    }
    match found {
        KEYS => Ok(start.elapsed()),
        found => Err(format!("the scan found {found} keys").into()),
    }
}

/// Tracks a process's peak memory above its initial usage.
struct Watch {
    stop: Arc<AtomicBool>,
    thread: std::thread::JoinHandle<f64>,
}

impl Watch {
    fn start(id: u32) -> Watch {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            let resident = || megabytes(id, "VmRSS").unwrap_or(0.0);
            let (before, mut most) = (resident(), 0.0f64);
            while !stopped.load(Ordering::SeqCst) {
                most = most.max(resident() - before);
                std::thread::sleep(Duration::from_millis(5));
            }
            most
        });
        Watch { stop, thread }
    }

    fn most(self) -> f64 {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.join().unwrap_or(f64::NAN)
    }
}

/// Returns the total peak memory of an `aspen scan` process.
fn client_memory(directory: &Path, consistent: bool) -> Result<f64, Failure> {
    let mut command = Command::new(aspen()?);
    command.arg("--connect").arg(directory).args(["scan", "--limit", "0"]);
    if consistent {
        command.arg("--consistent");
    }
    let mut child = command.stdout(Stdio::null()).spawn()?;
    let mut most = 0.0f64;
    while child.try_wait()?.is_none() {
        // The high-water mark never decreases, so the last sample before exit is the peak.
        most = most.max(megabytes(child.id(), "VmHWM").unwrap_or(0.0));
        std::thread::sleep(Duration::from_millis(2));
    }
    if child.wait()?.success() { Ok(most) } else { Err("aspen scan failed".into()) }
}

/// A cluster preloaded with all keys.
struct Site {
    shards: u16,
    dev: Dev,
    client: Client,
    directory: tempfile::TempDir,
}

impl Site {
    /// Loads the cluster and restarts it, so that loading does not inflate its memory usage.
    async fn start(shards: u16) -> Result<Site, Failure> {
        let directory = tempfile::tempdir_in("target")?;
        let dev = Dev::start(directory.path(), shards)?;
        let client = Client::connect(&dev.ticket()?).await?;
        fill(&client, shards).await?;
        client.close().await;
        dev.stop()?;
        let dev = Dev::start(directory.path(), shards)?;
        let client = Client::connect(&dev.ticket()?).await?;
        Ok(Site { shards, dev, client, directory })
    }
}

/// Measures scans of a million keys.
pub fn measure() -> Result<(), Failure> {
    println!(
        "\nscan of {KEYS} keys, 16-byte keys, 100-byte values; three nodes and a client on this \
         machine"
    );
    let runtime = client_runtime()?;
    let sites = [runtime.block_on(Site::start(1))?, runtime.block_on(Site::start(8))?];
    // Leaders are balanced a few seconds after startup.
    std::thread::sleep(Duration::from_secs(5));
    for consistent in [false, true] {
        let what = if consistent { "consistent scan" } else { "scan" };
        let (mut times, mut nodes) = (vec![vec![]; 2], [0.0f64; 2]);
        // Interleave the runs so that changes in machine speed affect all of them equally.
        for _ in 0..ROUNDS {
            for (at, site) in sites.iter().enumerate() {
                let watch = Watch::start(site.dev.id());
                let client = site.client.clone();
                let scanned = runtime.spawn(async move { scan(&client, consistent).await });
                times[at].push(runtime.block_on(scanned)??);
                nodes[at] = nodes[at].max(watch.most());
            }
        }
        for (at, Site { shards, directory, .. }) in sites.iter().enumerate() {
            times[at].sort();
            let time = times[at][ROUNDS / 2].as_secs_f64();
            let (rate, client) = (KEYS as f64 / time, client_memory(directory.path(), consistent)?);
            println!(
                "{what:<16} {shards} shards  {time:>5.2} s  {rate:>8.0} keys/s  peak memory: \
                 nodes +{:>4.0} MB, client {client:.0} MB",
                nodes[at]
            );
        }
        let ratio = times[1][ROUNDS / 2].as_secs_f64() / times[0][ROUNDS / 2].as_secs_f64();
        println!("{what}: time with 8 shards relative to 1: {ratio:.2}x");
    }
    opening(&runtime, &sites)?;
    for Site { dev, client, .. } in sites {
        runtime.block_on(client.close());
        dev.stop()?;
    }
    Ok(())
}

/// Measures only the time to open a consistent scan.
fn opening(runtime: &tokio::runtime::Runtime, sites: &[Site]) -> Result<(), Failure> {
    for Site { shards, client, .. } in sites {
        let mut times = vec![];
        for _ in 0..100 {
            let start = Instant::now();
            let options = ScanOptions::default().at(ReadAt::Snapshot).limit(1);
            runtime.block_on(client.scan_page(KeyRange::all(), options))?;
            times.push(start.elapsed());
        }
        times.sort();
        let [p50, p99] = [50, 98].map(|at| times[at].as_secs_f64() * 1e3);
        println!("consistent scan of one key, {shards} shards: p50 {p50:.1} ms, p99 {p99:.1} ms");
    }
    Ok(())
}
