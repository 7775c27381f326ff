//! Comparing two builds: both do the same parts in turns, so that a machine that changes its speed changes both.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::failure::Failure;

/// Times that each build does all parts.
const TURNS: usize = 3;

/// The rates and the p50 in milliseconds of a load, by the build's turns.
type Figures = BTreeMap<String, (Vec<f64>, Vec<f64>)>;

/// Runs `arguments` with this program and with `base`, which is one of another build, and prints the ratios.
pub fn measure(base: &Path, arguments: &[String]) -> Result<(), Failure> {
    let own = std::env::current_exe()?;
    let (mut before, mut now) = (Figures::new(), Figures::new());
    for turn in 1..=TURNS {
        for (program, figures) in [(base, &mut before), (&own, &mut now)] {
            println!("turn {turn} of {TURNS}: {}", program.display());
            run(program, arguments, figures)?;
        }
    }
    println!(
        "\n{:<54} {:>10} {:>10} {:>7} {:>14}",
        "median of each", "before", "now", "rate", "p50"
    );
    let mut bars = vec![];
    for (load, (rates, times)) in now {
        let Some((rates_before, times_before)) = before.remove(&load) else { continue };
        let (rate, rate_before) = (median(rates), median(rates_before));
        let (time, time_before) = (median(times), median(times_before));
        println!(
            "{load:<54} {rate_before:>8.0}/s {rate:>8.0}/s {:>6.2}x {:>13.2}x",
            rate / rate_before,
            time / time_before,
        );
        bars.push((load, rate / rate_before));
    }
    crate::plot::bars("base", "rate, as a multiple of the earlier build's", &bars)
}

/// Runs a program once and adds the figures of its loads.
fn run(program: &Path, arguments: &[String], figures: &mut Figures) -> Result<(), Failure> {
    let run = Command::new(program).args(arguments).stderr(Stdio::inherit()).output()?;
    if !run.status.success() {
        return Err(format!("{} failed", program.display()).into());
    }
    for line in String::from_utf8(run.stdout)?.lines() {
        if let Some((load, rate, time)) = figure(line) {
            let (rates, times) = figures.entry(load).or_default();
            rates.push(rate);
            times.push(time);
        }
    }
    Ok(())
}

/// Reads a line that `load::print` wrote: the load, its rate, and its p50 in milliseconds.
fn figure(line: &str) -> Option<(String, f64, f64)> {
    let (load, rest) = line.split_once(" in flight ")?;
    let (rate, rest) = rest.split_once("/s")?;
    let time = rest.trim_start().strip_prefix("p50")?.split_once("ms")?.0;
    let load = load.split_whitespace().collect::<Vec<_>>().join(" ");
    Some((load, rate.trim().parse().ok()?, time.trim().parse().ok()?))
}

pub fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or(f64::NAN)
}
