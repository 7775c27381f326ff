//! Fills in `page.md.in` with the results of a run.

use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use crate::check::{Check, Result, Verdict};
use crate::faults::Fault;
use crate::run::{self, Plan, Run};
use crate::site::{Sample, Status};
use crate::{hosts, plot, system, workloads};

/// The most lines of a counterexample on the page. `checks.log` has all of them.
const EXAMPLE_LINES: usize = 25;

pub fn write(path: &Path, build: &str, run: &Run, control: Option<&Run>) -> Result<()> {
    let directory = path.with_extension("");
    let link = directory.file_name().ok_or("--page must name a file")?.display();
    std::fs::create_dir_all(&directory)?;
    let samples = || workloads::ALL.iter().map(|it| it.name).zip(&run.samples);
    for (name, samples) in samples() {
        plot::draw(&directory.join(format!("{name}.svg")), name, run, samples)?;
    }
    let page = format!(
        include_str!("page.md.in"),
        verdict = verdict(run),
        version = aspen_testbed::output(Command::new(run.plan.binary.canonicalize()?).arg("-V"))?,
        build = build,
        machine = system::machine()?,
        date = humantime::format_rfc3339_seconds(SystemTime::now()),
        options = options(&run.plan),
        nodes = hosts::NODES,
        shards = hosts::SHARDS,
        replicas = hosts::REPLICAS,
        round_trip = run::ROUND_TRIP,
        workers = run.workers,
        timeout = hosts::TIMEOUT,
        patience = hosts::PATIENCE,
        workloads =
            lines(workloads::ALL.map(|it| format!("- **{}**: {}", it.name, it.description))),
        faults = lines(run.plan.faults.iter().map(|fault| fault_row(run, *fault))),
        checks = checks(run.checks.iter().collect()),
        requests = lines(samples().map(|(name, samples)| request_row(name, samples))),
        plots = lines(samples().map(|(it, _)| format!("![Latency of {it}]({link}/{it}.svg)"))),
        control = control.map_or("This run had no control.".into(), describe_control),
    );
    Ok(std::fs::write(path, page)?)
}

fn lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().collect::<Vec<_>>().join("\n")
}

fn verdict(run: &Run) -> String {
    format!(
        "**{}** Clients made {} requests in {:.1} minutes, during which {} faults were injected.",
        if run.passed() { "All checks passed." } else { "This run failed." },
        run.samples.iter().map(Vec::len).sum::<usize>(),
        run.elapsed.as_secs_f64() / 60.0,
        run.episodes.len(),
    )
}

fn options(Plan { duration, seed, rate, .. }: &Plan) -> String {
    format!("--duration {}s --seed {seed} --rate {rate}", duration.as_secs())
}

fn fault_row(run: &Run, fault: Fault) -> String {
    let episodes = || run.episodes.iter().filter(|it| it.fault == fault);
    format!(
        "| `{}` | {} | {} | {} {} | {:.1} s |",
        fault.name(),
        fault.description(),
        episodes().count(),
        episodes().map(|it| it.effect).sum::<u64>(),
        fault.evidence(),
        episodes().map(|it| it.recovery).max().unwrap_or_default().as_secs_f64(),
    )
}

fn request_row(name: &str, samples: &[Sample]) -> String {
    let with = |status| samples.iter().filter(move |it| it.status == status);
    let mut latencies: Vec<_> = with(Status::Ok).map(|it| it.latency.as_millis()).collect();
    latencies.sort_unstable();
    let [median, tail] = [50, 99].map(|percent| {
        latencies.get(latencies.len() * percent / 100).map_or("-".into(), |it| format!("{it} ms"))
    });
    let [ok, failed, unknown] =
        [Status::Ok, Status::Failed, Status::Unknown].map(|it| with(it).count());
    format!("| {name} | {ok} | {failed} | {unknown} | {median} | {tail} |")
}

/// Returns a table of checks, followed by the first counterexample.
fn checks(checks: Vec<&(&str, Check)>) -> String {
    let rows = lines(checks.iter().map(|(subject, it)| {
        format!("| {subject} | {} | {:?} | {} |", it.name, it.verdict, it.summary())
    }));
    let mut failed = checks.iter().filter(|(_, it)| it.verdict == Verdict::Failed);
    let example = failed.find_map(|(_, it)| it.detail.split_once('\n')).map(|(_, rest)| {
        let first = rest.lines().take_while(|it| !it.is_empty()).take(EXAMPLE_LINES);
        format!("\n\n```text\n{}\n```", lines(first.map(String::from)))
    });
    let example = example.unwrap_or_default();
    format!("| Subject | Check | Verdict | Detail |\n|---|---|---|---|\n{rows}{example}")
}

fn describe_control(run: &Run) -> String {
    format!(
        "The same workloads first ran for {} s, with {} `isolate` faults, against a separate build \
         with\nthe bug `{}`: a leader serves reads without confirming its leadership. The main \
         run\nstarts only if both checkers reject the history of the registers.\n\n{}",
        run.elapsed.as_secs(),
        run.episodes.len(),
        run.plan.bug.unwrap_or_default(),
        checks(run.checks.iter().filter(|it| it.0 == workloads::REGISTERS).collect()),
    )
}
