//! The `aspen-sql` binary, to which `aspen` passes its command line for SQL, Arrow and Parquet.

use std::process::ExitCode;

use aspen::cli::parse;
use aspen::process;
use tokio_real::runtime::Builder;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The stack of the threads that plan and run statements. Both recurse over a statement's nesting,
/// which the binder limits. Only the part that is used takes memory.
const STACK_BYTES: usize = 256 << 20;

fn main() -> ExitCode {
    let cli = parse(&Vec::from_iter(std::env::args_os())).unwrap_or_else(|error| error.exit());
    let mut runtime = Builder::new_multi_thread();
    process::run(&cli, runtime.thread_stack_size(STACK_BYTES), aspen_sql::run(&cli))
}
