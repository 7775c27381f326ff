//! The `aspen` binary: parses the command line, runs the command and sets the exit code.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use aspen::cli::{Cli, LogFormat, parse};
use aspen::failure::Failure;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_real as tokio;
use tracing_subscriber::EnvFilter;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The default log filter, which shows Aspen's errors and, if enabled, slow requests. It hides
/// errors from requests rejected by a stopping replica, iroh sockets closing at exit, and
/// membership changes that will be retried.
const LOG_DEFAULT: &str = "error,aspen_node::slow=warn,openraft::raft::raft_inner=off,\
    iroh::socket=off,openraft::raft::api::management=off";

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
    let filter = EnvFilter::try_new(wanted.as_deref().unwrap_or(LOG_DEFAULT)).map_err(invalid)?;
    let has_colors = std::io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty());
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(has_colors);
    let log = log.with_writer(std::io::stderr);
    match cli.log_format {
        LogFormat::Text => log.init(),
        LogFormat::Json => log.json().init(),
    }
    let failed = |error| Failure::other(format!("cannot start the async runtime: {error}"));
    let runtime = tokio::runtime::Runtime::new().map_err(failed)?;
    let done = runtime.block_on(cli.run());
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    done
}
