//! Runs a command as a process: the log, the async runtime and the exit code. The binaries `aspen`
//! and `aspen-sql` share it.

use std::process::ExitCode;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::Builder;

use crate::cli::{Cli, Command, LogFormat};
use crate::failure::Failure;
use crate::logging::Log;

/// How long shutdown waits for blocking work. Killing a compiler process takes milliseconds, but a
/// host name lookup can take much longer.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `command`, reports its failure, and returns the exit code.
pub fn run(
    cli: &Cli,
    runtime: &mut Builder,
    command: impl Future<Output = Result<(), Failure>>,
) -> ExitCode {
    // Raise the open file limit: 140 shards exhaust the common default of 1,024. On failure the
    // old limit remains, which may still be enough.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let Err(failure) = run_with_log(cli, runtime, command) else { return ExitCode::SUCCESS };
    if !failure.message.is_empty() {
        eprintln!("aspen: {}", failure.message);
    }
    ExitCode::from(failure.code())
}

/// Starts logging and the async runtime, and runs the command.
fn run_with_log(
    cli: &Cli,
    runtime: &mut Builder,
    command: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let log = Log::start(cli)?;
    let log_at_panic = log.clone();
    crate::panic_hook::exit_on_panic(move || log_at_panic.finish());
    let failed = |error| Failure::other(format!("cannot start the async runtime: {error}"));
    let runtime = runtime.enable_all().build().map_err(failed)?;
    let mut done = runtime.block_on(command);
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    // A log collector would not parse the plain message.
    if let Err(failure) = &mut done
        && matches!(cli.command, Command::Node(_) | Command::Gateway(_))
        && matches!(cli.log_format, LogFormat::Json)
        && tracing::enabled!(tracing::Level::ERROR)
    {
        let message = std::mem::take(&mut failure.message);
        tracing::error!("{message}");
    }
    log.finish();
    done
}
