//! `aspen table import`: writes the rows in a file to one table.
//!
//! Out of scope: batches, progress and rejected rows (`common/rows.rs`).

use std::io::BufRead;
use std::path::PathBuf;

use aspen_client::{Client, ReadAt};
use aspen_import::{
    Columnar, CsvOptions, Input, Mapping, MappingOptions, ReadRows, Reader, read_table,
};
use clap::Args;
use serde_json::json;

use super::read::descriptor;
use crate::commands::common::rows::{RowImport, Totals, has_csv_name, open};
use crate::failure::Failure;
use crate::print::emit;

const IMPORT_HELP: &str = "\
Each JSON line is an object with the fields of one row. CSV may be written by PostgreSQL's COPY,
sqlite3 or pandas. Its header row names the fields, in any case; an empty cell is null, and \"\" is
an empty string. Parquet, Arrow, the plain output of pg_dump and gzip are recognized by their first
bytes. A row may omit the fields that are optional or have a default; in an existing row, they keep
their values. A row whose $version differs from the table's is rejected. All valid rows are written.
If any line is rejected, the exit code is 2.

Examples:
  aspen table import booking bookings.csv --dry-run
  aspen table import booking bookings.csv --map flight_no=flight --skip notes --generate id
  echo '{\"flight\": \"UA1545\", \"id\": 7}' | aspen table import booking - --upsert";

/// `aspen table import`
#[derive(Debug, Args)]
#[command(after_help = IMPORT_HELP)]
pub struct Import {
    /// The name of the table.
    pub table: String,
    /// JSON lines, Parquet, Arrow, a pg_dump file, or CSV if the name ends in .csv; `-` reads
    /// standard input.
    pub file: PathBuf,
    /// Read CSV regardless of the file's name.
    #[arg(long)]
    pub csv: bool,
    /// Read an Arrow IPC stream from a pipe.
    #[arg(long, conflicts_with = "csv")]
    pub arrow_stream: bool,
    /// Update rows that have the same primary key. Use this to resume an interrupted import.
    #[arg(long)]
    pub upsert: bool,
    /// Report the lines that would be rejected, including duplicates, but write nothing.
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub mapping: MappingOptions,
    #[command(flatten)]
    pub dialect: CsvOptions,
    /// Print one JSON object per rejected line, followed by the totals.
    #[arg(long)]
    pub json: bool,
}

impl Import {
    /// Returns the format of the input, unless it is text.
    pub fn columnar(&self) -> Option<Columnar> {
        if self.arrow_stream { Some(Columnar::ArrowStream) } else { Columnar::of_file(&self.file) }
    }
}

/// Writes the valid rows of a text file, and reports the others.
pub async fn run(client: &Client, options: &Import) -> Result<(), Failure> {
    let Import { table, file, .. } = options;
    let source = open(file)?;
    let table = descriptor(client, table, ReadAt::Latest).await?;
    let is_csv = options.csv || options.dialect.is_given() || has_csv_name(file);
    let dialect = options.dialect.clone();
    let mapping_options = options.mapping.clone();
    let mapping = Mapping::new(&table, options.mapping.clone()).map_err(Failure::usage)?;

    let read_file = move |read: &mut ReadRows<'_>| {
        let Input { is_dump, mut content } = Input::open(source, is_csv)?;
        if is_dump {
            return read_table(content, &table, &mapping_options, &dialect, read);
        }
        let content: &mut dyn BufRead = &mut content;
        read(&mut Reader::new(content, table, mapping, is_csv.then_some(dialect))?)?;
        Ok(vec![])
    };
    run_with(client, options, read_file).await
}

/// Writes the valid rows and reports the others. `read_file` is as for [`RowImport::run`].
pub async fn run_with(
    client: &Client,
    options: &Import,
    read_file: impl FnOnce(&mut ReadRows<'_>) -> Result<Vec<String>, String> + Send + 'static,
) -> Result<(), Failure> {
    let Import { file, upsert, dry_run, json, .. } = options;
    let import = RowImport { file, upsert: *upsert, dry_run: *dry_run, json: *json };
    let totals = Totals::sum(&import.run(client, read_file).await?);

    let Totals { written, rejected } = totals;
    let name = import.outcome();
    let text = format!("{written} rows {name}, {rejected} rejected");
    emit(*json, &text, &json!({ name: written, "rejected": rejected }))?;
    import.check(totals)
}
