//! Counts heap allocations per put in three node processes and a client.
//!
//! The nodes are copies of this binary that run the same server as `aspen node`, so production
//! builds need no counter. Every allocation and reallocation by Rust code counts, on any thread,
//! including background work. Out of scope: SQLite's own calls to `malloc`.

use std::alloc::{GlobalAlloc, Layout};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use aspen_client::Client;
use aspen_server::listen_config::ListenConfig;
use aspen_server::{join, member};
use mimalloc::MiMalloc;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::dev::{Dev, Servers};
use crate::failure::Failure;
use crate::load;

const KEYS: u64 = 10_000;
const IN_FLIGHT: u64 = 256;

#[global_allocator]
static ALLOCATOR: Counting = Counting { is_on: AtomicBool::new(false), count: AtomicU64::new(0) };

/// Returns the number of allocations per put in a single-shard cluster: one value for each node,
/// then one for the client.
pub fn per_put(time: Duration) -> Result<Vec<f64>, Failure> {
    let directory = tempfile::tempdir_in("target")?;
    Dev::start(directory.path(), 1)?.stop()?;
    let mut nodes = Servers(vec![]);
    for node in 1..=3 {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--counted-node").arg(directory.path().join(format!("node-{node}")));
        nodes.0.push(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
    }
    // Wait for startup: a node does not respond until it is ready.
    counts(&mut nodes)?;
    let runtime = load::client_runtime()?;
    let ticket = std::fs::read_to_string(directory.path().join("ticket"))?;
    let client = runtime.block_on(Client::connect(&ticket))?;
    runtime.block_on(put_while(&client, |number| (number < KEYS).then_some(number)))?;
    ALLOCATOR.is_on.store(true, Relaxed);
    let (before, start) = (counts(&mut nodes)?, Instant::now());
    let next_key = move |number| (start.elapsed() < time).then(|| load::spread(number) % KEYS);
    let puts = runtime.block_on(put_while(&client, next_key))? as f64;
    let after = counts(&mut nodes)?;
    ALLOCATOR.is_on.store(false, Relaxed);
    runtime.block_on(client.close());
    Ok(after.iter().zip(before).map(|(after, before)| (after - before) as f64 / puts).collect())
}

/// Runs the node in `directory` until standard input ends. Each time a line is read, prints the
/// number of allocations made so far.
pub fn run_node(directory: &Path) -> Result<(), Failure> {
    ALLOCATOR.is_on.store(true, Relaxed);
    Runtime::new()?.block_on(async {
        let server = join::restart(directory, ListenConfig::default(), None).await?;
        let responder = tokio::task::spawn_blocking(|| {
            for _ in std::io::stdin().lines().map_while(Result::ok) {
                println!("{}", ALLOCATOR.count.load(Relaxed));
            }
        });
        tokio::select! {
            error = member::follow(&server, &[]) => Err(error.into()),
            ended = responder => Ok(ended?),
        }
    })
}

/// Returns the current allocation count of each node, followed by that of this process.
fn counts(nodes: &mut Servers) -> Result<Vec<u64>, Failure> {
    let mut counts = vec![];
    for node in &mut nodes.0 {
        writeln!(node.stdin.as_mut().ok_or("no input")?)?;
        let mut line = String::new();
        BufReader::new(node.stdout.as_mut().ok_or("no output")?).read_line(&mut line)?;
        counts.push(line.trim().parse().map_err(|_| "a node did not report its allocations")?);
    }
    counts.push(ALLOCATOR.count.load(Relaxed));
    Ok(counts)
}

/// Issues puts until `next_key`, which maps a put's sequence number to a key, returns `None`.
/// Returns the number of puts. Unlike [`load::put`], it allocates nothing per put.
async fn put_while(
    client: &Client,
    next_key: impl Fn(u64) -> Option<u64> + Copy + Send + 'static,
) -> Result<u64, Failure> {
    let mut tasks = JoinSet::new();
    for first in 0..IN_FLIGHT {
        let client = client.clone();
        tasks.spawn(async move {
            let (mut puts, mut key) = (0, [0; 16]);
            while let Some(number) = next_key(first + puts * IN_FLIGHT) {
                write!(&mut key[..], "key-{number:012}")?;
                client.put(key, [b'v'; 100]).await?;
                puts += 1;
            }
            Ok::<u64, Failure>(puts)
        });
    }
    tasks.join_all().await.into_iter().sum()
}

/// The production allocator with an allocation counter. Counting is disabled in other benchmarks to
/// avoid contention between threads.
struct Counting {
    is_on: AtomicBool,
    count: AtomicU64,
}

impl Counting {
    fn record(&self) {
        if self.is_on.load(Relaxed) {
            self.count.fetch_add(1, Relaxed);
        }
    }
}

// SAFETY: every call is forwarded unchanged to mimalloc.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        self.record();
        // SAFETY: guaranteed by the caller.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        self.record();
        // SAFETY: guaranteed by the caller.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        self.record();
        // SAFETY: guaranteed by the caller.
        unsafe { MiMalloc.realloc(pointer, layout, bytes) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: guaranteed by the caller.
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }
}
