//! The `aspen` binary: parses the command line, runs the command and sets the exit code.

use std::process::ExitCode;

use aspen::cli::{Command, parse};
use aspen::process;
use tokio_real::runtime::Builder;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = parse(&Vec::from_iter(std::env::args_os())).unwrap_or_else(|error| error.exit());
    if let Some(code) = cli.run_without_runtime() {
        return code;
    }
    let mut runtime = match &cli.command {
        Command::Gateway(options) => options.runtime(),
        _ => Builder::new_multi_thread(),
    };
    process::run(&cli, &mut runtime, cli.run())
}
