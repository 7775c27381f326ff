//! `aspen table export`: a snapshot of a table as JSON lines, CSV or a columnar format.
//!
//! Guarantees that all rows have the same version, and that a failed export does not look complete:
//! a file is renamed only at the end, and other output is cut within a row or a message, even
//! if the process is killed. Out of scope: encoding Arrow and Parquet (`aspen-sql`).

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aspen_client::tables::{Descriptor, Field, Query, Row};
use aspen_client::{Client, KeyRange, ReadAt, ScanOptions, Snapshot};
use aspen_import::{Columnar, INCOMPLETE_EXPORT, csv_header, csv_row, versioned, with_version};
use aspen_tables::layout::{self, SEQUENCES};
use clap::{ArgGroup, Args};
use tempfile::NamedTempFile;

use super::read::descriptor;
use crate::commands::common::serving::{exit_on_signal_if_blocked, interruptible};
use crate::commands::common::values::at;
use crate::commands::data::export::{omitted_timers, warn_omitted};
use crate::failure::Failure;
use crate::print::{print_line, progress_bar, try_print};

const HELP: &str = "\
Examples:
  aspen table export booking --csv > bookings.csv
  aspen table export booking --output bookings.parquet";

/// `aspen table export`
#[derive(Debug, Args)]
#[command(after_help = HELP, group = ArgGroup::new("format"))]
pub struct Export {
    /// The name of the table.
    pub table: String,
    /// Export as of this time: 10m (ago) or 2030-01-31T08:00:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = at)]
    pub at: Option<ReadAt>,
    /// Write to this file, which is created or replaced once the export is complete.
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Write CSV (RFC 4180) with a header row. An empty cell is null, and "" is an empty string.
    /// This is the default for a file named *.csv.
    #[arg(long, group = "format")]
    pub csv: bool,
    /// Write JSON lines (the default).
    #[arg(long, group = "format")]
    pub json: bool,
    /// Write Parquet, compressed with Zstandard. This is the default for a file named *.parquet.
    #[arg(long, group = "format")]
    pub parquet: bool,
    /// Write an Arrow IPC file (Feather). This is the default for a file named *.arrow.
    #[arg(long, group = "format")]
    pub arrow: bool,
    /// Write an Arrow IPC stream, which can be read from a pipe.
    #[arg(long, group = "format")]
    pub arrow_stream: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Format {
    Json,
    Csv,
    Columnar(Columnar),
}

/// Turns the rows of a table into bytes.
pub trait Encoder {
    /// Appends the bytes, if any, that are complete after one more stored row.
    fn push(&mut self, stored: &[u8], out: &mut Vec<u8>) -> Result<(), Failure>;

    /// Appends the remaining bytes.
    fn finish(self, out: &mut Vec<u8>) -> Result<(), Failure>;
}

/// Writes JSON lines or CSV.
struct TextEncoder {
    table: Arc<Descriptor>,
    /// The columns of CSV; `None` for JSON.
    columns: Option<Vec<Field>>,
    /// The header row, until it has been written.
    header: Vec<u8>,
}

/// The destination. Dropping it before it is finished marks it as incomplete.
struct Output {
    /// The temporary file and its final name; `None` for standard output.
    file: Option<(NamedTempFile, PathBuf)>,
    /// Bytes that have not been written yet.
    pending: Vec<u8>,
    needs_notice: bool,
    is_text: bool,
}

/// Writes a snapshot of all rows as text.
pub async fn run(client: &Client, options: &Export) -> Result<(), Failure> {
    let encoder = async |_: &Snapshot, table: Arc<Descriptor>| {
        let columns = (options.format() == Format::Csv).then(|| with_version(&table));
        let header = columns.as_deref().map(csv_header).unwrap_or_default().into_bytes();
        Ok(TextEncoder { table, columns, header })
    };
    run_with(client, options, encoder).await
}

/// Writes a snapshot of all rows, with the encoder that a function returns for the table.
pub async fn run_with<E: Encoder>(
    client: &Client,
    options: &Export,
    encoder: impl AsyncFnOnce(&Snapshot, Arc<Descriptor>) -> Result<E, Failure>,
) -> Result<(), Failure> {
    let format = options.format();
    let mut output = Output::open(options.output.as_deref(), format)?;
    exit_on_signal_if_blocked();
    let export = async {
        let at = options.at.unwrap_or_default();
        descriptor(client, &options.table, at).await?;
        let snapshot = client.snapshot(&[Snapshot::table_range(&options.table)], at).await?;
        let written = write_rows(&snapshot, &options.table, encoder, &mut output).await;
        snapshot.close().await;
        written
    };
    interruptible(export, "interrupted; run the export again").await??;
    output.finish()?;
    report_omissions(client, &options.table).await
}

impl Export {
    /// Returns the format, unless it is text.
    pub fn columnar(&self) -> Option<Columnar> {
        if let Format::Columnar(format) = self.format() { Some(format) } else { None }
    }

    fn format(&self) -> Format {
        let extension = self.output.as_ref().and_then(|file| file.extension()?.to_str());
        let columnar = match (self, extension) {
            (Export { json: true, .. }, _) => return Format::Json,
            (Export { csv: true, .. }, _) => return Format::Csv,
            (Export { parquet: true, .. }, _) => Columnar::Parquet,
            (Export { arrow: true, .. }, _) => Columnar::ArrowFile,
            (Export { arrow_stream: true, .. }, _) | (_, Some("arrows")) => Columnar::ArrowStream,
            (_, Some("arrow" | "feather")) => Columnar::ArrowFile,
            (_, Some("parquet")) => Columnar::Parquet,
            (_, Some("csv")) => return Format::Csv,
            _ => return Format::Json,
        };
        Format::Columnar(columnar)
    }
}

async fn write_rows<E: Encoder>(
    snapshot: &Snapshot,
    name: &str,
    encoder: impl AsyncFnOnce(&Snapshot, Arc<Descriptor>) -> Result<E, Failure>,
    output: &mut Output,
) -> Result<(), Failure> {
    let table = snapshot.describe(name).await?;
    let mut encoder = encoder(snapshot, table.clone()).await?;
    let mut rows = snapshot.rows(&table, &Query::rows([]))?;
    let bar = progress_bar("{spinner} {human_pos} rows, {per_sec}");
    while let Some(items) = rows.next_page().await? {
        for item in &items {
            encoder.push(item.record.value.as_bytes(), &mut output.pending).map_err(|failure| {
                Failure::other(format!(
                    "{}: {}; run `aspen table check {name}`",
                    item.key, failure.message
                ))
            })?;
        }
        if !bar.suspend(|| output.write_pending())? {
            break;
        }
        bar.inc(items.len() as u64);
    }
    bar.finish_and_clear();
    encoder.finish(&mut output.pending)
}

impl Encoder for TextEncoder {
    fn push(&mut self, stored: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        out.append(&mut self.header);
        let row = versioned(Row::decode(&self.table, stored)?.with_short_floats());
        match &self.columns {
            Some(columns) => out.extend(csv_row(columns, &row).as_bytes()),
            None => out.extend(format!("{row}\n").as_bytes()),
        }
        Ok(())
    }

    fn finish(self, out: &mut Vec<u8>) -> Result<(), Failure> {
        out.extend(self.header);
        Ok(())
    }
}

impl Output {
    fn open(path: Option<&Path>, format: Format) -> Result<Output, Failure> {
        let is_text = matches!(format, Format::Json | Format::Csv);
        let create = |path: &Path| {
            if path.metadata().is_ok_and(|it| !it.is_file()) {
                return Err(Failure::usage(format!("{} is not a regular file", path.display())));
            }
            let directory =
                path.parent().filter(|it| *it != Path::new("")).unwrap_or(Path::new("."));
            let mode = path.metadata().map_or(Permissions::from_mode(0o666), |it| it.permissions());
            let file = tempfile::Builder::new()
                .suffix(".partial")
                .permissions(mode)
                .tempfile_in(directory);
            Ok((file.map_err(|error| Failure::at(path, error))?, path.into()))
        };
        if path.is_none() && !is_text && std::io::IsTerminal::is_terminal(&std::io::stdout()) {
            return Err(Failure::usage("this is a binary format; use --output or a pipe"));
        }
        let file = path.map(create).transpose()?;
        Ok(Output { needs_notice: is_text && file.is_none(), file, pending: vec![], is_text })
    }

    /// Writes the pending bytes. Returns false if the reader has closed the pipe.
    fn write_pending(&mut self) -> Result<bool, Failure> {
        // Readers accept output that ends between two rows or messages, so the end is held back.
        let end = self.pending.iter().rposition(|byte| *byte == b',' || !self.is_text);
        self.write(end.unwrap_or(0))
    }

    fn write(&mut self, length: usize) -> Result<bool, Failure> {
        let bytes = self.pending.drain(..length);
        let Some((file, path)) = &mut self.file else { return try_print(bytes.as_slice()) };
        file.write_all(bytes.as_slice()).map(|()| true).map_err(|error| Failure::at(path, error))
    }

    fn finish(&mut self) -> Result<(), Failure> {
        self.write(self.pending.len())?;
        self.needs_notice = false;
        let Some((file, path)) = self.file.take() else { return Ok(()) };
        file.as_file().sync_all().map_err(|error| Failure::at(&path, error))?;
        file.persist(&path).map(drop).map_err(|error| Failure::at(&path, error))
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if self.needs_notice {
            // The command is already failing.
            let _ = self.write(self.pending.len()).and_then(|_| print_line(INCOMPLETE_EXPORT));
        }
    }
}

/// Warns about the state that belongs with a table's rows, but is not part of them.
async fn report_omissions(client: &Client, table: &str) -> Result<(), Failure> {
    let mut omitted = vec![];
    let sequences = KeyRange::prefix(layout::prefix(table, SEQUENCES));
    match client.scan_all(sequences, ScanOptions::default().limit(1)).await {
        Ok(found) if found.is_empty() => {}
        _ => omitted.push("the sequences, so a new table may reuse the ids of deleted rows".into()),
    }
    let users = client.tables().declarations().await?.into_iter().filter(|it| it.1.name == table);
    omitted.extend(omitted_timers(client, &users.map(|(alias, _)| alias).collect()).await?);
    warn_omitted(&omitted);
    Ok(())
}
