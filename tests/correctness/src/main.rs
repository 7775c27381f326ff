//! `make correctness`: injects faults into a cluster of real processes, checks what its clients
//! observed, and writes a report. The method is Jepsen's (jepsen.io/analyses).
//!
//! Guarantees a nonzero exit code unless every check passed: an undecided check, a fault without
//! effect and a client without progress all fail the run. Start reading at `run.rs`.

mod check;
mod hosts;
mod faults;
mod page;
mod plot;
mod run;
mod site;
mod system;
mod workloads;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::{Parser, ValueEnum};

use crate::check::Result;
use crate::faults::Fault;
use crate::run::{Plan, Tools};

/// Run a cluster under faults, check its histories, and write a report. Requires Linux and root
#[derive(Parser)]
#[command(
    args_override_self = true,
    after_help = "Exit codes: 0 if every check passed, 1 if one did not, 2 if the setup failed."
)]
struct Args {
    /// Minimum time under faults. Each selected fault runs at least once
    #[arg(long, default_value = "30m", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Seed for the faults and the operations [default: from the clock]
    #[arg(long)]
    seed: Option<u64>,
    /// Faults to inject, separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Maximum operations per second for each worker
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=100))]
    rate: u32,
    /// The `aspen` binary to test
    #[arg(long)]
    binary: PathBuf,
    /// The commit and profile of that binary, for the report
    #[arg(long, default_value = "commit and profile not stated")]
    build: String,
    /// An `aspen` built with .cargo/bugs.toml, in which both checkers must first find stale reads
    #[arg(long)]
    bug_binary: Option<PathBuf>,
    /// The binary built from tests/porcupine
    #[arg(long, default_value = "target/porcupine/debug/aspen-porcupine")]
    porcupine: PathBuf,
    /// A new directory for histories and logs [default: target/correctness/UNIX_TIME]
    #[arg(long)]
    output: Option<PathBuf>,
    /// The report. Plots are written to a directory of the same name [default:
    /// OUTPUT/correctness.md]
    #[arg(long)]
    page: Option<PathBuf>,
}

fn main() -> ExitCode {
    match report(Args::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn report(args: Args) -> Result<bool> {
    for binary in [&args.binary, &args.porcupine].into_iter().chain(&args.bug_binary) {
        if !binary.is_file() {
            return Err(format!("{binary:?} does not exist; `make correctness` builds it").into());
        }
    }
    system::isolate_mounts()?;
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    let output = args.output.unwrap_or_else(|| format!("target/correctness/{now}").into());
    let faults = if args.faults.is_empty() { Fault::value_variants().into() } else { args.faults };
    let plan = Plan {
        binary: args.binary,
        bug: None,
        directory: output.join("run"),
        duration: args.duration,
        faults,
        rate: args.rate,
        seed: args.seed.unwrap_or(now),
    };
    eprintln!("seed {}; histories and logs are in {}", plan.seed, output.display());
    let tools = Tools::new(args.porcupine);
    let control = args.bug_binary.map(|binary| {
        eprintln!("control run with an injected bug; violations are expected");
        run::run(plan.control(binary, output.join("control")), &tools)
    });
    let control = control.transpose()?;
    if control.as_ref().is_some_and(|control| !control.caught_bug()) {
        eprintln!("FAILED: a checker missed the injected bug, so a pass would prove nothing");
        return Ok(false);
    }
    eprintln!("main run");
    let run = run::run(plan, &tools)?;
    let page = args.page.unwrap_or_else(|| output.join("correctness.md"));
    page::write(&page, &args.build, &run, control.as_ref())?;
    eprintln!("{}: see {}", if run.passed() { "passed" } else { "FAILED" }, page.display());
    Ok(run.passed())
}
