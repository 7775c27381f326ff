//! The `aspen` binary: parses the command line, runs the command and sets the exit code.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use aspen::cli::{Cli, Command, LogFormat, parse};
use aspen::failure::Failure;
use aspen::logging::Log;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_real as tokio;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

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
        // The exit code still reports the failure if standard error is closed.
        let _ = writeln!(std::io::stderr(), "aspen: {}", failure.message);
    }
    ExitCode::from(failure.code())
}

/// Starts logging and the async runtime, and runs the command.
fn run(cli: &Cli) -> Result<(), Failure> {
    let log = Log::start(cli)?;
    let log_at_panic = log.clone();
    aspen::panic_hook::exit_on_panic(move || log_at_panic.finish());
    let failed = |error| Failure::other(format!("cannot start the async runtime: {error}"));
    let runtime = tokio::runtime::Runtime::new().map_err(failed)?;
    let mut done = runtime.block_on(cli.run());
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    // A log collector would not parse the plain message.
    if let Err(failure) = &mut done
        && matches!((&cli.command, &cli.log_format), (Command::Node(_), LogFormat::Json))
        && tracing::enabled!(tracing::Level::ERROR)
    {
        let message = std::mem::take(&mut failure.message);
        tracing::error!("{message}");
    }
    log.finish();
    done
}
