//! Issues small writes at a steady rate and records their latencies.
//!
//! Latency is measured from each write's scheduled time, so a pause affects every write scheduled
//! during it (no coordinated omission). Failed requests are counted regardless of how the client
//! handled them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use aspen_client::Client;
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, JoinSet};
use tokio_real as tokio;

use crate::failure::Failure;
use crate::{cpu, disk_pauses, load};

/// Number of keys that are repeatedly overwritten with 100-byte values.
const HOT_KEYS: u64 = 100_000;
const HOT_VALUE: [u8; 100] = [b'h'; 100];

/// Maximum number of writes in flight.
const CLIENTS: u64 = 512;

/// Maximum fraction of CPU steal for a one-second interval to count as undisturbed. This equals
/// four ticks on two cores.
const CPU_STEAL_MAX: f64 = 0.02;

fn hot_key(n: u64) -> String {
    format!("hot-{:012}", n % HOT_KEYS)
}

/// A write workload that runs until it is stopped.
pub struct ThrottledWrites {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Result<WriteDelays, Failure>>,
}

impl ThrottledWrites {
    /// Starts issuing `rate` writes per second.
    pub fn start(runtime: &Runtime, client: &Client, rate: u64) -> ThrottledWrites {
        let (client, stop) = (client.clone(), Arc::new(AtomicBool::new(false)));
        let stops = stop.clone();
        let task = runtime.spawn(async move { write(&client, rate, stops).await });
        ThrottledWrites { stop, task }
    }

    /// Stops the writes and returns their latencies.
    pub fn finish(self, runtime: &Runtime) -> Result<WriteDelays, Failure> {
        self.stop.store(true, Ordering::Relaxed);
        runtime.block_on(self.task)?
    }
}

/// Write latencies and failures over an interval.
pub struct WriteDelays {
    /// Each latency is paired with the second in which the write was scheduled.
    latencies: Vec<(Duration, u64)>,
    failed: u64,
    seconds: f64,
    /// The fraction of CPU time stolen in each second. CPU steal of 10% doubles the p99 latency.
    stolen: Vec<f64>,
    /// The one-second intervals in which the disk stalled while mostly idle.
    paused: BTreeSet<u64>,
}

impl WriteDelays {
    /// Returns the maximum latency in each one-second interval, in milliseconds.
    pub fn longest_by_second(&self) -> Vec<u128> {
        let mut longest = vec![0; self.seconds as usize + 1];
        for (latency, second) in &self.latencies {
            longest[*second as usize] = latency.as_millis().max(longest[*second as usize]);
        }
        longest
    }

    /// Prints two lines of results: one for all writes, and one that excludes the one-second
    /// intervals with CPU steal or disk stalls.
    pub fn print_with_calm(self, what: &str) {
        let calm = |second: u64| {
            let stolen = self.stolen.get(second as usize).copied();
            stolen.filter(|stolen| *stolen <= CPU_STEAL_MAX && !self.paused.contains(&second))
        };
        let mut latencies = self.latencies.clone();
        latencies.retain(|(_, second)| calm(*second).is_some());
        let stolen: Vec<f64> = (0..self.stolen.len() as u64).filter_map(calm).collect();
        let paused = self.paused.clone();
        self.print(what);
        if !paused.is_empty() {
            println!("  disk stalls under light load at seconds {paused:?}");
        }
        let seconds = stolen.len() as f64;
        if !latencies.is_empty() {
            let calm = WriteDelays { latencies, failed: 0, seconds, stolen, paused };
            calm.print(&format!("  in {seconds} undisturbed seconds"));
        }
    }

    /// Prints one line of results and returns the p99 latency in milliseconds.
    pub fn print(mut self, what: &str) -> f64 {
        self.latencies.sort();
        let at = |part: usize| {
            let at = (self.latencies.len() * part / 1000).min(self.latencies.len() - 1);
            self.latencies[at].0.as_secs_f64() * 1e3
        };
        println!(
            "{what:<34} {:>6.0} writes/s  p50 {:>7.2} ms  p99 {:>7.2} ms  max {:>7.2} ms  {} \
             failed  {:.0}% CPU steal",
            self.latencies.len() as f64 / self.seconds,
            at(500),
            at(990),
            at(1000),
            self.failed,
            100.0 * self.stolen.iter().sum::<f64>() / self.stolen.len().max(1) as f64
        );
        at(990)
    }
}

/// Issues `rate` writes per second until `stop` is set.
async fn write(client: &Client, rate: u64, stop: Arc<AtomicBool>) -> Result<WriteDelays, Failure> {
    let (begun, next) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let (mut tasks, stolen) = (JoinSet::new(), tokio::spawn(stolen_by_second(begun, stop.clone())));
    let stops = stop.clone();
    let paused = tokio::task::spawn_blocking(move || disk_pauses::seconds(begun, &stops));
    for _ in 0..CLIENTS {
        let (client, next, stop) = (client.clone(), next.clone(), stop.clone());
        tasks.spawn(async move {
            let (mut latencies, mut failed) = (vec![], 0);
            while !stop.load(Ordering::Relaxed) {
                let n = next.fetch_add(1, Ordering::Relaxed);
                let due = begun + Duration::from_micros(n * 1_000_000 / rate);
                tokio::time::sleep_until(due.into()).await;
                match client.put(hot_key(load::spread(n)), HOT_VALUE).await {
                    Ok(_) => latencies.push((due.elapsed(), n / rate)),
                    Err(_) => failed += 1,
                }
            }
            (latencies, failed)
        });
    }
    let (mut latencies, mut failed) = (vec![], 0);
    while let Some(done) = tasks.join_next().await {
        let (of_one, failed_of_one) = done?;
        latencies.extend(of_one);
        failed += failed_of_one;
    }
    let seconds = begun.elapsed().as_secs_f64();
    Ok(WriteDelays { latencies, failed, seconds, stolen: stolen.await?, paused: paused.await? })
}

async fn stolen_by_second(begun: Instant, stop: Arc<AtomicBool>) -> Vec<f64> {
    let (mut parts, mut before) = (vec![], cpu::stolen_and_all_ticks());
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep_until((begun + Duration::from_secs(parts.len() as u64 + 1)).into())
            .await;
        let after = cpu::stolen_and_all_ticks();
        parts.push((after.0 - before.0) as f64 / (after.1 - before.1).max(1) as f64);
        before = after;
    }
    parts
}
