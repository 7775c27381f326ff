//! Compares two builds. Runs alternate so that changes in machine speed affect both equally.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::failure::Failure;

/// Number of runs per build.
pub const ROUNDS: usize = 3;

/// The labels that precede the results in the output of the `failover` and `scale` benchmarks.
const TIMES: [&str; 3] = ["total outage ", "longest client wait ", ": put "];

/// One build's results for each run.
#[derive(Default)]
struct Results {
    /// Each workload's throughput, and its p50 and p99 latencies in milliseconds.
    loads: BTreeMap<String, Vec<[f64; 3]>>,
    /// The results for [`TIMES`].
    times: BTreeMap<String, Vec<f64>>,
}

/// Runs this binary and the `base` binary with `arguments`, and prints the ratios between their
/// results.
pub fn measure(base: &Path, arguments: &[String]) -> Result<(), Failure> {
    let own = std::env::current_exe()?;
    let (mut before, mut now) = (Results::default(), Results::default());
    for turn in 1..=ROUNDS {
        for (program, results) in [(base, &mut before), (&own, &mut now)] {
            println!("round {turn} of {ROUNDS}: {}", program.display());
            run(program, arguments, results)?;
        }
    }
    println!("\n{:<54} {:>10} {:>10} {:>7} {:>7}  p99", "median", "before", "now", "ratio", "p50");
    for (what, times) in now.times {
        let Some(times_before) = before.times.remove(&what) else { continue };
        let (time, time_before) = (median(times), median(times_before));
        println!("{what:<54} {time_before:>10.2} {time:>10.2} {:>6.2}x", time / time_before);
    }
    let medians = |turns: &[[f64; 3]]| {
        [0, 1, 2].map(|at| median(turns.iter().map(|turn| turn[at]).collect()))
    };
    let mut bars = vec![];
    for (load, turns) in now.loads {
        let Some(turns_before) = before.loads.get(&load) else { continue };
        let ([rate, p50, p99], [rate_before, p50_before, p99_before]) =
            (medians(&turns), medians(turns_before));
        println!(
            "{load:<54} {rate_before:>8.0}/s {rate:>8.0}/s {:>6.2}x {:>6.2}x  {p99_before:.1} and \
             {p99:.1} ms",
            rate / rate_before,
            p50 / p50_before,
        );
        bars.push((load, rate / rate_before));
    }
    if bars.is_empty() {
        return Ok(());
    }
    crate::plot::bars("target/plots/base.svg", &[("throughput relative to the base build", bars)])
}

/// Runs a binary once and records its results.
fn run(program: &Path, arguments: &[String], results: &mut Results) -> Result<(), Failure> {
    for line in output(program, arguments)?.lines() {
        if let Some((load, turn)) = load(line) {
            results.loads.entry(load).or_default().push(turn);
        }
        for words in TIMES {
            let Some(time) = number_after(line, words) else { continue };
            let case = line.split([',', ':']).next().unwrap_or_default().trim();
            let what = format!("{case}: {}", words.trim_matches([':', ' ']));
            results.times.entry(what).or_default().push(time);
        }
    }
    Ok(())
}

/// Runs a binary and returns its standard output.
pub fn output(program: &Path, arguments: &[String]) -> Result<String, Failure> {
    let run = Command::new(program).args(arguments).stderr(Stdio::inherit()).output();
    let run = run.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    if !run.status.success() {
        return Err(format!("{} failed", program.display()).into());
    }
    Ok(String::from_utf8(run.stdout)?)
}

/// Parses a `load::print` line into the workload name, rate, and p50 and p99 in milliseconds.
fn load(line: &str) -> Option<(String, [f64; 3])> {
    let load = line.split_once(" in flight ")?.0.split_whitespace().collect::<Vec<_>>().join(" ");
    let [rate, p50, p99] = [" in flight ", "p50", "p99"].map(|words| number_after(line, words));
    Some((load, [rate?, p50?, p99?]))
}

pub fn number_after(line: &str, words: &str) -> Option<f64> {
    let rest = line.split_once(words)?.1.trim_start();
    rest.split(|c: char| !c.is_ascii_digit() && c != '.').next()?.parse().ok()
}

pub fn median(mut results: Vec<f64>) -> f64 {
    results.sort_by(f64::total_cmp);
    results.get(results.len() / 2).copied().unwrap_or(f64::NAN)
}
