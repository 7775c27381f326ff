//! The workloads, shared with the load generator for other stores (`benches/peers`).
//!
//! Guarantees that equal options give every store the same sequence of operations, timed in the
//! same way. Keys are 16 bytes and values are 100 bytes. Any failed operation fails the run.
//!
//! A run reports a checksum of its acknowledged writes: the sum of each key's [`weight`] multiplied
//! by the change in its balance or version. An [`Audit`] computes that sum from the stored data, so
//! a lost, repeated or partial write makes the two differ.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use tokio_real::task::JoinSet;
use tokio_real::time::sleep_until;

pub const OPTIONS: &str = "
  --keys         number of keys or accounts, at least 2 [default: 10000]
  --zipf         choose keys from a Zipf distribution with this exponent [default: uniform]
  --seed         selects the sequence of keys [default: 0]
  --in-flight    concurrent operations, at least one per connection; 1 measures a lone
                 operation [default: 256]
  --connections  number of clients; each needs several files, see `ulimit -n` [default: 1]
  --warm-up      seconds before the measurement [default: 1]
  --seconds      duration of the measurement [default: 5]
  --rate         start this many operations per second (open loop); latency counts from the
                 scheduled start, and includes about 1 ms of timer delay";

pub const OPENING_BALANCE: u64 = 1 << 40;

/// A prime. Multiplying a rank by it scatters the popular keys over the key space.
const SCATTER: u64 = 2_654_435_761;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A connection to the store under test.
pub trait Store: Clone + Send + Sync + 'static {
    /// Runs an operation on key `number`; a transfer moves 1 to account `to`. Returns false if a
    /// conflict after `end` left the operation without effect.
    fn run(
        &self,
        operation: Operation,
        number: u64,
        to: u64,
        end: Instant,
    ) -> impl Future<Output = Result<bool, Failure>> + Send;
}

#[derive(Clone, Copy)]
pub enum Operation {
    Put,
    Get,
    /// `transfer` in `examples/bank`, or its equivalent.
    Transfer,
    /// A linearizable query of `balance` in the same example.
    Query,
}

impl Operation {
    pub fn parse(name: &str) -> Result<Operation, Failure> {
        match name {
            "put" => Ok(Operation::Put),
            "get" => Ok(Operation::Get),
            "transfer" => Ok(Operation::Transfer),
            "query" => Ok(Operation::Query),
            _ => Err(format!("unknown command {name}; run without arguments for help").into()),
        }
    }
}

/// The command line: a command, followed by options that each have a value.
pub struct Arguments {
    pub command: String,
    pub given: BTreeMap<String, String>,
}

impl Arguments {
    pub fn read() -> Option<Arguments> {
        let mut words = std::env::args().skip(1);
        let mut given = BTreeMap::new();
        let command = words.next().filter(|it| !it.starts_with('-'))?;
        while let Some(name) = words.next() {
            given.insert(name, words.next()?);
        }
        Some(Arguments { command, given })
    }

    /// Removes an option. Returns `None` if its value is invalid.
    pub fn take<T: std::str::FromStr>(&mut self, name: &str, default: T) -> Option<T> {
        self.given.remove(name).map_or(Some(default), |text| text.parse().ok())
    }

    /// Parses the remaining options. Returns `None` if one is unknown or invalid.
    pub fn options(&mut self) -> Option<Options> {
        let connections = self.take("--connections", 1).filter(|it| *it > 0)?;
        let options = Options {
            keys: self.take("--keys", 10_000).filter(|it| (2..SCATTER).contains(it))?,
            connections,
            zipf: self.take("--zipf", 0.0).filter(|it| *it >= 0.0)?,
            seed: self.take("--seed", 0)?,
            in_flight: self.take("--in-flight", 256)?.max(connections),
            warm_up: Duration::try_from_secs_f64(self.take("--warm-up", 1.0)?).ok()?,
            time: Duration::try_from_secs_f64(self.take("--seconds", 5.0)?).ok()?,
            rate: Some(self.take("--rate", 0)?).filter(|it| *it > 0),
        };
        self.given.is_empty().then_some(options)
    }
}

/// See [`OPTIONS`].
#[derive(Clone, Copy)]
pub struct Options {
    pub keys: u64,
    pub connections: usize,
    pub zipf: f64,
    pub seed: u64,
    pub in_flight: usize,
    pub warm_up: Duration,
    pub time: Duration,
    pub rate: Option<u64>,
}

/// The state that a workload's tasks share.
pub struct Load {
    operation: Operation,
    options: Options,
    /// The end of the warm-up.
    pub warm: Instant,
    next: AtomicU64,
    /// The cumulative frequency of each rank; empty if keys are chosen uniformly.
    ranks: Vec<f64>,
    /// The latencies of operations that complete after the warm-up.
    pub latencies: Histogram,
    /// How many of those completed after the measurement ended.
    late: AtomicU64,
    checksum: AtomicU64,
}

impl Load {
    pub fn new(operation: Operation, options: Options) -> Arc<Load> {
        let mut ranks = vec![];
        if options.zipf > 0.0 {
            for rank in 1..=options.keys {
                ranks.push(ranks.last().unwrap_or(&0.0) + (rank as f64).powf(-options.zipf));
            }
        }
        let [next, late, checksum] = Default::default();
        let latencies = Histogram::new();
        let warm = Instant::now() + options.warm_up;
        Arc::new(Load { operation, options, warm, next, ranks, latencies, late, checksum })
    }

    /// Runs the workload, and returns the results as JSON.
    pub async fn run(self: Arc<Self>, connections: Vec<impl Store>) -> Result<String, Failure> {
        let each = connections.iter().cycle().take(self.options.in_flight);
        let tasks = each.map(|store| self.clone().work(store.clone())).collect();
        join(tasks).await?;
        if self.latencies.count() == 0 {
            return Err("no operation completed during the measurement".into());
        }
        let rate = self.rate();
        let latencies = self.latencies.json_fields();
        Ok(format!(
            r#"{{"rate":{rate:.0},{latencies},"checksum":{}}}"#,
            self.checksum.load(Relaxed)
        ))
    }

    /// Returns the operations per second of a finished run.
    pub fn rate(&self) -> f64 {
        (self.latencies.count() - self.late.load(Relaxed)) as f64 / self.options.time.as_secs_f64()
    }

    /// Maps a counter to the number of a key.
    fn choose(&self, counter: u64) -> u64 {
        let random = spread(counter ^ spread(self.options.seed));
        let keys = self.options.keys;
        let Some(total) = self.ranks.last() else { return random % keys };
        let point = random as f64 / u64::MAX as f64 * total;
        self.ranks.partition_point(|sum| *sum < point) as u64 * SCATTER % keys
    }

    /// Issues one operation at a time. In open-loop mode, every scheduled operation is issued even
    /// if it is late, so a stall is included in the latency of all the operations that it delays.
    async fn work(self: Arc<Self>, store: impl Store) -> Result<(), Failure> {
        let Options { keys, warm_up, time, rate, .. } = self.options;
        let start = self.warm - warm_up;
        let end = self.warm + time;
        let mut now = Instant::now();
        loop {
            let number = self.next.fetch_add(1, Relaxed);
            let offset = rate.map(|rate| Duration::from_secs_f64(number as f64 / rate as f64));
            let due = offset.map_or(now, |offset| start + offset);
            if due >= end {
                return Ok(());
            }
            if due > now {
                sleep_until(due.into()).await;
            }
            let chosen = self.choose(number);
            let (to, change) = match self.operation {
                Operation::Put => (chosen, weight(chosen)),
                Operation::Get | Operation::Query => (chosen, 0),
                Operation::Transfer => {
                    let to = Some(self.choose(!number)).filter(|to| *to != chosen);
                    let to = to.unwrap_or((chosen + 1) % keys);
                    (to, weight(to).wrapping_sub(weight(chosen)))
                }
            };
            if !store.run(self.operation, chosen, to, end).await? {
                return Ok(());
            }
            self.checksum.fetch_add(change, Relaxed);
            now = Instant::now();
            if now >= self.warm {
                self.latencies.record(now - due);
            }
            if now > end {
                self.late.fetch_add(1, Relaxed);
            }
        }
    }
}

/// The count and checksum of stored keys.
#[derive(Default)]
pub struct Audit {
    count: u64,
    checksum: u64,
}

impl Audit {
    /// Adds the next key in order, with its initial and current balance or version.
    pub fn add(&mut self, initial: u64, current: u64) {
        let change = weight(self.count).wrapping_mul(current.wrapping_sub(initial));
        self.checksum = self.checksum.wrapping_add(change);
        self.count += 1;
    }

    pub fn json(&self) -> String {
        format!(r#"{{"count":{},"checksum":{}}}"#, self.count, self.checksum)
    }
}

pub async fn join(mut tasks: JoinSet<Result<(), Failure>>) -> Result<(), Failure> {
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

pub fn key(mut number: u64) -> [u8; 16] {
    let mut key = *b"key-000000000000";
    for digit in key[4..].iter_mut().rev() {
        *digit += (number % 10) as u8;
        number /= 10;
    }
    key
}

/// Returns the value of a key, which starts with the key.
pub fn value(number: u64) -> [u8; 100] {
    let mut value = [b'v'; 100];
    value[..16].copy_from_slice(&key(number));
    value
}

pub fn check_value(number: u64, found: &[u8]) -> Result<(), Failure> {
    if found == value(number) { Ok(()) } else { Err(format!("key {number} is wrong").into()) }
}

/// Returns the key under which `examples/bank` stores an account.
pub fn account_key(number: u64) -> [u8; 16] {
    let mut key = key(number);
    key[..8].copy_from_slice(b"account/");
    key
}

fn weight(number: u64) -> u64 {
    spread(number) | 1
}

/// SplitMix64 (Steele, Lea and Flood, 2014): maps a counter to a reproducible random number.
pub fn spread(n: u64) -> u64 {
    let mut z = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A latency histogram, bucketed by the upper 16 bits of the latency in seconds as an `f32`. Those
/// bits preserve order and include 7 bits of mantissa, so a bucket is less than 1% wide.
pub struct Histogram(Vec<AtomicU64>);

impl Histogram {
    pub fn new() -> Histogram {
        Histogram((0..=u16::MAX).map(|_| AtomicU64::new(0)).collect())
    }

    pub fn record(&self, latency: Duration) {
        self.0[(latency.as_secs_f32().to_bits() >> 16) as usize].fetch_add(1, Relaxed);
    }

    pub fn count(&self) -> u64 {
        self.0.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }

    pub fn json_fields(&self) -> String {
        let [p50, p99, max] = [50, 99, 100].map(|it| self.percentile_ms(it));
        format!(r#""p50_ms":{p50:.4},"p99_ms":{p99:.4},"max_ms":{max:.4}"#)
    }

    pub fn percentile_ms(&self, percent: u64) -> f32 {
        let rank = self.count().saturating_sub(1) * percent / 100;
        let mut seen = 0;
        let bucket = self.0.iter().position(|bucket| {
            seen += bucket.load(Relaxed);
            seen > rank
        });
        bucket.map_or(f32::NAN, |bucket| f32::from_bits((bucket as u32) << 16) * 1e3)
    }
}
