//! `aspen import`: writing what `aspen export` has printed.

use std::cell::Cell;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use aspen_client::{
    Client, Expectation, Key, Read as Expected, Transact, Value, WriteError, WriteOp,
};
use clap::Args;
use futures::stream::{StreamExt, iter};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value as Json, json};

use crate::failure::Failure;
use crate::print::tell;

const IMPORT_HELP: &str = "\
Examples:
  aspen export > keys.json                                 everything as of one moment, a line for each key
  aspen import keys.json                                   the same keys and values, here or in another cluster
  echo '{\"key\": \"a\", \"value\": \"1\"}' | aspen import -
  aspen import table.csv                                   a table with the columns key and value, as of export --csv

A line has `key` and `value`: text, or bytes as {\"hex\": \"00ff\"}. Other members are left out: versions, revisions and
leases are new. `aspen backup` keeps them.";

/// `aspen import`
#[derive(Debug, Args)]
#[command(after_help = IMPORT_HELP)]
pub struct Import {
    /// A file of JSON lines, or a table in CSV if its name ends so; `-` reads JSON lines from standard input.
    pub file: PathBuf,
    /// Leave keys that exist as they are. An import that was interrupted then goes on where it was.
    #[arg(long)]
    pub if_absent: bool,
    /// Print the numbers as JSON.
    #[arg(long)]
    pub json: bool,
}

/// A key and its value, nothing, or the reason why a line makes no sense.
type Entry = Result<Option<(Key, Value)>, String>;

/// Writes under way.
const IN_FLIGHT: usize = 256;

/// Writes every line; a line that makes no sense ends the import and is named.
pub async fn run(client: &Client, options: &Import) -> Result<(), Failure> {
    let Import { file, if_absent, json } = options;
    let read = open(file)?;
    let entries: Box<dyn Iterator<Item = Entry>> = match file.extension() {
        Some(ending) if ending.eq_ignore_ascii_case("csv") => Box::new(table(read)?),
        _ => Box::new((1u64..).zip(read.lines()).map(|(number, line)| {
            let entry = line.map_err(|error| error.to_string()).and_then(|line| parse(&line));
            entry.map_err(|reason| format!("line {number}: {reason}"))
        })),
    };
    let entries = entries.map(|entry| {
        let message = |reason| format!("{}: {reason}", file.display());
        entry.map_err(|reason| Failure::Refused { message: message(reason) })
    });
    // After an error no new write begins.
    let is_stopped = Cell::new(false);
    let entries = entries.take_while(|_| !is_stopped.get());
    let mut writes = iter(entries)
        .map(|line| async move {
            match line? {
                Some((key, value)) => write(client, key, value, *if_absent).await.map(Some),
                None => Ok::<_, Failure>(None),
            }
        })
        .buffer_unordered(IN_FLIGHT);
    let bar = ProgressBar::new_spinner().with_message("keys");
    if let Ok(style) = ProgressStyle::with_template("{spinner} {human_pos} {msg}, {per_sec}") {
        bar.set_style(style);
    }
    let (mut written, mut kept, mut failed) = (0u64, 0u64, None);
    while let Some(is_written) = writes.next().await {
        bar.inc(1);
        match is_written {
            Ok(Some(true)) => written += 1,
            Ok(Some(false)) => kept += 1,
            Ok(None) => {}
            Err(failure) => {
                is_stopped.set(true);
                failed.get_or_insert(failure);
            }
        }
    }
    bar.finish_and_clear();
    if let Some(failure) = failed {
        eprintln!("aspen: {written} keys were written, some perhaps of later lines; the error:");
        return Err(failure);
    }
    let text = match if_absent {
        true => format!("{written} keys written, {kept} existed"),
        false => format!("{written} keys written"),
    };
    tell(*json, &text, &json!({ "written": written, "existed": kept }))
}

fn open(file: &Path) -> Result<BufReader<Box<dyn Read + Send>>, Failure> {
    if file == Path::new("-") {
        return Ok(BufReader::new(Box::new(std::io::stdin())));
    }
    let opened = File::open(file).map_err(|error| Failure::NotFound {
        message: format!("cannot open {}: {error}", file.display()),
    })?;
    Ok(BufReader::new(Box::new(opened)))
}

/// Reads a table with the columns `key` and `value`.
fn table(read: impl Read) -> Result<impl Iterator<Item = Entry>, Failure> {
    let mut table = csv::Reader::from_reader(read);
    let refused = |message: String| Failure::Refused { message };
    let columns = table.headers().map_err(|error| refused(error.to_string()))?.clone();
    let column = |name: &str| {
        let found = columns.iter().position(|column| column == name);
        found.ok_or_else(|| refused(format!("the first line names no column `{name}`")))
    };
    let (key, value) = (column("key")?, column("value")?);
    Ok(table.into_records().map(move |row| {
        let row = row.map_err(|error| error.to_string())?;
        let cell = |at: usize| row.get(at).unwrap_or_default().as_bytes().to_vec();
        let line = row.position().map_or(0, csv::Position::line);
        entry(cell(key), cell(value)).map_err(|reason| format!("line {line}: {reason}"))
    }))
}

fn entry(key: Vec<u8>, value: Vec<u8>) -> Entry {
    let key = Key::new(key).map_err(|error| error.to_string())?;
    Ok(Some((key, Value::new(value).map_err(|error| error.to_string())?)))
}

/// Reads a line; `None` if it is empty, or the token at the end of a scan.
fn parse(line: &str) -> Entry {
    if line.trim().is_empty() {
        return Ok(None);
    }
    let line: Json = serde_json::from_str(line).map_err(|error| error.to_string())?;
    if line.get("next").is_some() && line.get("key").is_none() {
        return Ok(None);
    }
    let member = |name: &str| {
        let bytes = line.get(name).and_then(bytes);
        bytes.ok_or_else(|| format!("`{name}` is neither a text nor {{\"hex\": ...}}"))
    };
    entry(member("key")?, member("value")?)
}

fn bytes(json: &Json) -> Option<Vec<u8>> {
    match json {
        Json::String(text) => Some(text.clone().into_bytes()),
        other => {
            data_encoding::HEXLOWER_PERMISSIVE.decode(other.get("hex")?.as_str()?.as_bytes()).ok()
        }
    }
}

/// Writes a key. Returns false if it existed and was to stay.
async fn write(client: &Client, key: Key, value: Value, if_absent: bool) -> Result<bool, Failure> {
    let absent = if_absent.then(|| Expected::key(key.clone(), Expectation::Absent));
    let then = vec![WriteOp::set(key, value).into()];
    let transact = Transact { reads: absent.into_iter().collect(), then, ..Transact::default() };
    match client.write(transact).await {
        Ok(_) => Ok(true),
        Err(WriteError::Conflict { .. }) if if_absent => Ok(false),
        Err(error) => Err(error.into()),
    }
}
