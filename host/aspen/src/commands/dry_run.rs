//! Formats a dry run's reads, writes and log lines as text or JSON.

use aspen_client::{DryRun, WriteOp};
use serde_json::{Value as Json, json};

use crate::failure::Failure;
use crate::print::{bytes_json, print_line, value_text, with_value};

/// Prints the reads, writes and log lines, one per line.
pub fn print_effects(did: &DryRun) -> Result<(), Failure> {
    let DryRun { reads, more_reads, writes, log } = did;
    for (key, version) in reads {
        match version.get() {
            0 => print_line(&format!("read    {key}: absent"))?,
            version => print_line(&format!("read    {key}: version {version}"))?,
        }
    }
    if *more_reads > 0 {
        print_line(&format!("read    ({more_reads} more reads not shown)"))?;
    }
    for write in writes {
        print_line(&match write {
            WriteOp::Set { key, value, .. } => {
                format!("set     {key} to {}", value_text(key, value))
            }
            WriteOp::Delete { key } => format!("delete  {key}"),
            WriteOp::Expire { key, .. } => format!("expire  {key}"),
        })?;
    }
    log.iter().try_for_each(|line| print_line(&format!("log     {line}")))
}

/// Returns the reads, writes and log lines as JSON.
pub fn effects_json(did: &DryRun) -> Json {
    let reads = did.reads.iter().map(
        |(key, version)| json!({ "key": bytes_json(key.as_bytes()), "version": version.get() }),
    );
    let reads: Vec<Json> = reads.collect();
    let writes: Vec<Json> = did.writes.iter().map(write_json).collect();
    json!({ "reads": reads, "more_reads": did.more_reads, "writes": writes, "log": did.log })
}

fn write_json(write: &WriteOp) -> Json {
    let key = bytes_json(write.key().as_bytes());
    match write {
        WriteOp::Set { value, .. } => with_value(json!({ "set": key }), write.key(), value),
        WriteOp::Delete { .. } => json!({ "delete": key }),
        WriteOp::Expire { .. } => json!({ "expire": key }),
    }
}
