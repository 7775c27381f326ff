//! `aspen test`: builds a function, and runs the tests of its project against the component.
//!
//! The language's own test runner runs the tests; the SDK's harness sends each call to a
//! [`TestEngine`] in this process. Exits with code 0 only if the runner succeeds.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, thread};

use aspen_functions::STACK_BYTES;
use clap::Args;
use tokio::process::Command;

use crate::commands::build::{self, Build};
use crate::commands::common::serving::stop_signal;
use crate::failure::Failure;
use crate::print::{Table, print_line};
use aspen_toolchain::test_engine::{TestCall, TestEngine};

/// `aspen test`
#[derive(Debug, Args)]
pub struct Test {
    /// The function's directory.
    #[arg(default_value = ".")]
    pub dir: PathBuf,
    /// List the fuel (metered work) used by each call before the per-function summary.
    #[arg(long)]
    pub calls: bool,
    /// The fuel per call, for an alias whose limit is changed with `aspen function limit`.
    #[arg(long, value_parser = crate::commands::function::fuel_limit::fuel)]
    pub fuel: Option<u64>,
    /// Cargo target directory for the component and the tests, as in `aspen build`.
    #[arg(long, env = "ASPEN_TARGET_DIR", hide_env_values = true, value_name = "DIR")]
    pub target_dir: Option<PathBuf>,
    /// Arguments for the test runner (cargo test, unittest or node --test), such as a filter.
    #[arg(last = true)]
    pub args: Vec<OsString>,
}

/// For each language: the file that identifies a project, the test runner, and its arguments.
const RUNNERS: [(&str, &str, &[&str]); 3] = [
    ("aspen_guest/build.py", ".venv/bin/python", &["-m", "unittest"]),
    ("aspen-guest/build.mjs", "node", &["aspen-guest/test.mjs"]),
    ("Cargo.toml", "cargo", &["test"]),
];

/// Builds the project and runs its tests.
pub async fn run(options: &Test) -> Result<(), Failure> {
    let Test { dir, calls, fuel, target_dir, args } = options;
    let mut runner = runner(dir)?;
    let component = build::component(&Build {
        dir: dir.clone(),
        target_dir: target_dir.clone(),
        ..Build::default()
    })?;
    let engine = TestEngine::new(&component.into());
    let mut engine = engine.map_err(|error| failed("compile the component", &error))?;
    engine.fuel_limit = *fuel;
    let engine = Arc::new(engine);
    let stop = stop_signal();
    // The directory's permissions restrict the socket to the current user.
    let private = tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir();
    let private = private.map_err(|error| failed("create a temporary directory", &error))?;
    let socket = private.path().join("engine");
    listen(&socket, engine.clone()).map_err(|error| failed("listen on the test socket", &error))?;
    runner.args(args).env("ASPEN_TEST_SOCKET", &socket).kill_on_drop(true);
    if let Some(dir) = target_dir {
        // The runner starts in the project's directory.
        let dir = std::path::absolute(dir).map_err(|error| failed("find --target-dir", &error))?;
        runner.env("CARGO_TARGET_DIR", dir);
    }
    let status = tokio::select! {
        biased;
        () = stop => return Err(Failure::other("interrupted")),
        status = runner.status() => status.map_err(|error| failed("start the tests", &error))?,
    };
    print_line(&report(&engine.calls(), *calls))?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::other(format!("the tests failed ({status})")))
    }
}

fn runner(dir: &Path) -> Result<Command, Failure> {
    let Some((_, program, args)) = RUNNERS.iter().find(|(file, ..)| dir.join(file).is_file())
    else {
        let message =
            format!("{} is not a project: create one with `aspen new NAME`", dir.display());
        return Err(Failure::other(message));
    };
    let dir = dir.canonicalize().map_err(|error| failed("open the project", &error))?;
    let mut runner =
        Command::new(if program.contains('/') { dir.join(program) } else { program.into() });
    runner.args(*args).current_dir(dir);
    Ok(runner)
}

/// Serves each connection on its own thread, until the process exits.
fn listen(socket: &Path, engine: Arc<TestEngine>) -> io::Result<()> {
    let listener = UnixListener::bind(socket)?;
    let accept = move || {
        // After an error the socket closes, so the harness fails instead of waiting.
        for stream in listener.incoming().map_while(Result::ok) {
            let engine = engine.clone();
            let serve = move || engine.serve(&stream);
            if let Err(error) = thread::Builder::new().stack_size(STACK_BYTES).spawn(serve) {
                tracing::error!(%error, "cannot start a thread for a test");
            }
        }
    };
    thread::Builder::new().spawn(accept).map(drop)
}

/// Formats the fuel usage of each function. If `lists_calls` is set, individual calls are listed
/// first.
fn report(calls: &[TestCall], lists_calls: bool) -> String {
    if calls.is_empty() {
        return "no test called the component".into();
    }
    let shown = |fuel: Option<u64>, none: &str| fuel.map_or(none.into(), |fuel| fuel.to_string());
    let mut listing = Table::new(">fuel, call");
    let mut functions = BTreeMap::<&str, Vec<Option<u64>>>::new();
    for TestCall { function, args, fuel } in calls {
        functions.entry(function).or_default().push(*fuel);
        if lists_calls {
            listing.row(&[&shown(*fuel, "fault"), &format!("{function}({args})")]);
        }
    }
    let mut table = Table::new("function, >calls, >faults, >min fuel, >max fuel");
    for (name, fuels) in functions {
        let calls = fuels.len();
        let faults = fuels.iter().filter(|fuel| fuel.is_none()).count();
        let used = || fuels.iter().flatten().copied();
        let min = shown(used().min(), "-");
        let max = shown(used().max(), "-");
        table.row(&[&name, &calls, &faults, &min, &max]);
    }
    if lists_calls { format!("{listing}\n\n{table}") } else { table.to_string() }
}

fn failed(action: &str, error: &dyn std::fmt::Display) -> Failure {
    Failure::other(format!("cannot {action}: {error}"))
}
