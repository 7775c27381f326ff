//! Reads the rows of a table import from JSON lines, CSV or `pg_dump` output, and writes CSV.
//!
//! Guarantees that an import reads an exported row back unchanged. Out of scope: writing the rows
//! to a cluster (`aspen-client`), and progress and results (the `aspen` crate).
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `format`: rows as CSV
//! - `cell`: the value of a CSV cell
//! - `mapping`: the field that each column becomes
//! - `reader`: the rows of an input
//! - `dry_run`: the duplicates that an import would reject

// The simulator imports no files.
#![cfg(not(madsim))]

mod format;
mod cell;
mod mapping;
mod reader;
mod dry_run;

pub use cell::CellParser;
pub use dry_run::DryRun;
pub use format::{INCOMPLETE_EXPORT, csv_cell, csv_header, csv_row, versioned, with_version};
pub use mapping::{Mapping, MappingOptions};
pub use reader::{CsvOptions, Entry, Reader};
