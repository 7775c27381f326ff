//! [`RowImport`]: writes the rows of a file to their tables in bounded memory, or checks them.
//!
//! Guarantees that each row is either written with its index entries or reported with its line
//! number. Out of scope: atomicity across rows, and the formats (`aspen-import`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, Read};
use std::path::Path;

use aspen_client::tables::{Descriptor, ImportMode};
use aspen_client::{Client, ErrorKind};
use aspen_import::{DryRun, Entry, ReadRows, Reader};
use indicatif::ProgressBar;
use serde_json::json;
use tokio_real::sync::mpsc;

use super::serving::{exit_on_signal_if_blocked, interruptible};
use crate::failure::Failure;
use crate::print::{print_json, progress_bar};

/// Maximum number of rows per batch: enough for several full transactions on each shard.
const BATCH_ROWS: usize = 4000;

/// Size of the input at which a batch is full, which bounds the memory used.
const BATCH_BYTES: usize = 4 << 20;

/// The options that all imports of rows have.
pub struct RowImport<'a> {
    pub file: &'a Path,
    pub upsert: bool,
    pub dry_run: bool,
    pub json: bool,
}

/// The numbers of rows of one table, or of all.
#[derive(Clone, Copy, Default)]
pub struct Totals {
    pub written: usize,
    pub rejected: usize,
}

/// Rows of one table, with the reader's notes so far.
struct Batch {
    table: Descriptor,
    rows: Vec<Entry>,
    notes: BTreeSet<String>,
}

/// The totals so far. Reports them if an error, a timeout or Ctrl-C stops the import.
struct Progress {
    bar: ProgressBar,
    totals: BTreeMap<String, Totals>,
    dry_run: Option<DryRun>,
    /// The tables to which each note applies.
    notes: BTreeMap<String, BTreeSet<String>>,
    /// The fields that some written rows lacked, by table and position.
    omitted: BTreeMap<String, BTreeMap<usize, String>>,
    is_partial: bool,
}

/// Opens a file, or standard input for `-`.
pub fn open(file: &Path) -> Result<Box<dyn Read + Send>, Failure> {
    if file == Path::new("-") {
        return Ok(Box::new(std::io::stdin()));
    }
    if file.join("toc.dat").exists() {
        let remedy = "this is an archive of pg_dump; convert it with `pg_restore -f -`";
        return Err(Failure::usage(format!("{}: {remedy}", file.display())));
    }
    match File::open(file) {
        Ok(opened) => Ok(Box::new(opened)),
        Err(error) => Err(Failure::not_found(format!("cannot open {}: {error}", file.display()))),
    }
}

/// Returns true if a file's name ends in `.csv` or `.csv.gz`.
pub fn has_csv_name(file: &Path) -> bool {
    let name = file.to_string_lossy().to_ascii_lowercase();
    name.ends_with(".csv") || name.ends_with(".csv.gz")
}

impl RowImport<'_> {
    /// Writes the valid rows and reports the others. `read` passes each part of the file to its
    /// argument, and returns notes. Returns the totals of each table.
    pub async fn run(
        &self,
        client: &Client,
        read: impl FnOnce(&mut ReadRows<'_>) -> Result<Vec<String>, String> + Send + 'static,
    ) -> Result<BTreeMap<String, Totals>, Failure> {
        let (sender, mut batches) = mpsc::channel(1);
        // A read from standard input may block indefinitely, and must not delay Ctrl-C.
        let reader = std::thread::spawn(move || read(&mut |reader| send_all(reader, &sender)));
        let mut progress = Progress {
            bar: progress_bar("{spinner} {human_pos} rows, {per_sec}: {msg}"),
            totals: BTreeMap::new(),
            dry_run: self.dry_run.then(DryRun::default),
            notes: BTreeMap::new(),
            omitted: BTreeMap::new(),
            is_partial: false,
        };

        exit_on_signal_if_blocked();
        let import = async {
            while let Some(batch) = batches.recv().await {
                self.write(client, batch, &mut progress).await?;
            }
            let read = reader.join().map_err(|_| Failure::at(self.file, "the reader failed"))?;
            read.map_err(|reason| Failure::usage(format!("{}: {reason}", self.file.display())))
        };
        let mut notes = interruptible(import, "interrupted").await??;

        progress.is_partial = false;
        let totals = progress.totals.clone();
        let kept = if self.upsert { ", and existing rows kept their values" } else { "" };
        for (table, fields) in &progress.omitted {
            let place = if totals.len() > 1 { format!(" of {table}") } else { String::new() };
            let fields = Vec::from_iter(fields.values().cloned()).join(", ");
            notes.push(format!(
                "some rows{place} omit {fields}; new rows have null or the default{kept}"
            ));
        }
        drop(progress);
        for note in notes {
            eprintln!("aspen: note: {note}");
        }
        Ok(totals)
    }

    /// Returns what has happened to the rows that were not rejected.
    pub fn outcome(&self) -> &'static str {
        if self.dry_run { "valid" } else { "written" }
    }

    /// Fails if any row was rejected.
    pub fn check(&self, totals: Totals) -> Result<(), Failure> {
        if totals.rejected == 0 {
            Ok(())
        } else if self.dry_run {
            Err(Failure::usage("nothing was written; correct the rejected lines"))
        } else {
            Err(Failure::usage(
                "correct the rejected lines and import them again; --upsert updates existing rows",
            ))
        }
    }

    async fn write(
        &self,
        client: &Client,
        Batch { table, rows: entries, notes }: Batch,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        progress.bar.set_message(table.name.clone());
        let mut lines = vec![];
        let mut rows = vec![];
        // A bit for each field that a row lacks, as in `ImportRow::named`.
        let mut omitted = vec![];
        let mut rejections = vec![];
        for Entry { line, row, .. } in entries {
            match row {
                Ok(row) => {
                    omitted.push(!row.named());
                    lines.push(line);
                    rows.push(row);
                }
                Err(reason) => rejections.push((line, reason)),
            }
        }

        let had_written = progress.is_partial;
        progress.is_partial |= !rows.is_empty() && !self.dry_run;
        let mode = if self.upsert { ImportMode::Upsert } else { ImportMode::Insert };
        let refused = match &mut progress.dry_run {
            Some(dry_run) => dry_run.check(client, &table, rows, mode).await?,
            None => client.tables().import_rows(&table, rows, mode).await.inspect_err(|error| {
                progress.is_partial = had_written || error.kind() == ErrorKind::OutcomeUnknown;
            })?,
        };

        for (at, error) in &refused {
            omitted[*at] = 0;
            rejections.push((lines[*at], error.to_string()));
        }
        let omitted = omitted.iter().fold(0, |all, row| all | row);
        for (at, field) in table.fields.iter().enumerate() {
            if omitted >> at & 1 == 1 {
                let fields = progress.omitted.entry(table.name.clone()).or_default();
                fields.insert(at, field.name.clone());
            }
        }
        for note in notes {
            progress.notes.entry(note).or_default().insert(table.name.clone());
        }
        let totals = progress.totals.entry(table.name).or_default();
        totals.written += lines.len() - refused.len();
        totals.rejected += rejections.len();
        progress.bar.inc((lines.len() - refused.len()) as u64);
        rejections.sort();
        progress.bar.suspend(|| self.print_rejections(&rejections))
    }

    fn print_rejections(&self, rejections: &[(u64, String)]) -> Result<(), Failure> {
        // Adjacent lines with the same reason share a message.
        for run in rejections.chunk_by(|a, b| !self.json && a.0 + 1 == b.0 && a.1 == b.1) {
            let (line, reason) = &run[0];
            match run {
                _ if self.json => print_json(&json!({ "line": line, "error": reason }))?,
                [_, .., (last, _)] => eprintln!("lines {line} to {last}: {reason}"),
                _ => eprintln!("line {line}: {reason}"),
            }
        }
        Ok(())
    }
}

impl Totals {
    /// Adds up the totals of all tables.
    pub fn sum(tables: &BTreeMap<String, Totals>) -> Totals {
        Totals {
            written: tables.values().map(|totals| totals.written).sum(),
            rejected: tables.values().map(|totals| totals.rejected).sum(),
        }
    }
}

/// Sends all rows that precede the end of the input or an error.
fn send_all(reader: &mut Reader<impl BufRead>, sender: &mpsc::Sender<Batch>) -> Result<(), String> {
    let mut rows = vec![];
    let mut bytes = 0;
    loop {
        let end = match reader.read() {
            Ok(Some(entry)) => {
                bytes += entry.bytes;
                rows.push(entry);
                None
            }
            end => Some(end.map(drop)),
        };
        if end.is_some() || rows.len() == BATCH_ROWS || bytes >= BATCH_BYTES {
            let table = reader.table().clone();
            let batch = Batch { table, rows: std::mem::take(&mut rows), notes: reader.notes() };
            // If the receiver is gone, the import has already failed.
            sender.blocking_send(batch).map_err(|error| error.to_string())?;
            bytes = 0;
        }
        if let Some(end) = end {
            return end;
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
        for (note, tables) in &self.notes {
            if self.totals.len() > 1 {
                eprintln!("aspen: note: {}: {note}", Vec::from_iter(tables.clone()).join(", "));
            } else {
                eprintln!("aspen: note: {note}");
            }
        }
        if self.is_partial {
            let written = Totals::sum(&self.totals).written;
            eprintln!("aspen: at least {written} rows were written; to resume, use --upsert");
        }
    }
}
