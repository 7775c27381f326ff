//! `aspen table import`: writes rows from a file, in bounded memory, or only checks them.
//!
//! Guarantees that each row is either written with its index entries or reported with its line
//! number. Out of scope: atomicity across rows.

use std::collections::BTreeSet;
use std::io::BufRead;
use std::path::PathBuf;

use aspen_client::tables::{Descriptor, ImportMode};
use aspen_client::{Client, ErrorKind, ReadAt};
use aspen_import::{CsvOptions, DryRun, Entry, Mapping, MappingOptions, Reader};
use clap::Args;
use indicatif::ProgressBar;
use serde_json::json;
use tokio_real::sync::mpsc;

use super::read::descriptor;
use crate::commands::common::serving::{exit_on_signal_if_blocked, interruptible};
use crate::commands::data::import::open;
use crate::failure::Failure;
use crate::print::{emit, print_json, progress_bar};

const IMPORT_HELP: &str = "\
Each JSON line is an object with the fields of one row. CSV may be written by PostgreSQL's COPY,
sqlite3 or pandas. Its header row names the fields, in any case; an empty cell is null, and \"\" is
an empty string. The plain output of pg_dump is recognized by its first line. A row may omit the
fields that are optional or have a default; in an existing row, they keep their values. A row whose
$version differs from the table's is rejected. All valid rows are written. If any line is rejected,
the exit code is 2.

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
    /// JSON lines, a pg_dump file, or CSV if the name ends in .csv; `-` reads standard input.
    pub file: PathBuf,
    /// Read CSV regardless of the file's name.
    #[arg(long)]
    pub csv: bool,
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

/// Maximum number of rows per batch: enough for several full transactions on each shard.
const BATCH_ROWS: usize = 4000;

/// Size of the input at which a batch is full, which bounds the memory used.
const BATCH_BYTES: usize = 4 << 20;

/// Rows of the input with the reader's notes so far, or the error that ended it.
type Batch = Result<(Vec<Entry>, BTreeSet<String>), String>;

/// The totals so far. Reports them if an error, a timeout or Ctrl-C stops the import.
struct Progress {
    bar: ProgressBar,
    written: usize,
    rejected: usize,
    /// A bit for each field that some written rows lacked, as in `ImportRow::named`.
    omitted: u64,
    dry_run: Option<DryRun>,
    notes: BTreeSet<String>,
    is_partial: bool,
}

/// Writes the valid rows and reports the others.
pub async fn run(client: &Client, options: &Import) -> Result<(), Failure> {
    let Import { table, file, csv, json, .. } = options;
    let input = open(file)?;
    let table = descriptor(client, table, ReadAt::Latest).await?;
    let is_csv = *csv
        || options.dialect.is_given()
        || file.extension().is_some_and(|it| it.eq_ignore_ascii_case("csv"));
    let dialect = is_csv.then(|| options.dialect.clone());
    let mapping = Mapping::new(&table, options.mapping.clone()).map_err(Failure::usage)?;
    let (sender, mut batches) = mpsc::channel(1);
    // A read from standard input may block indefinitely, and must not delay Ctrl-C.
    let for_reader = table.clone();
    let reader = std::thread::spawn(move || {
        let read =
            Reader::new(input, for_reader, mapping, dialect).and_then(|it| send_all(it, &sender));
        // If the receiver is gone, the import has already failed.
        read.map_err(|reason| sender.blocking_send(Err(reason))).unwrap_or_default()
    });
    let mut progress = Progress {
        bar: progress_bar("{spinner} {human_pos} rows, {per_sec}"),
        written: 0,
        rejected: 0,
        omitted: 0,
        dry_run: options.dry_run.then(DryRun::default),
        notes: BTreeSet::new(),
        is_partial: false,
    };
    exit_on_signal_if_blocked();
    let import = async {
        while let Some(batch) = batches.recv().await {
            let invalid = |reason| Failure::usage(format!("{}: {reason}", file.display()));
            let rows;
            (rows, progress.notes) = batch.map_err(invalid)?;
            write(client, options, &table, rows, &mut progress).await?;
        }
        reader.join().map_err(|_| Failure::at(file, "the reader failed"))
    };
    interruptible(import, "interrupted").await??;
    progress.is_partial = false;
    let Progress { written, rejected, omitted, .. } = progress;
    drop(progress);
    let omitted = table.fields.iter().enumerate().filter(|(at, _)| omitted >> at & 1 == 1);
    let omitted = Vec::from_iter(omitted.map(|(_, field)| &*field.name)).join(", ");
    if !omitted.is_empty() {
        let kept = if options.upsert { ", and existing rows kept their values" } else { "" };
        eprintln!("aspen: note: some rows omit {omitted}; new rows have null or the default{kept}");
    }
    let (name, remedy) = if options.dry_run {
        ("valid", "nothing was written; correct the rejected lines")
    } else {
        (
            "written",
            "correct the rejected lines and import them again; --upsert updates existing rows",
        )
    };
    let text = format!("{written} rows {name}, {rejected} rejected");
    emit(*json, &text, &json!({ name: written, "rejected": rejected }))?;
    if rejected > 0 { Err(Failure::usage(remedy)) } else { Ok(()) }
}

/// Sends all rows that precede the end of the input or an error.
fn send_all(mut reader: Reader<impl BufRead>, sender: &mpsc::Sender<Batch>) -> Result<(), String> {
    let send = |batch| sender.blocking_send(Ok(batch)).map_err(|error| error.to_string());
    let mut batch = vec![];
    let mut bytes = 0;
    loop {
        let entry = match reader.read() {
            Ok(Some(entry)) => entry,
            end => return send((batch, reader.notes())).and(end.map(drop)),
        };
        bytes += entry.bytes;
        batch.push(entry);
        if batch.len() == BATCH_ROWS || bytes >= BATCH_BYTES {
            send((std::mem::take(&mut batch), reader.notes()))?;
            bytes = 0;
        }
    }
}

async fn write(
    client: &Client,
    options: &Import,
    table: &Descriptor,
    batch: Vec<Entry>,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let mut lines = vec![];
    let mut rows = vec![];
    let mut omitted = vec![];
    let mut rejections = vec![];
    for Entry { line, row, .. } in batch {
        match row {
            Ok(row) => {
                omitted.push(!row.named());
                lines.push(line);
                rows.push(row);
            }
            Err(reason) => rejections.push((line, reason)),
        }
    }
    progress.is_partial |= !rows.is_empty() && !options.dry_run;
    let mode = if options.upsert { ImportMode::Upsert } else { ImportMode::Insert };
    let refused = match &mut progress.dry_run {
        Some(dry_run) => dry_run.check(client, table, rows, mode).await?,
        None => client.tables().import_rows(table, rows, mode).await.inspect_err(|error| {
            progress.is_partial = progress.written > 0 || error.kind() == ErrorKind::OutcomeUnknown;
        })?,
    };
    refused.iter().for_each(|(at, _)| omitted[*at] = 0);
    omitted.iter().for_each(|fields| progress.omitted |= fields);
    progress.written += lines.len() - refused.len();
    rejections.extend(refused.into_iter().map(|(at, error)| (lines[at], error.to_string())));
    rejections.sort();
    progress.rejected += rejections.len();
    progress.bar.set_position(progress.written as u64);
    progress.bar.suspend(|| {
        // Adjacent lines with the same reason share a message.
        let is_run = |a: &(u64, String), b: &(u64, String)| a.0 + 1 == b.0 && a.1 == b.1;
        for run in rejections.chunk_by(|a, b| !options.json && is_run(a, b)) {
            let (line, reason) = &run[0];
            match run {
                _ if options.json => print_json(&json!({ "line": line, "error": reason }))?,
                [_, .., (last, _)] => eprintln!("lines {line} to {last}: {reason}"),
                _ => eprintln!("line {line}: {reason}"),
            }
        }
        Ok(())
    })
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
        self.notes.iter().for_each(|note| eprintln!("aspen: note: {note}"));
        if self.is_partial {
            let written = self.written;
            eprintln!("aspen: at least {written} rows were written; to resume, use --upsert");
        }
    }
}
