//! Read-only SQL in PostgreSQL's dialect, and Arrow and Parquet files.
//!
//! ```text
//! text -> sqlparser -> binder -> DataFusion's optimizer and executor -> output
//!                        |                     |
//!              names, types, functions    scans of one snapshot -> the cluster
//! ```
//!
//! Guarantees that a statement has PostgreSQL's result or fails, apart from the differences in
//! `docs/reference/sql.md`. The design is in `docs/design/sql.md`. Start reading at `session.rs`.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `error`: errors that keep their kind
//! - `value`: types and values
//! - `functions`: casts, operators and functions
//! - `scan`: the rows of tables, and the conditions that narrow them
//! - `engine`: DataFusion's settings, and the execution of a plan
//! - `binder`: the logical plan of a query
//! - `output`: results as a table, CSV or JSON
//! - `session`: scripts and their statements
//! - `shell`: the interactive shell
//! - `files`: the export and import of Arrow and Parquet

// The simulator has no command line.
#![cfg(not(madsim))]

extern crate tokio_real as tokio;

mod error;
mod value;
mod functions;
mod scan;
mod engine;
mod binder;
mod output;
mod session;
mod shell;
mod files;

use aspen::cli::{Cli, Command};
use aspen::commands::table::TableCommand;
use aspen::failure::Failure;

/// Runs one of the commands that `aspen` leaves to this crate.
///
/// # Errors
/// The command's failure, or `InvalidArgument` for any other command.
pub async fn run(cli: &Cli) -> Result<(), Failure> {
    match &cli.command {
        Command::Sql(options) if options.is_interactive() => {
            cli.connected(async |client| shell::run(client, options).await).await
        }
        Command::Sql(options) => cli.read(session::run_script, options).await,
        Command::Table(TableCommand::Export(options)) if let Some(format) = options.columnar() => {
            cli.read(async |client, options| files::export(client, options, format).await, options)
                .await
        }
        Command::Table(TableCommand::Import(options)) if let Some(format) = options.columnar() => {
            cli.write(async |client, options| files::import(client, options, format).await, options)
                .await
        }
        _ => Err(Failure::usage("run this command with `aspen`, not with `aspen-sql`")),
    }
}
