//! Runs one workload against new node processes, started from the `aspen` binary next to this
//! one. Keys are 16 bytes and values are 100 bytes. All keys are written before the measurement.
//!
//! `make bench BASE=REVISION` compiles this file in the other revision too, so that both builds get
//! the same load. The file is therefore self-contained and uses few client methods. It
//! allocates nothing per put or get, and any failed operation fails the run.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use aspen_client::{Client, Val};
use tokio_real::runtime::Builder;
use tokio_real::task::JoinSet;
use tokio_real::time::sleep_until;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: aspen-load put|get|transfer|query [OPTION NUMBER]...
  --nodes        number of nodes [default: 3]
  --keys         number of keys or accounts [default: 10000]
  --zipf         choose keys from a Zipf distribution with this exponent [default: uniform]
  --shards       number of shards [default: 1]
  --in-flight    concurrent operations, at least one per connection; 1 measures a lone
                 operation [default: 256]
  --connections  number of clients; each needs several files, see `ulimit -n` [default: 1]
  --seconds      duration of the measurement, which follows a warm-up [default: 5]
  --rate         start this many operations per second (open loop); latency counts from the
                 scheduled start, and includes about 1 ms of timer delay";

/// How long the workload runs before it is measured.
const WARM_UP: Duration = Duration::from_secs(1);

/// Time allowed after startup for the nodes to balance shard leadership.
const BALANCING: Duration = Duration::from_secs(3);

/// Number of concurrent puts while the keys are preloaded.
const PRELOAD_IN_FLIGHT: usize = 256;

const VALUE: [u8; 100] = [b'v'; 100];

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> ExitCode {
    match Options::parse().ok_or_else(|| USAGE.into()).and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("aspen-load: {error}");
            ExitCode::FAILURE
        }
    }
}

#[derive(Clone, Copy)]
enum Operation {
    Put,
    Get,
    /// A call to `transfer` in `examples/bank`.
    Transfer,
    /// A linearizable query of `balance` in the same example.
    Query,
}

/// See [`USAGE`].
#[derive(Clone, Copy)]
struct Options {
    operation: Operation,
    nodes: u64,
    keys: u64,
    zipf: Option<u64>,
    shards: u64,
    in_flight: u64,
    connections: u64,
    seconds: u64,
    rate: Option<u64>,
}

impl Options {
    fn parse() -> Option<Options> {
        let mut arguments = std::env::args().skip(1);
        let operation = match arguments.next()?.as_str() {
            "put" => Operation::Put,
            "get" => Operation::Get,
            "transfer" => Operation::Transfer,
            "query" => Operation::Query,
            _ => return None,
        };
        let mut given = BTreeMap::new();
        while let Some(name) = arguments.next() {
            given.insert(name, arguments.next()?.parse::<u64>().ok().filter(|it| *it > 0)?);
        }
        let connections = given.remove("--connections").unwrap_or(1);
        let options = Options {
            operation,
            nodes: given.remove("--nodes").unwrap_or(3),
            zipf: given.remove("--zipf"),
            keys: given.remove("--keys").unwrap_or(10_000),
            shards: given.remove("--shards").unwrap_or(1),
            in_flight: given.remove("--in-flight").unwrap_or(256).max(connections),
            connections,
            seconds: given.remove("--seconds").unwrap_or(5),
            rate: given.remove("--rate"),
        };
        given.is_empty().then_some(options)
    }
}

fn run(options: Options) -> Result<(), Failure> {
    let cluster = Cluster::start(options)?;
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).thread_name("client").enable_all().build()?;
    let ticket = fs::read_to_string(cluster.directory.join("ticket"))?;
    if let Operation::Transfer | Operation::Query = options.operation {
        cluster.upload_bank()?;
    }
    let clients = runtime.block_on(prepare(&ticket, options))?;
    let load = Arc::new(Load::new(options));
    let mut tasks = JoinSet::new();
    for client in clients.iter().cycle().take(options.in_flight as usize) {
        tasks.spawn_on(load.clone().work(client.clone()), runtime.handle());
    }
    let mut processes: Vec<u32> = cluster.processes.iter().map(Child::id).collect();
    processes.push(std::process::id());
    let usage = || processes.iter().map(|id| Usage::read(*id)).collect::<Option<Vec<_>>>();
    std::thread::sleep((load.start + WARM_UP).saturating_duration_since(Instant::now()));
    let before = usage();
    runtime.block_on(join(tasks))?;
    let elapsed = load.start.elapsed().saturating_sub(WARM_UP);
    let (before, after) = before.zip(usage()).ok_or("a node exited during the measurement")?;
    if load.latencies.count() == 0 {
        return Err("no operation completed during the measurement".into());
    }
    report(&load.latencies, elapsed, &before, &after);
    Ok(())
}

/// Writes every key, and returns clients that each have a session and a connection.
async fn prepare(ticket: &str, options: Options) -> Result<Vec<Client>, Failure> {
    let (first, mut tasks) = (Client::connect(ticket).await?, JoinSet::new());
    for start in 0..PRELOAD_IN_FLIGHT as u64 {
        let client = first.clone();
        tasks.spawn(async move {
            for number in (start..options.keys).step_by(PRELOAD_IN_FLIGHT) {
                if let Operation::Transfer | Operation::Query = options.operation {
                    client
                        .call("bank", "open", "account", &[account(number), Val::U64(1 << 40)])
                        .await?;
                } else {
                    client.put(key(number), VALUE).await?;
                }
            }
            Ok(())
        });
    }
    join(tasks).await?;
    let mut clients = vec![first];
    for _ in 1..options.connections {
        let client = Client::connect(ticket).await?;
        client.put(key(0), VALUE).await?;
        clients.push(client);
    }
    Ok(clients)
}

async fn join(mut tasks: JoinSet<Result<(), Failure>>) -> Result<(), Failure> {
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

/// Prints a summary, which `aspen-bench path` parses, and then one line per process.
fn report(latencies: &Histogram, elapsed: Duration, before: &[Usage], after: &[Usage]) {
    let count = latencies.count() as f64;
    let total = |all: &[Usage]| all.iter().map(|usage| usage.cpu_us).sum::<f64>();
    println!(
        "rate {:.0}/s  p50 {:.3} ms  p99 {:.3} ms  CPU {:.1} us/op  peak node RSS {:.0} MB",
        count / elapsed.as_secs_f64(),
        latencies.percentile_ms(50),
        latencies.percentile_ms(99),
        (total(after) - total(before)) / count,
        after.iter().rev().skip(1).map(|usage| usage.peak_mb).fold(0.0, f64::max),
    );
    let names = (1..after.len()).map(|node| format!("node {node}")).chain(["client".into()]);
    for ((name, before), after) in names.zip(before).zip(after) {
        let mut threads = BTreeMap::<&str, f64>::new();
        for (id, (thread, us)) in &after.threads {
            // Combine the threads of a pool, whose names differ only by a number.
            let pool = thread.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-');
            let earlier = before.threads.get(id).map_or(0.0, |(_, us)| *us);
            *threads.entry(pool).or_default() += (us - earlier) / count;
        }
        threads.retain(|_, us| *us >= 0.005);
        let threads = Vec::from_iter(threads.iter().map(|(pool, us)| format!("{pool} {us:.2}")));
        let cpu = (after.cpu_us - before.cpu_us) / count;
        println!("{name} {:>5.0} MB {cpu:>8.2} us/op: {}", after.peak_mb, threads.join(", "));
    }
}

/// The state that a workload's tasks share.
struct Load {
    options: Options,
    start: Instant,
    next: AtomicU64,
    /// The cumulative weight of each key; empty if keys are chosen uniformly.
    weights: Vec<f64>,
    /// The latencies of operations that complete after the warm-up.
    latencies: Histogram,
}

impl Load {
    fn new(options: Options) -> Load {
        let mut weights = vec![];
        if let Some(exponent) = options.zipf {
            for rank in 1..=options.keys {
                weights
                    .push(weights.last().unwrap_or(&0.0) + (rank as f64).powi(-(exponent as i32)));
            }
        }
        Load {
            options,
            weights,
            latencies: Histogram::new(),
            next: 0.into(),
            start: Instant::now(),
        }
    }

    /// Maps a counter to the number of a key.
    fn choose(&self, counter: u64) -> u64 {
        let Some(total) = self.weights.last() else { return spread(counter) % self.options.keys };
        let point = spread(counter) as f64 / u64::MAX as f64 * total;
        self.weights.partition_point(|sum| *sum < point) as u64
    }

    /// Issues one operation at a time. In open-loop mode, every scheduled operation is issued even
    /// if it is late, so a stall is included in the latency of all the operations that it delays.
    async fn work(self: Arc<Self>, client: Client) -> Result<(), Failure> {
        let Options { operation, keys, seconds, rate, .. } = self.options;
        let warm = self.start + WARM_UP;
        let (end, mut now) = (warm + Duration::from_secs(seconds), Instant::now());
        loop {
            let number = self.next.fetch_add(1, Relaxed);
            let offset = rate.map(|rate| Duration::from_secs_f64(number as f64 / rate as f64));
            let due = offset.map_or(now, |offset| self.start + offset);
            if due >= end {
                return Ok(());
            }
            if due > now {
                sleep_until(due.into()).await;
            }
            let chosen = self.choose(number);
            let key = key(chosen);
            match operation {
                Operation::Put => _ = client.put(key, VALUE).await?,
                Operation::Get => _ = client.get(key).await?.ok_or("a written key is missing")?,
                Operation::Transfer => {
                    let to = Some(self.choose(!number)).filter(|to| *to != chosen);
                    let to = to.unwrap_or((chosen + 1) % keys);
                    let args = [account(chosen), account(to), Val::U64(1)];
                    client.call("bank", "transfer", "account", &args).await?;
                }
                Operation::Query => {
                    let (args, at) = ([account(chosen)], Default::default());
                    Box::pin(client.query("bank", "balance", "account", &args, at)).await?;
                }
            }
            now = Instant::now();
            if now >= warm {
                self.latencies.record(now - due);
            }
        }
    }
}

fn key(mut number: u64) -> [u8; 16] {
    let mut key = *b"key-000000000000";
    for digit in key[4..].iter_mut().rev() {
        *digit += (number % 10) as u8;
        number /= 10;
    }
    key
}

fn account(number: u64) -> Val {
    Val::String(format!("{number:08}"))
}

/// SplitMix64 (Steele, Lea and Flood, 2014): maps a counter to a reproducible random number.
fn spread(n: u64) -> u64 {
    let mut z = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A latency histogram, bucketed by the upper 16 bits of the latency in seconds as an `f32`. Those
/// bits preserve order and include 7 bits of mantissa, so a bucket is less than 1% wide.
struct Histogram(Vec<AtomicU64>);

impl Histogram {
    fn new() -> Histogram {
        Histogram((0..=u16::MAX).map(|_| AtomicU64::new(0)).collect())
    }

    fn record(&self, latency: Duration) {
        self.0[(latency.as_secs_f32().to_bits() >> 16) as usize].fetch_add(1, Relaxed);
    }

    fn count(&self) -> u64 {
        self.0.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }

    fn percentile_ms(&self, percent: u64) -> f32 {
        let (rank, mut seen) = (self.count() * percent / 100, 0);
        let bucket = self.0.iter().position(|bucket| {
            seen += bucket.load(Relaxed);
            seen > rank
        });
        bucket.map_or(f32::NAN, |bucket| f32::from_bits((bucket as u32) << 16) * 1e3)
    }
}

/// The resources that a process has used since it started.
struct Usage {
    /// Total CPU time in microseconds, including threads that have exited.
    cpu_us: f64,
    /// Each live thread's name and CPU time in microseconds, keyed by its directory in `/proc`.
    threads: BTreeMap<PathBuf, (String, f64)>,
    peak_mb: f64,
}

impl Usage {
    /// Returns `None` if the process has exited.
    fn read(id: u32) -> Option<Usage> {
        let read = |directory: &Path, file: &str| fs::read_to_string(directory.join(file)).ok();
        let field = |text: &str, at: usize| text.split_whitespace().nth(at)?.parse::<f64>().ok();
        let process = PathBuf::from(format!("/proc/{id}"));
        let threads = fs::read_dir(process.join("task")).ok()?.filter_map(|task| {
            let task = task.ok()?.path();
            let name = read(&task, "comm")?.trim().to_string();
            let nanoseconds = field(&read(&task, "schedstat")?, 0)?;
            Some((task, (name, nanoseconds / 1e3)))
        });
        // See proc_pid_stat(5): fields 14 and 15 count ticks of 10 ms.
        let stat = read(&process, "stat")?;
        let stat = stat.rsplit_once(')')?.1;
        Some(Usage {
            cpu_us: (field(stat, 11)? + field(stat, 12)?) * 1e4,
            threads: threads.collect(),
            peak_mb: field(read(&process, "status")?.split_once("VmHWM:")?.1, 0)? / 1e3,
        })
    }
}

/// A local cluster. Dropping it kills the nodes and deletes their data.
struct Cluster {
    directory: PathBuf,
    processes: Vec<Child>,
}

impl Cluster {
    fn start(Options { nodes, shards, .. }: Options) -> Result<Cluster, Failure> {
        let aspen = std::env::current_exe()?.with_file_name("aspen");
        // Avoid the system's temporary directory, because it may be in memory, where fsync costs
        // nothing.
        let directory = aspen.with_file_name(format!("aspen-load-{}.data", std::process::id()));
        fs::create_dir(&directory)?;
        let mut cluster = Cluster { directory, processes: vec![] };
        // `aspen dev` creates the data directories, but runs all nodes in one process.
        let mut dev = Command::new(&aspen);
        dev.arg("dev").arg(&cluster.directory);
        cluster.spawn(dev.args([
            "--nodes",
            &nodes.to_string(),
            "--shards",
            &shards.to_string(),
        ]))?;
        cluster.wait_until_ready()?;
        for dev in &mut cluster.processes {
            Command::new("sh").args(["-c", &format!("kill {}", dev.id())]).status()?;
            dev.wait()?;
        }
        cluster.processes.clear();
        for node in 1..=nodes {
            let data = cluster.directory.join(format!("node-{node}"));
            cluster.spawn(Command::new(&aspen).args(["node", "--data"]).arg(data))?;
        }
        cluster.wait_until_ready()?;
        if shards > 1 {
            std::thread::sleep(BALANCING);
        }
        Ok(cluster)
    }

    /// Builds and uploads the example from this binary's own revision.
    fn upload_bank(&self) -> Result<(), Failure> {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/bank");
        for arguments in
            [["build", source, "-o", "bank.wasm"], ["upload", "bank.wasm", "--name", "bank"]]
        {
            let mut aspen = Command::new(std::env::current_exe()?.with_file_name("aspen"));
            aspen.args(arguments).current_dir(&self.directory).env("ASPEN_CONNECT", "ticket");
            let output = aspen.output()?;
            if !output.status.success() {
                return Err(String::from_utf8_lossy(&output.stderr).into_owned().into());
            }
        }
        Ok(())
    }

    fn spawn(&mut self, command: &mut Command) -> Result<(), Failure> {
        let child = command.stdout(Stdio::piped()).spawn();
        self.processes.push(child.map_err(|error| format!("cannot run {command:?}: {error}"))?);
        Ok(())
    }

    fn wait_until_ready(&mut self) -> Result<(), Failure> {
        for process in &mut self.processes {
            let mut line = String::new();
            BufReader::new(process.stdout.as_mut().ok_or("no output")?).read_line(&mut line)?;
            if !line.starts_with("ready") {
                return Err("a node did not become ready".into());
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A process may already have exited.
        self.processes.iter_mut().for_each(|process| _ = process.kill());
        self.processes.iter_mut().for_each(|process| _ = process.wait());
        let _ = fs::remove_dir_all(&self.directory);
    }
}
