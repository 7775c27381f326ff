//! Reads the rows of a table import from JSON lines, CSV or `pg_dump` output, proposes tables for a
//! dump, and writes CSV.
//!
//! Guarantees that an import reads an exported row back unchanged. Out of scope: writing the rows
//! to a cluster (`aspen-client`), and progress and results (the `aspen` crate).
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `array`: array literals
//! - `format`: rows as CSV
//! - `cell`: the value of a CSV cell
//! - `mapping`: the field that each column becomes
//! - `input`: the kind of a file
//! - `reader`: the rows of an input
//! - `names`: identifiers for PostgreSQL's names
//! - `dump`: the definitions and the blocks of rows in a dump
//! - `dump_import`: the table for each block
//! - `design`: the tables that correspond to a dump's
//! - `dry_run`: the duplicates that an import would reject

// The simulator imports no files.
#![cfg(not(madsim))]

mod array;
mod format;
mod cell;
mod mapping;
mod input;
mod reader;
mod names;
mod dump;
mod dump_import;
mod design;
mod dry_run;

pub use array::split_array;
pub use cell::CellParser;
pub use design::{Design, ProposedTable};
pub use dry_run::DryRun;
pub use dump_import::{ReadRows, read_all_tables, read_table};
pub use format::{INCOMPLETE_EXPORT, csv_cell, csv_header, csv_row, versioned, with_version};
pub use input::{Columnar, Input};
pub use mapping::{Mapping, MappingOptions};
pub use reader::{CsvOptions, Entry, Reader};
