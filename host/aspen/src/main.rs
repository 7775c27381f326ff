//! The `aspen` binary: parses the command line, runs the command and sets the exit code.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use aspen::cli::{Cli, Command, LogFormat, parse};
use aspen::failure::Failure;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_real as tokio;
use tracing_subscriber::EnvFilter;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The default log filter for libraries. openraft reports routine events as errors, such as an
/// unreachable peer or a request to a stopping replica, and iroh reports its socket closing at
/// exit. Aspen logs the events that matter itself.
const LIBRARY_LOG: &str = "error,openraft=off,iroh::socket=off";

/// How long shutdown waits for blocking work. Killing a compiler process takes milliseconds, but a
/// host name lookup can take much longer.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    let cli = parse(&Vec::from_iter(std::env::args_os())).unwrap_or_else(|error| error.exit());
    // Raise the open file limit: 140 shards exhaust the common default of 1,024. On failure the
    // old limit remains, which may still be enough.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    if let Some(code) = cli.run_without_runtime() {
        return code;
    }
    let Err(failure) = run(&cli) else { return ExitCode::SUCCESS };
    if !failure.message.is_empty() {
        eprintln!("aspen: {}", failure.message);
    }
    ExitCode::from(failure.code())
}

/// Starts logging and the async runtime, and runs the command.
fn run(cli: &Cli) -> Result<(), Failure> {
    let wanted = cli.log.clone().or_else(|| std::env::var("RUST_LOG").ok());
    let invalid =
        |error| Failure::usage(format!("--log or RUST_LOG is not a valid filter: {error}"));
    let filter =
        EnvFilter::try_new(wanted.unwrap_or_else(|| default_filter(cli))).map_err(invalid)?;
    let has_colors = std::io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty());
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(has_colors);
    // Reporting a failed write would panic, because it uses standard error too.
    let log = log.with_writer(std::io::stderr).log_internal_errors(false);
    match cli.log_format {
        LogFormat::Text => log.init(),
        LogFormat::Json => log.json().init(),
    }
    aspen::panic_hook::exit_on_panic();
    let failed = |error| Failure::other(format!("cannot start the async runtime: {error}"));
    let runtime = tokio::runtime::Runtime::new().map_err(failed)?;
    let done = runtime.block_on(cli.run());
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    done
}

/// Only a production node logs routine events. Functions' log lines could flood its log.
fn default_filter(cli: &Cli) -> String {
    let level = if matches!(cli.command, Command::Node(_)) { "info" } else { "warn" };
    format!("{LIBRARY_LOG},aspen={level},aspen::function=off")
}
