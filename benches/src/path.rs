//! Compares this build's data path performance with that of another build, and checks the results
//! against their targets.
//!
//! Each build runs its own `aspen-load`, compiled from the same source, on a new cluster for every
//! run. The target ratios are relative to commit 183d746. A missed target is printed and is not an
//! error.

use std::path::Path;
use std::time::Duration;

use crate::allocations;
use crate::compare::{ROUNDS, median, number_after, output};
use crate::failure::Failure;

/// The expected variation between identical runs. A result within this fraction of its target
/// passes.
const TOLERANCE: f64 = 0.15;

/// Each closed-loop workload's name, arguments to `aspen-load`, and target ratio for a metric.
const LOADS: [(&str, &str, Metric, Target); 8] = [
    ("put, 256 in flight, 10,000 keys", "put", RATE, Target::AtLeast(3.0)),
    ("put, 256 in flight, 100,000 keys", "put --keys 100000", RATE, Target::AtLeast(2.0)),
    ("put, 256 in flight, 10,000 keys, 8 shards", "put --shards 8", RATE, Target::AtLeast(1.7)),
    ("linearizable get, 256 in flight", "get", RATE, Target::AtLeast(3.5)),
    ("put, 256 connections", "put --connections 256", RATE, Target::AtLeast(2.0)),
    ("put, 1,000 connections", "put --connections 1000", RATE, Target::AtLeast(1.6)),
    ("lone put", "put --in-flight 1", P50, Target::AtMost(0.85)),
    ("lone get", "get --in-flight 1", P50, Target::AtMost(0.85)),
];

/// The workloads that also run in an open loop, at half the base build's throughput.
const OPEN_LOOPS: [&str; 2] = ["put", "get"];

/// The number of requests in flight above which the open-loop benchmark sheds load.
const BACKLOG_MAX: f64 = 4096.0;

/// The minimum duration of a run on a large state, which must span several flushes and a snapshot.
const LARGE_STATE_TIME: Duration = Duration::from_secs(90);

const ALLOCATIONS_TARGET: Target = Target::AtMost(15.0);
const NO_WORSE: Target = Target::AtMost(1.0);

const RATE: Metric = Metric { label: "rate", unit: "op/s", decimals: 0 };
const P50: Metric = Metric { label: "p50", unit: "p50, ms", decimals: 3 };
const P99: Metric = Metric { label: "p99", unit: "p99, ms", decimals: 2 };
const CPU: Metric = Metric { label: "CPU", unit: "us", decimals: 1 };
const MEMORY: Metric = Metric { label: "RSS", unit: "MB", decimals: 0 };

/// Prints the results table. `base` is a binary next to the other build's `aspen-load`; without it,
/// only the rows that need no other build are measured.
pub fn measure(base: Option<&Path>, time: Duration) -> Result<(), Failure> {
    let loads = base.map(|base| run_loads(base, time)).transpose()?.unwrap_or_default();
    print_heading(&format!("medians of {ROUNDS} alternating runs"));
    for (runs, metric, target) in &loads {
        print_ratio(&runs.name, *metric, runs.medians(*metric)?, Some(*target));
    }
    print_allocations(time)?;
    if loads.is_empty() {
        return Ok(());
    }
    for (heading, metric, target) in [
        ("peak memory of the largest node", MEMORY, Some(NO_WORSE)),
        ("CPU time per operation, all processes", CPU, None),
    ] {
        print_heading(heading);
        for (runs, ..) in &loads {
            print_ratio(&runs.name, metric, runs.medians(metric)?, target);
        }
    }
    Ok(())
}

/// Prints the results for function calls. `base` is as in [`measure`].
pub fn transfers(base: &Path, time: Duration) -> Result<(), Failure> {
    let mut rows = vec![];
    let name = "transfer, three nodes, 256 in flight";
    let rates = Runs::measure(name, "transfer", base, time)?.medians(RATE)?;
    rows.push((name, rates, 3.0));
    let own = std::env::current_exe()?;
    let rates = alternate(
        || sustained_rate(base, rates[0], time),
        || sustained_rate(&own, rates[1], time),
    )?;
    rows.push(("open loop, Zipf, 100,000 accounts", rates, 3.0));
    print_heading(&format!("medians of {ROUNDS} alternating runs"));
    for (name, rates, target) in rows {
        print_ratio(name, RATE, rates, Some(Target::AtLeast(target)));
    }
    Ok(())
}

/// Returns the highest open-loop transfer rate that a build sustains, or 0 if it sustains none of
/// the rates tried. Bisects the range from 0.5 to 1.5 times `estimate`.
fn sustained_rate(build: &Path, estimate: f64, time: Duration) -> Result<f64, Failure> {
    let (mut best, mut offered) = (0.0, estimate);
    for step in [4.0, 8.0, 16.0, 32.0].map(|parts| estimate / parts) {
        let arguments = format!(
            "transfer --keys 100000 --zipf 1 --in-flight {BACKLOG_MAX} --rate {offered:.0}"
        );
        let summary = summary(build, &arguments, time)?;
        println!("  offered {offered:.0}/s: {summary}");
        // By Little's law, the backlog is the rate multiplied by the latency.
        if offered * P99.read(&summary)? / 1e3 < BACKLOG_MAX {
            (best, offered) = (offered, offered + step);
        } else {
            offered -= step;
        }
    }
    Ok(best)
}

/// Compares the put rate of one node on a large state with its rate on a small one.
pub fn large_state(time: Duration) -> Result<(), Failure> {
    let large = || rate("put --nodes 1 --keys 3000000", time.max(LARGE_STATE_TIME));
    let rates = alternate(|| rate("put --nodes 1", time), large)?;
    print_heading(&format!("medians of {ROUNDS} alternating runs"));
    print_ratio(
        "put, 3 million keys; base is 10,000 keys",
        RATE,
        rates,
        Some(Target::AtLeast(0.6)),
    );
    Ok(())
}

/// Runs this build's `aspen-load` and returns its throughput.
fn rate(arguments: &str, time: Duration) -> Result<f64, Failure> {
    RATE.read(&summary(&std::env::current_exe()?, arguments, time)?)
}

/// Runs the `aspen-load` that is next to `binary`, and returns its summary line.
fn summary(binary: &Path, arguments: &str, time: Duration) -> Result<String, Failure> {
    let arguments = format!("{arguments} --seconds {}", time.as_secs());
    let arguments = Vec::from_iter(arguments.split(' ').map(String::from));
    let output = output(&binary.with_file_name("aspen-load"), &arguments)?;
    Ok(output.lines().next().unwrap_or_default().to_string())
}

/// Runs two measurements alternately and returns their medians.
fn alternate(
    first: impl Fn() -> Result<f64, Failure>,
    second: impl Fn() -> Result<f64, Failure>,
) -> Result<[f64; 2], Failure> {
    let rounds = (0..ROUNDS).map(|_| Ok((first()?, second()?)));
    let (first, second) = rounds.collect::<Result<(Vec<_>, Vec<_>), Failure>>()?;
    Ok([first, second].map(median))
}

/// A number in the summary line of `aspen-load`, identified by the `label` that precedes it.
#[derive(Clone, Copy)]
struct Metric {
    label: &'static str,
    unit: &'static str,
    decimals: usize,
}

impl Metric {
    fn read(self, summary: &str) -> Result<f64, Failure> {
        let missing = || format!("aspen-load did not report {}", self.label).into();
        number_after(summary, self.label).ok_or_else(missing)
    }
}

#[derive(Clone, Copy)]
enum Target {
    AtLeast(f64),
    AtMost(f64),
}

impl Target {
    /// Formats the target and whether `result` meets it.
    fn verdict(self, result: f64, unit: &str) -> String {
        let (target, shortfall) = match self {
            Target::AtLeast(bound) => (format!(">= {bound}{unit}"), 1.0 - result / bound),
            Target::AtMost(bound) => (format!("<= {bound}{unit}"), result / bound - 1.0),
        };
        if shortfall <= 0.0 {
            format!("{target:<9} met")
        } else if shortfall <= TOLERANCE {
            format!("{target:<9} met within {:.0}%", TOLERANCE * 100.0)
        } else {
            format!("{target:<9} MISSED")
        }
    }
}

/// One workload's summary lines from the base build and from this one.
struct Runs {
    name: String,
    summaries: [Vec<String>; 2],
}

impl Runs {
    fn measure(name: &str, arguments: &str, base: &Path, time: Duration) -> Result<Runs, Failure> {
        println!("aspen-load {arguments} --seconds {}", time.as_secs());
        let (own, mut summaries) = (std::env::current_exe()?, [vec![], vec![]]);
        for _ in 0..ROUNDS {
            let builds = [("base", base), ("now", &own)];
            for (summaries, (build, binary)) in summaries.iter_mut().zip(builds) {
                let summary = summary(binary, arguments, time)?;
                println!("  {build:<5} {summary}");
                summaries.push(summary);
            }
        }
        Ok(Runs { name: name.to_string(), summaries })
    }

    fn medians(&self, metric: Metric) -> Result<[f64; 2], Failure> {
        let [base, now] = self.summaries.each_ref().map(|lines| {
            lines.iter().map(|line| metric.read(line)).collect::<Result<_, _>>().map(median)
        });
        Ok([base?, now?])
    }
}

fn run_loads(base: &Path, time: Duration) -> Result<Vec<(Runs, Metric, Target)>, Failure> {
    let (mut closed, mut open) = (vec![], vec![]);
    for (name, arguments, metric, target) in LOADS {
        let runs = Runs::measure(name, arguments, base, time)?;
        if OPEN_LOOPS.contains(&arguments) {
            let rate = (runs.medians(RATE)?[0] / 2.0).ceil();
            let name = format!("{arguments}, offered load of {rate}/s");
            let arguments = format!("{arguments} --rate {rate} --in-flight 1024");
            open.push((Runs::measure(&name, &arguments, base, time)?, P99, NO_WORSE));
        }
        closed.push((runs, metric, target));
    }
    closed.extend(open);
    Ok(closed)
}

fn print_allocations(time: Duration) -> Result<(), Failure> {
    let total = |processes: &[f64]| processes.iter().sum::<f64>();
    let runs = (0..ROUNDS).map(|_| allocations::per_put(time));
    let mut runs = runs.collect::<Result<Vec<_>, _>>()?;
    runs.sort_by(|a, b| total(a).total_cmp(&total(b)));
    let processes = &runs[ROUNDS / 2];
    let now = total(processes);
    let verdict = ALLOCATIONS_TARGET.verdict(now, "");
    print_row(["allocations per put, all processes", "", "-", &format!("{now:.1}"), "-", &verdict]);
    println!("  nodes 1 to 3, and the client: {processes:.1?}");
    Ok(())
}

fn print_heading(heading: &str) {
    println!();
    print_row([heading, "", "base", "now", "ratio", "target"]);
}

fn print_ratio(name: &str, metric: Metric, [base, now]: [f64; 2], target: Option<Target>) {
    let ratio = now / base;
    let verdict = target.map_or("-".to_string(), |target| target.verdict(ratio, "x"));
    let [base, now] = [base, now].map(|result| format!("{result:.0$}", metric.decimals));
    print_row([name, metric.unit, &base, &now, &format!("{ratio:.2}x"), &verdict]);
}

fn print_row([name, unit, base, now, ratio, verdict]: [&str; 6]) {
    println!("{name:<43} {unit:<7} {base:>7} {now:>7} {ratio:>6}  {verdict}");
}
