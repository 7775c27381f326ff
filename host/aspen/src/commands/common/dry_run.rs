//! Formats a dry run's reads, writes and log lines as text or JSON.

use aspen_client::{DryRun, Expiry, Timer, TimerChange, WriteOp};
use serde_json::{Value as Json, json};

use crate::failure::Failure;
use crate::print::{bytes_json, print_line, time, vals};
use crate::rows::Rows;
use crate::txn_print::print_ms;

/// Prints the reads, writes and log lines, one per line.
pub fn print_effects(rows: &Rows, did: &DryRun) -> Result<(), Failure> {
    let DryRun { reads, more_reads, log, .. } = did;
    for (key, version) in reads {
        match version.get() {
            0 => print_line(&format!("read    {key}: absent"))?,
            version => print_line(&format!("read    {key}: version {version}"))?,
        }
    }
    if *more_reads > 0 {
        print_line(&format!("read    ({more_reads} more reads not shown)"))?;
    }
    for write in did.key_writes() {
        print_line(&match write {
            WriteOp::Set { key, value, expiry: Expiry::After(ttl_ms) } => {
                format!(
                    "set     {key} to {} for {}",
                    rows.value_text(key, value),
                    print_ms(*ttl_ms)
                )
            }
            WriteOp::Set { key, value, .. } => {
                format!("set     {key} to {}", rows.value_text(key, value))
            }
            WriteOp::Delete { key } => format!("delete  {key}"),
            WriteOp::Expire { key, .. } => format!("expire  {key}"),
        })?;
    }
    did.timers().try_for_each(|change| print_line(&timer_line(&change)))?;
    log.iter().try_for_each(|line| print_line(&format!("log     {line}")))
}

/// Returns the reads, writes and log lines as JSON.
pub fn effects_json(rows: &Rows, did: &DryRun) -> Json {
    let reads = did.reads.iter().map(
        |(key, version)| json!({ "key": bytes_json(key.as_bytes()), "version": version.get() }),
    );
    let reads: Vec<Json> = reads.collect();
    let writes: Vec<Json> = did.key_writes().map(|write| write_json(rows, write)).collect();
    let timers: Vec<Json> = did.timers().map(timer_json).collect();
    json!({
        "reads": reads, "more_reads": did.more_reads, "writes": writes, "timers": timers,
        "log": did.log,
    })
}

/// True if two runs, possibly of different components, change keys and timers in the same way.
pub fn has_same_writes(one: &DryRun, other: &DryRun) -> bool {
    one.key_writes().eq(other.key_writes())
        && one.timers().map(timer_json).eq(other.timers().map(timer_json))
}

fn timer_line(change: &TimerChange) -> String {
    let name = change.name();
    let Some(Timer { call, due, every_ms, .. }) = change.timer() else {
        return format!("cancel  timer {name}");
    };
    let again = every_ms.map(|ms| format!(", then every {}", print_ms(ms))).unwrap_or_default();
    format!("timer   {name} calls {}({}) at {}{again}", call.function, vals(&call.args), time(*due))
}

fn timer_json(change: TimerChange) -> Json {
    let name = bytes_json(change.name().as_bytes());
    let Some(timer) = change.timer() else { return json!({ "cancel": name }) };
    json!({
        "set": name, "function": timer.call.function, "args": vals(&timer.call.args),
        "due_ms": timer.due.get(), "every_ms": timer.every_ms,
    })
}

fn write_json(rows: &Rows, write: &WriteOp) -> Json {
    let key = bytes_json(write.key().as_bytes());
    match write {
        WriteOp::Set { value, expiry: Expiry::After(ttl_ms), .. } => {
            rows.with_value(json!({ "set": key, "ttl_ms": ttl_ms }), write.key(), value)
        }
        WriteOp::Set { value, .. } => rows.with_value(json!({ "set": key }), write.key(), value),
        WriteOp::Delete { .. } => json!({ "delete": key }),
        WriteOp::Expire { .. } => json!({ "expire": key }),
    }
}
