//! `aspen table export`: a snapshot of a table as JSON lines, CSV or Arrow IPC.
//!
//! Guarantees that all rows have the same version, and that a failed export does not look complete:
//! a file is renamed only at the end, and other output is cut within a row or a message, even
//! if the process is killed.

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arrow_ipc::writer::{FileWriter, StreamWriter};
use aspen_arrow::Batcher;
use aspen_client::tables::{Descriptor, Field, Query, Row};
use aspen_client::{Client, Item, KeyRange, ReadAt, ScanOptions, Snapshot};
use aspen_import::{INCOMPLETE_EXPORT, csv_header, csv_row, versioned, with_version};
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
  aspen table export booking --arrow --output bookings.arrow";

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
    ArrowFile,
    ArrowStream,
}

/// Turns rows into bytes.
enum Encoder {
    Json,
    Csv(Vec<Field>),
    ArrowFile(Batcher, Box<FileWriter<Vec<u8>>>),
    ArrowStream(Batcher, Box<StreamWriter<Vec<u8>>>),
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

/// Writes a snapshot of all rows.
pub async fn run(client: &Client, options: &Export) -> Result<(), Failure> {
    let format = options.format();
    let mut output = Output::open(options.output.as_deref(), format)?;
    exit_on_signal_if_blocked();
    let export = async {
        let at = options.at.unwrap_or_default();
        descriptor(client, &options.table, at).await?;
        let snapshot = client.snapshot(&[Snapshot::table_range(&options.table)], at).await?;
        let written = write_rows(&snapshot, &options.table, format, &mut output).await;
        snapshot.close().await;
        written
    };
    interruptible(export, "interrupted; run the export again").await??;
    output.finish()?;
    // An import does not read Arrow.
    if output.is_text { report_omissions(client, &options.table).await } else { Ok(()) }
}

impl Export {
    fn format(&self) -> Format {
        let extension = self.output.as_ref().and_then(|file| file.extension()?.to_str());
        match (self, extension) {
            (Export { json: true, .. }, _) => Format::Json,
            (Export { csv: true, .. }, _) => Format::Csv,
            (Export { arrow: true, .. }, _) => Format::ArrowFile,
            (Export { arrow_stream: true, .. }, _) | (_, Some("arrows")) => Format::ArrowStream,
            (_, Some("arrow" | "feather")) => Format::ArrowFile,
            (_, Some("csv")) => Format::Csv,
            _ => Format::Json,
        }
    }
}

async fn write_rows(
    snapshot: &Snapshot,
    name: &str,
    format: Format,
    output: &mut Output,
) -> Result<(), Failure> {
    let table = snapshot.describe(name).await?;
    let mut rows = snapshot.rows(&table, &Query::rows([]))?;
    let mut encoder = Encoder::new(&table, format, &mut output.pending)?;
    let bar = progress_bar("{spinner} {human_pos} rows, {per_sec}");
    while let Some(items) = rows.next_page().await? {
        for item in &items {
            encoder.push(&table, item, &mut output.pending).map_err(|it| {
                Failure::other(format!(
                    "{}: {}; run `aspen table check {name}`",
                    item.key, it.message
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

impl Encoder {
    fn new(table: &Arc<Descriptor>, format: Format, out: &mut Vec<u8>) -> Result<Encoder, Failure> {
        let batcher = Batcher::new(table.clone(), &[])?;
        let schema = batcher.schema();
        Ok(match format {
            Format::Json => Self::Json,
            Format::Csv => {
                let fields = with_version(table);
                out.extend(csv_header(&fields).as_bytes());
                Self::Csv(fields)
            }
            Format::ArrowFile => Self::ArrowFile(
                batcher,
                FileWriter::try_new(vec![], &schema).map_err(Failure::other)?.into(),
            ),
            Format::ArrowStream => {
                let writer = StreamWriter::try_new(vec![], &schema).map_err(Failure::other)?;
                Self::ArrowStream(batcher, writer.into())
            }
        })
    }

    fn push(&mut self, table: &Descriptor, item: &Item, out: &mut Vec<u8>) -> Result<(), Failure> {
        let stored = item.record.value.as_bytes();
        let row = || Row::decode(table, stored).map(versioned);
        match self {
            Self::Json => out.extend(format!("{}\n", row()?).as_bytes()),
            Self::Csv(fields) => out.extend(csv_row(fields, &row()?).as_bytes()),
            Self::ArrowFile(batcher, writer) => {
                if let Some(batch) = batcher.push(stored)? {
                    writer.write(&batch).map_err(Failure::other)?;
                    out.append(writer.get_mut());
                }
            }
            Self::ArrowStream(batcher, writer) => {
                if let Some(batch) = batcher.push(stored)? {
                    writer.write(&batch).map_err(Failure::other)?;
                    out.append(writer.get_mut());
                }
            }
        }
        Ok(())
    }

    fn finish(self, out: &mut Vec<u8>) -> Result<(), Failure> {
        let rest = match self {
            Self::Json | Self::Csv(_) => return Ok(()),
            Self::ArrowFile(mut batcher, mut writer) => batcher
                .flush()?
                .iter()
                .try_for_each(|it| writer.write(it))
                .and_then(|()| writer.into_inner()),
            Self::ArrowStream(mut batcher, mut writer) => batcher
                .flush()?
                .iter()
                .try_for_each(|it| writer.write(it))
                .and_then(|()| writer.into_inner()),
        };
        out.extend(rest.map_err(Failure::other)?);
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
            return Err(Failure::usage("Arrow is a binary format; use --output or a pipe"));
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
