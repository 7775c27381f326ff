//! Runs many seeds in parallel on all cores, with one process per seed.
//!
//! Each seed runs in its own process, so a failure reproduces in isolation. Guarantees that every
//! seed is reported as passed, failed or timed out.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::lifecycle::{Action, Coverage, Sequence};

/// Timeout for one run. Runs normally take a few seconds, so exceeding it indicates a hang.
const RUN_LIMIT: Duration = Duration::from_secs(180);

/// Interval between progress lines when the output is not a terminal.
const PROGRESS_EVERY: Duration = Duration::from_secs(20);

/// Makes glibc's allocator keep freed memory for reuse. Other allocators read the clock, which
/// would call into madsim.
const ALLOCATOR: &str = "glibc.malloc.tcache_count=4096:glibc.malloc.top_pad=16777216:\
    glibc.malloc.mmap_threshold=33554432:glibc.malloc.trim_threshold=268435456";

/// SIGHUP, SIGINT, SIGKILL and SIGTERM, which a run never sends to itself.
const INTERRUPTS: [i32; 4] = [1, 2, 9, 15];

/// Everything that determines a run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Run {
    pub seed: u64,
    /// The options of `aspen-sim run`, separated by spaces.
    pub options: String,
}

impl Run {
    /// Returns the command that replays the run.
    pub fn replay(&self) -> String {
        format!("cargo sim run {} {}", self.seed, self.options).trim_end().to_string()
    }
}

/// The result of one run.
pub type Outcome = Result<Summary, Failure>;

/// The last line that one run prints, as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Summary {
    pub seed: u64,
    /// Hash of the run's trace.
    pub trace: String,
    /// Number of messages sent.
    pub messages: u64,
    /// Simulated duration in milliseconds.
    pub simulated_ms: u64,
    /// Wall-clock duration in milliseconds.
    pub real_ms: u64,
    /// Number of injected faults of each kind.
    pub faults: BTreeMap<String, u64>,
    /// The actions of the lifecycle test that were performed.
    pub actions: Vec<Action>,
}

/// A seed that did not pass.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failure {
    pub run: Run,
    /// False if the process did not start, timed out or was killed.
    pub is_finished: bool,
    /// The run's error output, which names the violated guarantee.
    pub what: String,
}

/// The results of a sweep.
#[derive(Clone, Debug, Default)]
pub struct SweepReport {
    /// Number of runs that passed.
    pub passed: u64,
    /// Runs that failed, in the order of their seeds.
    pub failures: Vec<Failure>,
    /// Sums over all runs that passed.
    pub sum: Summary,
    /// What the lifecycle runs that passed have covered.
    pub coverage: Coverage,
    /// Duration of the sweep.
    pub took: Duration,
}

/// The configuration of a sweep.
#[derive(Clone, Debug)]
pub struct Sweep {
    /// The `aspen-sim` binary.
    pub program: PathBuf,
    /// A directory that [`prepare`] has filled.
    pub components: PathBuf,
    pub runs: Vec<Run>,
    /// Number of concurrent processes.
    pub jobs: usize,
    /// True if the sweep stops at the first failure.
    pub stops_at_failure: bool,
    /// True if progress is shown.
    pub is_shown: bool,
}

type Record<'a> = dyn Fn(&Run, &Outcome) + Sync + 'a;

/// The progress of a sweep.
struct State {
    next: usize,
    report: SweepReport,
    shown: Instant,
}

impl Sweep {
    /// Runs all seeds, optionally stopping at the first failure. Calls `record` for one outcome at
    /// a time.
    pub fn run(&self, record: &Record<'_>) -> SweepReport {
        let started = Instant::now();
        let report = SweepReport::default();
        let state = Mutex::new(State { next: 0, report, shown: started });
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            for _ in 0..self.jobs {
                scope.spawn(|| self.work(&state, &stop, started, record));
            }
        });
        let mut report = state.into_inner().unwrap_or_else(|poisoned| poisoned.into_inner()).report;
        report.failures.sort_by_key(|failure| failure.run.seed);
        report.took = started.elapsed();
        if self.is_shown && io::stderr().is_terminal() {
            eprintln!();
        }
        report
    }

    /// Shrinks the `steps` of a lifecycle run to those that still violate the same invariant.
    /// `run` must not list steps. Returns `None` if it passes.
    pub fn shrink(&self, run: &Run, steps: Sequence) -> Option<(Sequence, Failure)> {
        let attempt = |steps: &Sequence| {
            let options = format!("{} --steps {steps}", run.options);
            self.run_one(&Run { seed: run.seed, options }).err()
        };
        let mut last = attempt(&steps)?;
        let invariant = invariant_of(&last);
        let shrunk = steps.shrink(|candidate| {
            let Some(failure) = attempt(candidate) else { return false };
            if invariant_of(&failure) != invariant {
                return false;
            }
            if self.is_shown {
                eprintln!("{} steps fail: {candidate}", candidate.0.len());
            }
            last = failure;
            true
        });
        Some((shrunk, last))
    }

    fn work(&self, state: &Mutex<State>, stop: &AtomicBool, started: Instant, record: &Record<'_>) {
        loop {
            let run = {
                let mut state = state.lock().expect("no worker panics");
                if stop.load(Ordering::Relaxed) || state.next >= self.runs.len() {
                    return;
                }
                state.next += 1;
                &self.runs[state.next - 1]
            };
            let outcome = self.run_one(run);
            let mut state = state.lock().expect("no worker panics");
            record(run, &outcome);
            if let Err(failure) = &outcome {
                if self.is_shown {
                    eprintln!("`{}` fails: {}", run.replay(), headline(&failure.what));
                }
                stop.fetch_or(self.stops_at_failure, Ordering::Relaxed);
            }
            state.report.add(&outcome);
            self.show(&mut state, started);
        }
    }

    fn show(&self, state: &mut State, started: Instant) {
        let is_terminal = io::stderr().is_terminal();
        let every = if is_terminal { Duration::from_millis(500) } else { PROGRESS_EVERY };
        if !self.is_shown || state.shown.elapsed() < every {
            return;
        }
        state.shown = Instant::now();
        let done = state.report.passed + state.report.failures.len() as u64;
        let all = self.runs.len() as u64;
        let rate = done as f64 / started.elapsed().as_secs_f64();
        let left = (all - done) as f64 / rate;
        let line = format!(
            "{done} of {all} seeds, {} failed, {:.0} per minute, {left:.0} s left",
            state.report.failures.len(),
            60.0 * rate
        );
        let mut out = io::stderr();
        // Failing to print progress does not stop the sweep.
        let _ = match is_terminal {
            true => write!(out, "\r{line}   "),
            false => writeln!(out, "{line}"),
        };
    }

    /// Runs one seed in a process of its own.
    fn run_one(&self, run: &Run) -> Outcome {
        let failure = |is_finished, what| Failure { run: run.clone(), is_finished, what };
        let mut command = Command::new(&self.program);
        command.args(["run", "--brief", "--components"]).arg(&self.components);
        command.args(run.options.split_whitespace()).arg(run.seed.to_string());
        command.env("GLIBC_TUNABLES", ALLOCATOR).env_remove("RUST_LOG");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let ended = command.spawn().and_then(wait);
        let (status, printed, errors) =
            ended.map_err(|error| failure(false, format!("cannot run a process: {error}")))?;
        let Some(status) = status else {
            return Err(failure(
                false,
                format!("{errors}hangs: still running after {RUN_LIMIT:?}"),
            ));
        };
        if let Some(signal) = status.signal() {
            return Err(failure(!INTERRUPTS.contains(&signal), format!("{errors}{status}")));
        }
        let summary = printed.lines().rev().find_map(|line| serde_json::from_str(line).ok());
        summary.filter(|_| status.success()).ok_or_else(|| failure(true, errors))
    }
}

/// Builds and compiles the components into `directory`. A separate process does the work, so that
/// it cannot affect a run in this one.
pub fn prepare(program: &Path, directory: &Path) -> io::Result<()> {
    if Command::new(program).arg("prepare").arg(directory).status()?.success() {
        return Ok(());
    }
    Err(io::Error::other("cannot build the components; run `make guest-toolchain`"))
}

/// Waits for a process. Returns its status unless it timed out, and its stdout and stderr.
fn wait(mut child: Child) -> io::Result<(Option<ExitStatus>, String, String)> {
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let reader = |stream: Option<Box<dyn Read + Send>>| {
        thread::spawn(move || {
            let mut bytes = vec![];
            // Ignore read errors, because a broken pipe has no more output to collect.
            let _ = stream.map(|mut stream| stream.read_to_end(&mut bytes));
            String::from_utf8_lossy(&bytes).into_owned()
        })
    };
    let out = reader(out.map(|out| Box::new(out) as _));
    let err = reader(err.map(|err| Box::new(err) as _));
    let started = Instant::now();
    let status = loop {
        match child.try_wait()? {
            Some(status) => break Some(status),
            None if started.elapsed() > RUN_LIMIT => {
                // The process may have just exited.
                let _ = child.kill();
                let _ = child.wait();
                break None;
            }
            None => thread::sleep(Duration::from_millis(5)),
        }
    };
    let text = |thread: thread::JoinHandle<String>| thread.join().unwrap_or_default();
    Ok((status, text(out), text(err)))
}

/// Returns the line that names the violated guarantee.
pub fn headline(what: &str) -> String {
    let mut lines = what.lines();
    let panic = lines.find(|line| line.contains("panicked at"));
    let said = panic.and_then(|_| lines.next());
    let said = said.or(what.lines().last()).unwrap_or("exited without output");
    said.trim_start_matches("assertion `left == right` failed: ").to_string()
}

/// Returns the name of the violated invariant, with which the message begins.
fn invariant_of(failure: &Failure) -> String {
    headline(&failure.what).split(':').next().unwrap_or_default().to_string()
}

impl SweepReport {
    /// Counts one run.
    pub fn add(&mut self, outcome: &Outcome) {
        let summary = match outcome {
            Ok(summary) => summary,
            Err(failure) => return self.failures.push(failure.clone()),
        };
        self.passed += 1;
        self.coverage.add(&summary.actions);
        self.sum.messages += summary.messages;
        self.sum.simulated_ms += summary.simulated_ms;
        self.sum.real_ms += summary.real_ms;
        for (fault, count) in &summary.faults {
            *self.sum.faults.entry(fault.clone()).or_default() += count;
        }
    }
}

/// Returns a new directory, in memory if possible, since simulations do not need a disk.
pub fn scratch() -> io::Result<tempfile::TempDir> {
    let memory = Path::new("/dev/shm");
    let place = if memory.is_dir() { memory.to_path_buf() } else { std::env::temp_dir() };
    tempfile::Builder::new().prefix("aspen-sim-").tempdir_in(place)
}
