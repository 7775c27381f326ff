//! Every figure of `docs/performance.md`, measured: `make bench`.
//!
//! Each line says what was asked for, how many were in flight, on how many nodes, and whether the
//! answer waited for the disk. All of it runs on this machine, clients included, so the figures are
//! those of the whole: compare them as ratios, in one run. Nothing here is a test.

mod access;
mod attack_guests;
mod attacks;
mod backup;
mod call;
mod changes;
mod churn;
mod clients;
mod cluster;
mod compare;
mod connections;
mod cpu;
mod degraded;
mod dev;
mod disk;
mod disk_pauses;
mod expiry;
mod failover;
mod failure;
mod functions;
mod idle;
mod languages;
mod load;
mod machine;
mod moving;
mod open_loop;
mod paced;
mod peers;
mod plot;
mod redis;
mod scale;
mod scan;
mod shards;
mod strangers;
mod table_plots;
mod tenants;
mod timeline;
mod transactions;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::failure::Failure;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures Aspen on this machine.
#[derive(Debug, Parser)]
struct Options {
    /// Seconds that each load runs.
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Numbers of shards of the idle cluster [default: 1,8,256]
    #[arg(long, value_delimiter = ',')]
    shards: Option<Vec<u16>>,
    /// Writes per second while a shard moves [default: 5000] and while room comes back [default: 1000]. A rate above the
    /// machine's measures only the machine.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// Compare with the `aspen-bench` of another build: both run in turns, three times each.
    #[arg(long, value_name = "PROGRAM")]
    base: Option<PathBuf>,
    /// Only these.
    #[arg(value_enum)]
    only: Vec<Part>,
}

/// A group of figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The cost of one call in apply.
    Call,
    /// The same function in Rust, JavaScript and Python, as far as their toolchains are installed.
    Languages,
    /// Puts, gets and calls on three nodes, and where their CPU time goes.
    Cluster,
    /// Calls on one embedded node, and with two shards.
    Embedded,
    /// Puts and calls from Python and Node.js, beside the client in Rust.
    Clients,
    /// The costs of permissions and quotas.
    Access,
    /// The latency of a client beside 10,000 connections without rights.
    Strangers,
    /// The throughput of an honest tenant beside a hostile one that has a budget.
    Tenants,
    /// Puts, gets and watches in turns with etcd, if it is installed.
    Peers,
    /// Calls on an embedded node in turns with Redis, if it is installed.
    Redis,
    /// Transfers at fixed rates, and their latencies.
    OpenLoop,
    /// Many clients that connect at once, with one ticket and with a ticket each.
    Connections,
    /// Transactions on three nodes, with and without contention.
    Transactions,
    /// The costs of the change log, and of those who watch.
    Changes,
    /// The time without service after a leader is killed.
    Failover,
    /// Latencies while a follower is slow, stopped or dead.
    Degraded,
    /// The steps of one put, and when each is reached.
    Timeline,
    /// A backup of 1 GB, its restore, and what the backup takes from others.
    Backup,
    /// The costs of shards, and of transactions across them.
    Shards,
    /// The time from an upload to the first call; a thousand functions; a client with bad ones.
    Functions,
    /// A shard of 1 GB moves while it is written to.
    Moving,
    /// The room on the disk while large values replace each other.
    Disk,
    /// The removal of a million keys, beside other writes.
    Removal,
    /// Ten million writes and deletes over few keys.
    Churn,
    /// A million keys with a time to live: their memory, and how fast they leave.
    Expiry,
    /// Scans of a million keys over one shard and eight, and the memory that they take.
    Scan,
    /// The cost of one entry in apply, with 10,000 and with 10 million keys.
    Scale,
    /// An idle cluster of three nodes.
    Idle,
    /// The CPU time that hostile calls get for their fuel; only if asked for.
    Attacks,
    /// The pictures of the tables of docs/performance.md; only if asked for. Measures nothing.
    Plots,
}

fn main() -> ExitCode {
    let options = Options::parse();
    match run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("aspen-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Measures the same in turns with another build.
fn compare_with(base: &Path, options: &Options) -> Result<(), Failure> {
    let seconds = ["--seconds".to_string(), options.seconds.to_string()];
    let parts = options.only.iter().filter_map(ValueEnum::to_possible_value);
    let parts = parts.map(|part| part.get_name().to_string());
    compare::measure(base, &seconds.into_iter().chain(parts).collect::<Vec<_>>())
}

fn run(options: &Options) -> Result<(), Failure> {
    let wanted = |part| options.only.is_empty() || options.only.contains(&part);
    let time = Duration::from_secs(options.seconds);
    if options.only.contains(&Part::Plots) {
        plot::tables()?;
    }
    if options.only == [Part::Plots] {
        return Ok(());
    }
    if let Some(base) = &options.base {
        return compare_with(base, options);
    }
    // Hundreds of clients have some sockets each. If the limit stays, only their loads fail.
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });
    machine::measure()?;
    if options.only.contains(&Part::Attacks) {
        attacks::measure()?;
    }
    if options.only == [Part::Attacks] {
        return Ok(());
    }
    let build = |example: &str| {
        let built = aspen::build::build(example.as_ref(), &Default::default());
        built.map(|built| built.component)
    };
    let bank = build("examples/bank")?;
    if wanted(Part::Call) {
        call::measure(&bank, &build("examples/echo")?)?;
    }
    measure_clients(&wanted, &bank, time)?;
    if wanted(Part::Embedded) {
        load::embedded(&bank, time)?;
        let (order_book, leaderboard) =
            (build("examples/order-book")?, build("examples/leaderboard")?);
        let components = shards::Components { bank: bank.clone(), order_book, leaderboard };
        shards::embedded(&components, time)?;
    }
    if wanted(Part::Cluster) {
        load::three_nodes(&bank, time)?;
    }
    if wanted(Part::Transactions) {
        transactions::measure(&bank, time)?;
    }
    if wanted(Part::Changes) {
        changes::measure(&bank, time)?;
    }
    measure_latencies(&wanted, time)?;
    if wanted(Part::Backup) {
        backup::measure(time)?;
    }
    if wanted(Part::Shards) {
        shards::measure(&bank, time)?;
    }
    if wanted(Part::Functions) {
        functions::measure(&bank, time)?;
    }
    if wanted(Part::Moving) {
        moving::measure(time, options.rate.unwrap_or(5_000))?;
    }
    measure_large(&wanted, time, options.rate)?;
    if wanted(Part::Idle) { idle(options) } else { Ok(()) }
}

/// Measures how long single requests take: step by step, and while a node is missing.
fn measure_latencies(wanted: &dyn Fn(Part) -> bool, time: Duration) -> Result<(), Failure> {
    if wanted(Part::Timeline) {
        timeline::measure()?;
    }
    if wanted(Part::Degraded) {
        degraded::measure(time)?;
    }
    if wanted(Part::Failover) { failover::measure() } else { Ok(()) }
}

/// Measures what takes many keys or bytes.
fn measure_large(
    wanted: &dyn Fn(Part) -> bool,
    time: Duration,
    rate: Option<u64>,
) -> Result<(), Failure> {
    if wanted(Part::Disk) {
        disk::measure(time, rate.unwrap_or(1_000))?;
    }
    if wanted(Part::Churn) {
        churn::measure()?;
    }
    if wanted(Part::Removal) {
        churn::removal()?;
    }
    if wanted(Part::Expiry) {
        expiry::measure()?;
    }
    if wanted(Part::Scan) {
        scan::measure()?;
    }
    if wanted(Part::Scale) {
        scale::measure()?;
    }
    Ok(())
}

/// Measures what depends on the client: its language, its permissions, the store that it asks.
fn measure_clients(
    wanted: &dyn Fn(Part) -> bool,
    bank: &[u8],
    time: Duration,
) -> Result<(), Failure> {
    if wanted(Part::Languages) {
        languages::measure(bank)?;
    }
    if wanted(Part::Clients) {
        clients::measure(bank, time)?;
    }
    if wanted(Part::Strangers) {
        strangers::measure()?;
    }
    if wanted(Part::Tenants) {
        tenants::measure(bank, time)?;
    }
    if wanted(Part::Peers) {
        peers::measure(time)?;
    }
    if wanted(Part::Connections) {
        connections::measure(time)?;
    }
    if wanted(Part::Redis) {
        redis::measure(bank, time)?;
    }
    if wanted(Part::OpenLoop) {
        open_loop::measure(bank, time)?;
    }
    if wanted(Part::Access) { access::measure(time) } else { Ok(()) }
}

fn idle(options: &Options) -> Result<(), Failure> {
    let numbers = options.shards.as_deref().unwrap_or(&[1, 8, 256]);
    numbers.iter().try_for_each(|shards| idle::measure(*shards))
}
