//! A transaction's outcome as text: one line for each result and conflict.
//!
//! Guarantees that each result echoes its operation. Out of scope: JSON (`commands/txn.rs`).

use aspen_core::entry::Outcome;
use aspen_core::ids::LeaseId;
use aspen_core::key::{Key, Value};
use aspen_core::transaction::{ConflictError, Operation, OperationResult, Transact, WriteOp};
use aspen_core::view::Record;

use crate::print::time;
use crate::rows::Rows;
use crate::txn_words::{quoted, word};

/// Formats milliseconds as a single word, such as `1h30m`.
pub fn print_ms(ms: u64) -> String {
    // Format days separately, because `humantime` would convert them to months of 30.44 days.
    let days = ms / 86_400_000;
    let ms = ms % 86_400_000;
    let time = humantime::format_duration(std::time::Duration::from_millis(ms));
    let time = time.to_string().replace(' ', "");
    match (days, ms) {
        (0, _) => time,
        (_, 0) => format!("{days}d"),
        _ => format!("{days}d{time}"),
    }
}

/// Formats a transaction's results and revision, or its conflicts, one per line.
pub fn print_outcome(transact: &Transact, outcome: &Outcome) -> Vec<String> {
    let rows = &Rows::default();
    match outcome {
        Outcome::Committed { revision, succeeded, results, .. } => {
            let done = print_results(rows, transact, *succeeded, results);
            done.chain([print_committed(transact, *succeeded, revision.get())]).collect()
        }
        Outcome::Conflict { revision, conflicts } => {
            let first = format!("conflict at revision {}", revision.get());
            std::iter::once(first)
                .chain(conflicts.iter().map(|it| print_conflict(rows, it)))
                .collect()
        }
        Outcome::Refused(refusal) => vec![format!("refused: {refusal}")],
        other => vec![format!("{other:?}")],
    }
}

/// Returns the final line of output for a commit.
pub fn print_committed(transact: &Transact, succeeded: bool, revision: u64) -> String {
    let branch = match (&transact.otherwise, succeeded) {
        (None, _) => "",
        (Some(_), true) => "then: ",
        (Some(_), false) => "else: ",
    };
    format!("{branch}committed at revision {revision}")
}

/// Returns the operations that were executed.
pub fn operations_done(transact: &Transact, succeeded: bool) -> &[Operation] {
    let otherwise = transact.otherwise.as_deref().unwrap_or_default();
    if succeeded { &transact.then } else { otherwise }
}

/// Returns a line for each executed operation.
pub fn print_results<'a>(
    rows: &Rows,
    transact: &'a Transact,
    succeeded: bool,
    results: &'a [OperationResult],
) -> impl Iterator<Item = String> {
    let operations = operations_done(transact, succeeded).iter();
    operations.zip(results).map(|(done, result)| {
        let outcome = match result {
            OperationResult::Got(Some(record)) => {
                return match done {
                    Operation::Get(key) => format!("get {}", print_record(rows, key, record)),
                    _ => quoted(record.value.as_bytes()),
                };
            }
            OperationResult::Got(None) => "absent".into(),
            OperationResult::Written { version } | OperationResult::Deleted { version }
                if version.get() == 0 =>
            {
                "was absent".into()
            }
            OperationResult::Written { version } => format!("version {}", version.get()),
            OperationResult::Deleted { version } => format!("removed version {}", version.get()),
            OperationResult::Granted { lease } => format!("lease {lease}"),
            OperationResult::KeptAlive { due } => format!("due at {}", time(*due)),
            OperationResult::Revoked { keys } => format!("removed {keys} keys"),
        };
        let (verb, object) = statement(done);
        format!("{verb} {object}: {outcome}")
    })
}

/// Returns an operation's keyword and its argument, without a value or an expiry.
pub fn statement(operation: &Operation) -> (&'static str, String) {
    match operation {
        Operation::Get(key) => ("get", word_of(key)),
        Operation::Write(WriteOp::Set { key, .. }) => ("set", word_of(key)),
        Operation::Write(WriteOp::Delete { key }) => ("delete", word_of(key)),
        Operation::Write(WriteOp::Expire { key, .. }) => ("expire", word_of(key)),
        Operation::Grant { ttl_ms, .. } => ("grant", format!("ttl {}", print_ms(*ttl_ms))),
        Operation::KeepAlive(lease) => ("keepalive", lease.to_string()),
        Operation::Revoke(lease) => ("revoke", lease.to_string()),
    }
}

/// Formats a key with its record.
pub fn print_record(rows: &Rows, key: &Key, record: &Record) -> String {
    let Record { value, version, create_revision, mod_revision, lease } = record;
    let lease = if *lease == LeaseId::NONE { String::new() } else { format!(" lease {lease}") };
    format!(
        "{} = {} version {} create {} mod {}{lease}",
        word(key.as_bytes()),
        print_value(rows, key, value),
        version.get(),
        create_revision.get(),
        mod_revision.get()
    )
}

/// Formats a conflicting read with the current value.
pub fn print_conflict(rows: &Rows, conflict: &ConflictError) -> String {
    match &conflict.record {
        Some(record) => {
            format!("{conflict}, value {}", print_value(rows, &conflict.key, &record.value))
        }
        None => conflict.to_string(),
    }
}

fn print_value(rows: &Rows, key: &Key, value: &Value) -> String {
    rows.row_text(key, value).unwrap_or_else(|| quoted(value.as_bytes()))
}

/// Formats a key as one word.
pub fn word_of(key: &Key) -> String {
    word(key.as_bytes())
}
