//! Benchmarks of individual features. Run them with `make bench`. The published results come from
//! `benches/suite`.
//!
//! Each output line gives the operation, concurrency, node count and durability. Nodes and clients
//! share this machine, so results reflect their combined cost; compare ratios within a single run.
//! These are not tests.

mod access;
mod allocations;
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
mod live;
mod load;
mod machine;
mod moving;
mod open_loop;
mod path;
mod throttled;
mod plot;
mod scale;
mod scan;
mod shards;
mod unauthenticated;
mod queries;
mod tables;
mod tenants;
mod timeline;
mod timers;
mod transactions;
mod wan;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::failure::Failure;

/// Measures Aspen on this machine.
#[derive(Debug, Parser)]
struct Options {
    /// Duration of each workload in seconds.
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Shard counts for the idle cluster [default: 1,8,256]
    #[arg(long, value_delimiter = ',')]
    shards: Option<Vec<u16>>,
    /// Writes per second during a shard move [default: 5000] and space reclamation [default: 1000].
    /// Keep this within the machine's capacity.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// Compare with another build's `aspen-bench`, in three alternating runs each.
    #[arg(long, value_name = "BINARY")]
    base: Option<PathBuf>,
    /// Run only these cases of `wan`.
    #[arg(long, value_enum, value_delimiter = ',')]
    cases: Vec<wan::Case>,
    /// Run the node in this directory and count its allocations.
    #[arg(long, hide = true)]
    counted_node: Option<PathBuf>,
    /// Run only these benchmarks.
    #[arg(value_enum)]
    only: Vec<Part>,
}

/// A group of benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The cost of applying one call.
    Call,
    /// The same function in Rust, JavaScript and Python, if their toolchains are installed.
    Languages,
    /// Puts, gets and calls on three nodes, with a CPU time breakdown.
    Cluster,
    /// Calls on an embedded node, with one and with two shards.
    Embedded,
    /// Inserts into a table, compared with hand-written keys and indexes.
    Tables,
    /// Cross-shard queries, idle and beside writers.
    Queries,
    /// Live queries: delivery latency, and the cost of subscribers to unrelated writes.
    Live,
    /// Puts and calls from Python and Node.js, compared with the Rust client.
    Clients,
    /// The costs of permissions and quotas.
    Access,
    /// Client latency during 10,000 unauthenticated connections.
    Unauthenticated,
    /// A tenant's throughput while a hostile tenant is limited by a budget.
    Tenants,
    /// Function calls against their targets. Needs --base.
    Transfers,
    /// Puts on 3 million keys compared with puts on 10,000.
    LargeState,
    /// Transfers at fixed rates, and their latencies.
    OpenLoop,
    /// Many clients connecting concurrently, with shared and individual tickets.
    Connections,
    /// Transactions on three nodes, with and without contention.
    Transactions,
    /// Change log and watch overhead.
    Changes,
    /// Downtime after a leader is killed.
    Failover,
    /// Latencies while a follower is slow, stopped or dead.
    Degraded,
    /// Latency breakdown of one put.
    Timeline,
    /// Backup and restore of 1 GB, and the backup's impact on other clients.
    Backup,
    /// The cost of sharding and of cross-shard transactions.
    Shards,
    /// Time from upload to first call, 1,000 functions, and an abusive client.
    Functions,
    /// Moving a 1 GB shard under write load.
    Moving,
    /// Disk usage while large values are overwritten.
    Disk,
    /// Deletion of a million keys under write load.
    Removal,
    /// Ten million writes and deletes on a small key set.
    Churn,
    /// Memory usage and expiration rate of a million keys with a TTL.
    Expiry,
    /// Memory usage of a million timers, and their firing rate beside other writes.
    Timers,
    /// Scans of a million keys over one shard and eight, and their memory usage.
    Scan,
    /// The cost of applying one entry, with 10,000 and with 10 million keys.
    Scale,
    /// An idle cluster of three nodes.
    Idle,
    /// Puts, gets and allocations against their targets. The default with --base, and
    /// otherwise not run by default.
    Path,
    /// Distance, loss and NAT in network namespaces. Needs root. Not run by default.
    Wan,
    /// CPU time per unit of fuel for hostile calls. Not run by default.
    Attacks,
}

fn main() -> ExitCode {
    let options = Options::parse();
    match options.counted_node.as_deref().map_or_else(|| run(&options), allocations::run_node) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("aspen-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the same benchmarks alternately with another build.
fn compare_with(base: &Path, options: &Options) -> Result<(), Failure> {
    if options.only.is_empty() || options.only.contains(&Part::Path) {
        machine::measure()?;
        path::measure(Some(base), Duration::from_secs(options.seconds))?;
    }
    if options.only.contains(&Part::Transfers) {
        path::transfers(base, Duration::from_secs(options.seconds))?;
    }
    let others = Vec::from_iter(
        options
            .only
            .iter()
            .filter(|part| !matches!(part, Part::Path | Part::Transfers | Part::Wan)),
    );
    if others.is_empty() {
        return Ok(());
    }
    let seconds = ["--seconds".to_string(), options.seconds.to_string()];
    let parts = others.into_iter().filter_map(ValueEnum::to_possible_value);
    let parts = parts.map(|part| part.get_name().to_string());
    compare::measure(base, &seconds.into_iter().chain(parts).collect::<Vec<_>>())
}

fn run(options: &Options) -> Result<(), Failure> {
    let wanted = |part| options.only.is_empty() || options.only.contains(&part);
    let time = Duration::from_secs(options.seconds);
    if options.only.contains(&Part::Wan) {
        wan::measure(options.base.as_deref(), &options.cases)?;
    }
    if matches!(options.only[..], [Part::Wan]) {
        return Ok(());
    }
    // Hundreds of clients need several sockets each. If the open file limit cannot be raised, only
    // the workloads with that many clients fail.
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });
    if let Some(base) = &options.base {
        return compare_with(base, options);
    }
    if options.only.contains(&Part::Transfers) {
        return Err("`transfers` needs --base; `make bench-peers` compares other stores".into());
    }
    machine::measure()?;
    if options.only.contains(&Part::Path) {
        path::measure(None, time)?;
    }
    if options.only.contains(&Part::Attacks) {
        attacks::measure()?;
    }
    if matches!(options.only[..], [Part::Attacks | Part::Path]) {
        return Ok(());
    }
    let build = |example: &str| {
        let built = aspen_toolchain::build::build(example.as_ref(), &Default::default());
        built.map(|built| built.component)
    };
    let bank = build("examples/bank")?;
    measure_calls(&wanted, &bank)?;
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

/// Runs the benchmarks of what a function costs.
fn measure_calls(wanted: &dyn Fn(Part) -> bool, bank: &[u8]) -> Result<(), Failure> {
    if wanted(Part::Call) {
        let echo = aspen_toolchain::build::build("examples/echo".as_ref(), &Default::default())?;
        call::measure(bank, &echo.component)?;
    }
    if wanted(Part::Live) {
        live::measure()?;
    }
    if wanted(Part::Queries) {
        queries::measure()?;
    }
    if wanted(Part::Tables) { tables::measure() } else { Ok(()) }
}

/// Runs the request latency benchmarks: a per-step breakdown, and latency while a node is
/// unavailable.
fn measure_latencies(wanted: &dyn Fn(Part) -> bool, time: Duration) -> Result<(), Failure> {
    if wanted(Part::Timeline) {
        timeline::measure()?;
    }
    if wanted(Part::Degraded) {
        degraded::measure(time)?;
    }
    if wanted(Part::Failover) { failover::measure() } else { Ok(()) }
}

/// Runs the benchmarks that use large data sets.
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
    if wanted(Part::Timers) {
        timers::measure()?;
    }
    if wanted(Part::Expiry) {
        expiry::measure()?;
    }
    if wanted(Part::Scan) {
        scan::measure()?;
    }
    if wanted(Part::LargeState) {
        path::large_state(time)?;
    }
    if wanted(Part::Scale) {
        scale::measure()?;
    }
    Ok(())
}

/// Runs the benchmarks that vary the client's language, permissions or connections.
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
    if wanted(Part::Unauthenticated) {
        unauthenticated::measure()?;
    }
    if wanted(Part::Tenants) {
        tenants::measure(bank, time)?;
    }
    if wanted(Part::Connections) {
        connections::measure(time)?;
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
