//! `aspen sql`: read-only SQL over tables and keys.
//!
//! ```text
//! SQLite (in this process) -> virtual tables -> scans of one snapshot -> the cluster
//!                                   '-> a local copy of a table that is read repeatedly
//! ```
//!
//! Guarantees that a statement sees one snapshot, and warns wherever its numbers may be inexact.
//! The design is in `docs/design/sql.md`. Start reading at `statement.rs`.

mod tokens;
mod context;
mod convert;
mod relation;
mod plan;
mod cache;
mod source;
mod vtab;
mod sum;
mod exactness;
mod output;
mod statement;
mod shell;

use std::io::{IsTerminal, Read};

use aspen_client::{Client, ReadAt};
use clap::Args;

use self::output::Format;
use crate::commands::common::serving::exit_on_signal_if_blocked;
use crate::commands::common::values::at;
use crate::failure::Failure;

const HELP: &str = r#"The dialect is SQLite's. Each statement reads one snapshot of all tables.
Plain keys are in the table _keys. EXPLAIN QUERY PLAN shows which conditions narrow a scan.

Examples:
  aspen sql "select customer, sum(cents) from purchase group by 1 order by 2 desc limit 10"
  aspen sql "select key, version from _keys where key glob 'config/*'" --at 10m
  aspen sql --csv < report.sql > report.csv"#;

/// Maximum size of the statements on standard input.
const SCRIPT_BYTES_MAX: u64 = 16 << 20;

/// `aspen sql`
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct Sql {
    /// Statements, separated by semicolons [default: standard input, or a shell on a terminal]
    pub statement: Option<String>,
    /// Read as of a past time: 10m (ago) or 2030-01-31T08:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = at)]
    pub at: Option<ReadAt>,
    /// Print CSV (RFC 4180) with a header row. An empty cell is null, and "" is an empty string.
    #[arg(long)]
    pub csv: bool,
    /// Print one JSON object per row.
    #[arg(long, conflicts_with = "csv")]
    pub json: bool,
}

impl Sql {
    /// Returns true if the command opens a shell.
    pub fn is_interactive(&self) -> bool {
        self.statement.is_none() && std::io::stdin().is_terminal()
    }
}

/// Runs the statements, or the shell.
pub async fn run(client: &Client, options: &Sql) -> Result<(), Failure> {
    let at = options.at.unwrap_or_default();
    let format = match options {
        Sql { csv: true, .. } => Format::Csv,
        Sql { json: true, .. } => Format::Json,
        _ => Format::Table,
    };
    if options.is_interactive() {
        return shell::run(client, at, format).await;
    }
    let script = options.statement.clone().map_or_else(read_script, Ok)?;
    if tokens::statements(&script).is_empty() {
        return Err(Failure::usage("there is no statement to run"));
    }
    exit_on_signal_if_blocked();
    statement::run_all(client, &script, at, format).await
}

fn read_script() -> Result<String, Failure> {
    let mut script = String::new();
    let read = std::io::stdin().take(SCRIPT_BYTES_MAX + 1).read_to_string(&mut script);
    let bytes = read.map_err(|error| Failure::usage(format!("standard input: {error}")))?;
    if bytes as u64 > SCRIPT_BYTES_MAX {
        return Err(Failure::usage(format!("standard input exceeds {SCRIPT_BYTES_MAX} bytes")));
    }
    Ok(script)
}
