//! `aspen data import`: loads the output of `aspen data export`, or of `pg_dump` (`dump.rs`).
//!
//! Guarantees that lines are applied in order and that all lines before a malformed one are
//! written. Each batch is one transaction per shard, which is accepted or rejected as a whole. Out
//! of scope: atomic import into a live cluster; `--data` creates a new cluster atomically.

mod dump;
mod filter;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{BufRead, Read};
use std::path::{Path, PathBuf};

use aspen_client::{
    Client, Error, ErrorKind, Expectation, Key, Read as Expected, Transact, Value, WriteOp,
    is_consumer_key,
};
use aspen_core::limits::{REPLICATION_FACTOR_DEFAULT, TXN_BYTES_MAX, TXN_OPS_MAX, VALUE_BYTES_MAX};
use aspen_import::{INCOMPLETE_EXPORT, Input};
use aspen_node::ShardedRaftNode;
use clap::Args;
use futures::future::join_all;
use serde_json::{Value as Json, json};

use self::filter::Filter;
use crate::commands::common::full_disk::unless_disk_fails;
use crate::commands::common::rows::{has_csv_name, open};
use crate::commands::common::serving::keep_files_private;
use crate::commands::keys::Force;
use crate::failure::Failure;
use crate::print::{emit, progress_bar};
use aspen_core::limits::SHARDS_DEFAULT;
use aspen_server::join::init_filled;

const IMPORT_HELP: &str = "\
Each line has a `key` and a `value`, given as a string or as {\"hex\": \"00ff\"}. Other fields are
ignored. To preserve versions, revisions and leases, use `aspen backup` instead.

From the plain output of pg_dump, the rows of all tables are imported. Create the tables first, with
`aspen new --from-dump`. If any row is rejected or missing, the exit code is 2.

Examples:
  # Import a PostgreSQL database
  aspen data import shop.sql
  # Export a snapshot and import it into a running cluster
  aspen data export > keys.json
  aspen data import keys.json
  # Create a new cluster from the file
  aspen data import keys.json --data n1
  # Read from standard input
  echo '{\"key\": \"a\", \"value\": \"1\"}' | aspen data import -
  # Import a CSV file with `key` and `value` columns
  aspen data import table.csv";

/// `aspen data import`
#[derive(Debug, Args)]
#[command(after_help = IMPORT_HELP)]
pub struct Import {
    /// JSON lines, the output of pg_dump, or CSV if the name ends in .csv. It may be compressed
    /// with gzip; `-` reads standard input.
    pub file: PathBuf,
    /// Skip keys that already exist. Use this to resume an interrupted import.
    #[arg(long)]
    pub if_absent: bool,
    /// For a dump: update rows that have the same primary key. Use this to resume an import.
    #[arg(long)]
    pub upsert: bool,
    /// For a dump: report the lines that would be rejected, but write nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// For a dump: skip this table and its partitions; may be repeated.
    #[arg(long, value_name = "SCHEMA.NAME")]
    pub exclude_table: Vec<String>,
    #[command(flatten)]
    pub force: Force,
    /// Create a new cluster with its first node in this directory. The node cannot start unless the
    /// import completes.
    #[arg(long)]
    pub data: Option<PathBuf>,
    /// Number of shards in the new cluster (1 to 256) [default: 1]
    #[arg(long, requires = "data")]
    pub shards: Option<u16>,
    /// Print the totals as JSON.
    #[arg(long)]
    pub json: bool,
}

/// The ways in which the import differs from the source of its input.
#[derive(Default)]
struct Notes {
    /// The number of keys that had a lease.
    leased: Cell<u64>,
    /// True if the last line is the token of an unfinished scan.
    is_truncated: Cell<bool>,
}

/// A key and value, `None` for a skipped line, or a parse error.
type ParsedLine = Result<Option<(Key, Value)>, String>;

/// Maximum number of lines per batch. With `--if-absent`, each line takes two operations.
const BATCH_LINES: u64 = TXN_OPS_MAX as u64 / 2;

/// Size in bytes at which a batch is full. The margin below the transaction size limit allows for
/// one more maximum-size value, and for keys being counted twice.
const BATCH_BYTES: usize = (TXN_BYTES_MAX - VALUE_BYTES_MAX) / 4;

/// Writes every line. A malformed line stops the import and is reported.
pub async fn run(client: &Client, options: &Import) -> Result<(), Failure> {
    let input = open_input(&options.file)?;
    if input.is_dump {
        return dump::run(client, input.content, options).await;
    }
    let notes = Notes::default();
    let done = import(client, entries(input, options, &notes)?, options).await?;
    report(options, done, &notes)
}

/// Creates a new cluster from the input.
pub async fn bootstrap(data: &Path, options: &Import) -> Result<(), Failure> {
    keep_files_private();
    let notes = Notes::default();
    let input = open_input(&options.file)?;
    if input.is_dump {
        return Err(Failure::usage(
            "a dump needs a running cluster that has its tables; omit --data",
        ));
    }
    let entries = entries(input, options, &notes)?;
    let fill = async |node: &ShardedRaftNode| {
        let work = async {
            let client = node.client().await?;
            import(&client, entries, options).await
        };
        unless_disk_fails(node, work).await
    };
    let shards = options.shards.unwrap_or(SHARDS_DEFAULT);
    let filled = init_filled(data, shards, REPLICATION_FACTOR_DEFAULT, fill).await;
    report(options, filled?, &notes)?;
    eprintln!("start the cluster: aspen node --data {}", data.display());
    Ok(())
}

fn report(options: &Import, (written, existed): (u64, u64), notes: &Notes) -> Result<(), Failure> {
    if notes.is_truncated.get() {
        eprintln!(
            "aspen: warning: the input is a scan that stopped at its limit, so keys are missing; \
             use `aspen data export`"
        );
    }
    let leased = notes.leased.get();
    if leased > 0 {
        eprintln!(
            "aspen: warning: {leased} keys had a lease or TTL and will now never expire; use \
             `aspen backup` to preserve leases"
        );
    }
    let text = if options.if_absent {
        format!("{written} keys written, {existed} already existed")
    } else {
        format!("{written} keys written")
    };
    emit(options.json, &text, &json!({ "written": written, "existed": existed }))
}

/// Returns the number of keys written and the number skipped.
async fn import(
    client: &Client,
    mut entries: impl Iterator<Item = ParsedLine>,
    options: &Import,
) -> Result<(u64, u64), Failure> {
    let client = &options.force.client(client);
    let bar = progress_bar("{spinner} {human_pos} keys, {per_sec}");
    let mut filter = Filter::default();
    let mut written = 0;
    let mut continues = Ok(true);
    while let Ok(true) = continues {
        let mut shards: BTreeMap<_, BTreeMap<Key, Value>> = BTreeMap::new();
        let mut batch = vec![];
        let read = read_batch(&mut entries, |key, value| batch.push((key, value)));
        // Two lines with the same key must join the same transaction, even during a reshard.
        let router = client.router();
        for (key, value) in batch {
            if !filter.admit(client, (&key, &value), options.force.is_set).await? {
                continue;
            }
            bar.inc(1);
            let of_shard = shards.entry(router.shard(key.as_bytes())).or_default();
            if !options.if_absent || !of_shard.contains_key(&key) {
                of_shard.insert(key, value);
            }
        }
        continues = read.map_err(|reason| Failure::at(&options.file, reason));
        for done in
            join_all(shards.into_values().map(|keys| write(client, keys, options.if_absent))).await
        {
            match done {
                Ok(keys) => written += keys,
                Err(error) => continues = Err(error.into()),
            }
        }
    }
    let lines = bar.position();
    bar.finish_and_clear();
    continues.inspect_err(|_| {
        eprintln!("aspen: {written} keys were written before the import failed")
    })?;
    let problems = filter.finish(client).await?;
    if !problems.is_empty() {
        return Err(Failure::other(format!("{written} keys written, but {}", problems.join("\n"))));
    }
    Ok((written, if options.if_absent { lines - written } else { 0 }))
}

/// Passes each line of one batch to `take`. Returns false at the end of the input.
fn read_batch(
    entries: &mut impl Iterator<Item = ParsedLine>,
    mut take: impl FnMut(Key, Value),
) -> Result<bool, String> {
    let mut lines = 0;
    let mut bytes = 0;
    while lines < BATCH_LINES && bytes < BATCH_BYTES {
        let Some(entry) = entries.next() else { return Ok(false) };
        let Some((key, value)) = entry? else { continue };
        lines += 1;
        bytes += key.as_bytes().len() + value.as_bytes().len();
        take(key, value);
    }
    Ok(true)
}

fn open_input(file: &Path) -> Result<Input, Failure> {
    let input = Input::open(open(file)?, has_csv_name(file));
    input.map_err(|reason| Failure::usage(format!("{}: {reason}", file.display())))
}

fn entries<'a>(
    Input { content, .. }: Input,
    options: &Import,
    notes: &'a Notes,
) -> Result<Box<dyn Iterator<Item = ParsedLine> + 'a>, Failure> {
    if options.upsert || options.dry_run || !options.exclude_table.is_empty() {
        return Err(Failure::usage(
            "--upsert, --dry-run and --exclude-table need the output of pg_dump",
        ));
    }
    if has_csv_name(&options.file) {
        return Ok(Box::new(table(content, notes)?));
    }
    Ok(Box::new((1u64..).zip(content.lines()).map(move |(number, line)| {
        let entry = line.map_err(|error| error.to_string()).and_then(|line| parse(&line, notes));
        entry.map_err(|reason| format!("line {number}: {reason}"))
    })))
}

/// Reads a CSV table with the columns `key` and `value`.
fn table(read: impl Read, notes: &Notes) -> Result<impl Iterator<Item = ParsedLine>, Failure> {
    let mut table = csv::Reader::from_reader(read);

    let columns = table.headers().map_err(Failure::other)?.clone();
    let column = |name: &str| {
        let found = columns.iter().position(|column| column == name);
        found.ok_or_else(|| Failure::other(format!("the header row has no column `{name}`")))
    };
    let key = column("key")?;
    let value = column("value")?;
    let lease = column("lease").ok();
    Ok(table.into_records().map(move |row| {
        let row = row.map_err(|error| error.to_string())?;
        let cell = |at: usize| row.get(at).unwrap_or_default().as_bytes().to_vec();
        let line = row.position().map_or(0, csv::Position::line);
        let is_leased = lease.is_some_and(|at| !cell(at).is_empty());
        entry(cell(key), cell(value), is_leased, notes)
            .map_err(|reason| format!("line {line}: {reason}"))
    }))
}

fn entry(key: Vec<u8>, value: Vec<u8>, is_leased: bool, notes: &Notes) -> ParsedLine {
    notes.leased.update(|count| count + u64::from(is_leased && !is_consumer_key(&key)));
    let key = Key::new(key).map_err(|error| error.to_string())?;
    Ok(Some((key, Value::new(value).map_err(|error| error.to_string())?)))
}

/// Parses a line. Returns `None` for an empty line or the token that ends a scan.
fn parse(line: &str, notes: &Notes) -> ParsedLine {
    if line.trim().is_empty() {
        return Ok(None);
    }
    if line == INCOMPLETE_EXPORT {
        return Err("the export is incomplete".into());
    }
    let line: Json = serde_json::from_str(line).map_err(|error| error.to_string())?;
    notes.is_truncated.set(line.get("next").is_some() && line.get("key").is_none());
    if notes.is_truncated.get() {
        return Ok(None);
    }
    let is_leased = line.get("lease").is_some_and(|lease| !lease.is_null() && *lease != 0);
    let member = |name: &str| {
        let bytes = line.get(name).and_then(bytes);
        bytes.ok_or_else(|| format!("`{name}` must be a string or {{\"hex\": ...}}"))
    };
    entry(member("key")?, member("value")?, is_leased, notes)
}

fn bytes(json: &Json) -> Option<Vec<u8>> {
    match json {
        Json::String(text) => Some(text.clone().into_bytes()),
        other => {
            data_encoding::HEXLOWER_PERMISSIVE.decode(other.get("hex")?.as_str()?.as_bytes()).ok()
        }
    }
}

/// Writes keys that belonged to one shard in one transaction, and returns how many were written.
async fn write(
    client: &Client,
    mut keys: BTreeMap<Key, Value>,
    if_absent: bool,
) -> Result<u64, Error> {
    while !keys.is_empty() {
        let absent = keys
            .keys()
            .filter(|_| if_absent)
            .map(|key| Expected::key(key.clone(), Expectation::Absent));
        let sets = keys.iter().map(|(key, value)| WriteOp::set(key.clone(), value.clone()));
        match client.commit(Transact { reads: absent.collect(), ..Transact::writes(sets) }).await {
            Ok(_) => break,
            // A conflict names at least one key that exists.
            Err(error) if error.kind() == ErrorKind::Conflict => {
                error.conflicts().iter().for_each(|it| drop(keys.remove(&it.key)))
            }
            Err(error) => return Err(error),
        }
    }
    Ok(keys.len() as u64)
}
