//! Sets up the log on standard error.
//!
//! Guarantees that a closed, full or stalled standard error never stops a server. It loses lines
//! instead. See `docs/operations/logs.md` for the events.

use std::io::IsTerminal;
use std::sync::Arc;

use aspen_core::sync::Mutex;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use crate::cli::{Cli, Command, LogFormat};
use crate::failure::Failure;

/// Modules that are silent unless the filter names their crate. openraft reports routine events as
/// errors, such as an unreachable peer or a request to a stopping replica, and iroh and its QUIC
/// library report the socket closing at exit. Aspen logs the events that matter itself.
const SILENT_MODULES: [&str; 3] = ["openraft", "iroh::socket", "noq::connection"];

/// The lines that a server buffers while standard error is blocked: a few megabytes.
const BUFFERED_LINES_MAX: usize = 16_384;

/// A handle to the process's log.
#[derive(Clone, Debug)]
pub struct Log(Arc<Mutex<Option<WorkerGuard>>>);

impl Log {
    /// Installs the log. Fails if the filter is invalid.
    pub fn start(cli: &Cli) -> Result<Log, Failure> {
        let wanted = cli.log.clone().or_else(|| std::env::var("RUST_LOG").ok());
        let invalid =
            |error| Failure::usage(format!("--log or RUST_LOG is not a valid filter: {error}"));
        let filter = silence_libraries(&wanted.unwrap_or_else(|| default_filter(cli)));
        let filter = EnvFilter::try_new(filter).map_err(invalid)?;
        let has_colors = std::io::stderr().is_terminal()
            && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty());
        let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(has_colors);
        let is_server =
            matches!(cli.command, Command::Node(_) | Command::Dev(_) | Command::Gateway(_));
        let (writer, guard) = if is_server {
            let builder = NonBlockingBuilder::default().buffered_lines_limit(BUFFERED_LINES_MAX);
            let (writer, guard) = builder.finish(std::io::stderr());
            (BoxMakeWriter::new(writer), Some(guard))
        } else {
            (BoxMakeWriter::new(std::io::stderr), None)
        };
        // Reporting a failed write would panic, because it uses standard error too.
        let log = log.with_writer(writer).log_internal_errors(false);
        match cli.log_format {
            LogFormat::Text => log.init(),
            LogFormat::Json => log.json().init(),
        }
        Ok(Log(Arc::new(Mutex::new(guard))))
    }

    /// Waits up to a second for the buffered lines to be written. Later lines may be lost.
    pub fn finish(&self) {
        *self.0.lock() = None;
    }
}

/// Only production servers log routine events. Functions' log lines could flood its log.
fn default_filter(cli: &Cli) -> String {
    let is_production = matches!(cli.command, Command::Node(_) | Command::Gateway(_));
    let level = if is_production { "info" } else { "warn" };
    format!("error,aspen={level},aspen::function=off")
}

fn silence_libraries(filter: &str) -> String {
    let is_named = |module: &&str| module.split("::").next().is_some_and(|it| filter.contains(it));
    let silent = SILENT_MODULES.into_iter().filter(|module| !is_named(module));
    silent.fold(filter.into(), |filter, module| format!("{module}=off,{filter}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn library_is_silent_unless_the_filter_names_it() {
        let all = "noq::connection=off,iroh::socket=off,openraft=off,info";
        assert_eq!(silence_libraries("info"), all);
        assert_eq!(silence_libraries("iroh=debug"), "noq::connection=off,openraft=off,iroh=debug");
        for filter in ["", "warn,", "openraft::core=debug"] {
            EnvFilter::try_new(silence_libraries(filter)).unwrap();
        }
    }
}
