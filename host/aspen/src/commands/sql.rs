//! `aspen sql`: its arguments, and the switch to the binary `aspen-sql`.
//!
//! That binary has the query engine and the Arrow and Parquet formats, which take longer to build
//! than the rest of Aspen. It parses the same command line. See `docs/design/sql.md`.

use std::io::{ErrorKind, IsTerminal};
use std::os::unix::process::CommandExt;
use std::process::Command;

use aspen_client::ReadAt;
use clap::Args;

use crate::commands::common::values::{at, bytes};
use crate::failure::Failure;

const HELP: &str = r#"The dialect is PostgreSQL's. Each statement reads one snapshot of all tables.
Plain keys are in the table _keys. EXPLAIN shows which conditions narrow a scan.

Examples:
  aspen sql "select customer, sum(cents) from purchase group by 1 order by 2 desc limit 10"
  aspen sql "select key, version from _keys where key like 'config/%'" --at 10m
  aspen sql --csv < report.sql > report.csv"#;

/// The name of the binary, which is in the same directory as `aspen`.
const BINARY: &str = "aspen-sql";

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
    /// Memory for sorts, joins and groups. Beyond it, they spill to files in TMPDIR.
    #[arg(long, value_name = "SIZE", value_parser = bytes, default_value = "1GiB")]
    pub memory: u64,
}

impl Sql {
    /// Returns true if the command opens a shell.
    pub fn is_interactive(&self) -> bool {
        self.statement.is_none() && std::io::stdin().is_terminal()
    }
}

/// Replaces this process with `aspen-sql`, with the same arguments. Returns only if that fails.
pub fn switch_binary() -> Failure {
    let own = match std::env::current_exe().and_then(std::fs::canonicalize) {
        Ok(own) => own,
        Err(error) => return Failure::other(format!("cannot locate {BINARY}: {error}")),
    };
    let binary = own.with_file_name(BINARY);
    let error = Command::new(&binary).args(std::env::args_os().skip(1)).exec();
    if error.kind() != ErrorKind::NotFound {
        return Failure::at(&binary, error);
    }
    Failure::other(format!(
        "SQL, Arrow and Parquet need {}, which does not exist; build it with `make sql` (or `make \
         sql PROFILE=release`), or copy it from a release package",
        binary.display()
    ))
}
