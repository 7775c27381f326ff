//! `aspen txn`: runs a transaction given as text and prints its result.

use std::io::Read;
use std::path::PathBuf;

use aspen_client::{
    Client, Commit, ConflictError, ErrorKind, Operation, OperationResult, Revision, Transact,
};
use aspen_core::limits::{TXN_BYTES_MAX, TXN_OPS_MAX};
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::common::idempotency::Idempotency;
use crate::commands::keys::Force;
use crate::failure::Failure;
use crate::print::{bytes_json, print_json, print_line};
use crate::rows::Rows;
use crate::txn_print::{
    operations_done, print_committed, print_conflict, print_results, statement,
};
use crate::txn_text::parse;

/// `aspen txn`
#[derive(Debug, Args)]
#[command(after_help = TXN_HELP)]
pub struct Txn {
    /// The statements, one per argument. If omitted, they are read from FILE or standard input.
    #[arg(value_name = "STATEMENT")]
    pub statements: Vec<String>,
    /// A file with one statement per line.
    #[arg(long, conflicts_with = "statements")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub force: Force,
    #[command(flatten)]
    pub idempotency: Idempotency,
    /// Print results or conflicts as one JSON object.
    #[arg(long)]
    pub json: bool,
}

const TXN_HELP: &str = "\
Statements:
  read KEY version N | mod N | since N | absent    conditions; all must hold
  unchanged PREFIX since N                         no key in the range changed after revision N
  unchanged FROM..TO since N
  if KEY value|version|create|mod|lease =|!=|<|> X
  put KEY VALUE [ttl 30s | lease S:N | keep]       operations, in order
  get KEY
  delete KEY
  expire KEY never | keep | ttl 30s | lease S:N
  grant ttl 30s
  keepalive S:N                                    lease N of shard S, as printed by grant
  revoke S:N
  else                                             operations to run if a condition fails

Without `else`, a failed condition is a conflict (exit code 5).
For an absent key, version, create, mod and lease are 0, and every value comparison fails.
Use double quotes around keys and values that contain spaces. Escapes work with or without
quotes: \\x00 is a byte and \\\\ is a backslash.

Example:
  # Buy the last item if it is still in stock and its price has not changed
  aspen txn 'if stock/42 value = 1' 'read price/42 mod 7' 'put stock/42 0' 'put order/9 42'";

/// Maximum input size in bytes. It allows for the largest transaction with every byte escaped as
/// `\xNN`, plus keywords.
const TEXT_BYTES_MAX: usize = 4 * TXN_BYTES_MAX + 256 * TXN_OPS_MAX;

/// Commits the transaction, or prints its conflicts.
pub async fn run(client: &Client, options: &Txn) -> Result<(), Failure> {
    let transact = parse(&read(options)?).map_err(Failure::usage)?;
    let client = &options.idempotency.client(client)?;
    let rows = &mut Rows::default();
    match options.force.client(client).commit(transact.clone()).await {
        Ok(committed) => {
            for done in
                operations_done(&transact, committed.succeeded).iter().zip(&committed.results)
            {
                if let (Operation::Get(key), OperationResult::Got(Some(record))) = done {
                    rows.prepare(client, key, &record.value).await;
                }
            }
            print_done(rows, &transact, &committed, options.json)
        }
        Err(error) => {
            let Some(revision) = error.revision() else { return Err(error.into()) };
            for conflict in error.conflicts() {
                if let Some(record) = &conflict.record {
                    rows.prepare(client, &conflict.key, &record.value).await;
                }
            }
            refuse(rows, revision, error.conflicts(), options.json)
        }
    }
}

fn read(options: &Txn) -> Result<String, Failure> {
    if !options.statements.is_empty() {
        return Ok(options.statements.join("\n"));
    }
    let mut text = String::new();
    let most = TEXT_BYTES_MAX as u64 + 1;
    let read = match &options.file {
        Some(file) => {
            std::fs::File::open(file).and_then(|opened| opened.take(most).read_to_string(&mut text))
        }
        None => std::io::stdin().take(most).read_to_string(&mut text),
    };
    let message = match read {
        Ok(_) if text.len() <= TEXT_BYTES_MAX => return Ok(text),
        Ok(_) => format!("the input exceeds the limit of {TEXT_BYTES_MAX} bytes"),
        Err(error) => format!("cannot read the statements: {error}"),
    };
    Err(Failure::usage(message))
}

fn print_done(
    rows: &Rows,
    transact: &Transact,
    committed: &Commit,
    as_json: bool,
) -> Result<(), Failure> {
    let Commit { revision, time, succeeded, results } = committed;
    if !as_json {
        print_results(rows, transact, *succeeded, results)
            .try_for_each(|line| print_line(&line))?;
        return print_line(&print_committed(transact, *succeeded, revision.get()));
    }
    let done = operations_done(transact, *succeeded).iter().zip(results);
    let results: Vec<Json> =
        done.map(|(operation, result)| result_json(rows, operation, result)).collect();
    print_json(&json!({
        "committed": true, "succeeded": succeeded, "revision": revision.get(),
        "time_ms": time.get(), "results": results,
    }))
}

fn refuse(
    rows: &Rows,
    revision: Revision,
    conflicts: &[ConflictError],
    as_json: bool,
) -> Result<(), Failure> {
    let first = format!("conflict at revision {}", revision.get());
    if !as_json {
        let lines =
            conflicts.iter().map(|conflict| format!("\n{}", print_conflict(rows, conflict)));
        return Err(Failure::new(ErrorKind::Conflict, first + &lines.collect::<String>()));
    }
    let conflicts: Vec<Json> = conflicts.iter().map(|it| conflict_json(rows, it)).collect();
    print_json(&json!({ "committed": false, "revision": revision.get(), "conflicts": conflicts }))?;
    Err(Failure::new(ErrorKind::Conflict, first))
}

fn result_json(rows: &Rows, operation: &Operation, result: &OperationResult) -> Json {
    let mut object = match result {
        OperationResult::Got(record) => {
            let found = record.as_ref().zip(operation.key());
            json!({ "record": found.map(|(record, key)| rows.record_json(key, record)) })
        }
        OperationResult::Written { version } | OperationResult::Deleted { version } => {
            json!({ "version": version.get() })
        }
        OperationResult::Granted { lease } => json!({ "lease": lease.to_string() }),
        OperationResult::KeptAlive { due } => json!({ "due_ms": due.get() }),
        OperationResult::Revoked { keys } => json!({ "keys_removed": keys }),
    };
    let (name, _) = statement(operation);
    object["operation"] = json!(name);
    if let Some(key) = operation.key() {
        object["key"] = bytes_json(key.as_bytes());
    }
    object
}

fn conflict_json(rows: &Rows, conflict: &ConflictError) -> Json {
    let ConflictError { key, expected, actual, record } = conflict;
    json!({
        "key": bytes_json(key.as_bytes()),
        "expected": expected.to_string(),
        "version": actual.version.get(),
        "mod_revision": actual.mod_revision.get(),
        "record": record.as_ref().map(|record| rows.record_json(key, record)),
    })
}
