//! `aspen cluster doctor`: checks a stopped node's directory. For the cluster check, see
//! `checkup.rs`.
//!
//! ```text
//! shard        log entries      state   snapshot
//! s0            902 to 1204      1204        901
//! ```

use std::path::{Path, PathBuf};

use crate::commands::common::values::now;
use crate::failure::Failure;
use crate::print::{Table, emit, print_line, size, time};
use aspen_core::ids::{ShardId, Timestamp};
use aspen_node::{DirectoryError, NodeError, ReplicaReport, examine_directory};
use clap::Args;
use rustix::process::{Resource, getrlimit};
use serde_json::{Value as Json, json};

/// `aspen cluster doctor`
#[derive(Debug, Args)]
pub struct Doctor {
    /// A stopped node's directory [default: check all nodes of the running cluster]
    pub data: Option<PathBuf>,
    /// Also check that this backup belongs to the cluster, is restorable and is less than a day
    /// old.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "data")]
    pub backup: Option<PathBuf>,
    /// Secret key file for an encrypted backup.
    #[arg(long, value_name = "FILE", requires = "backup")]
    pub key_file: Option<PathBuf>,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Free disk space below which a node is at risk of stopping. This amount is enough for a small
/// shard's snapshot and recent writes.
const FREE_MIN: u64 = 256 * 1024 * 1024;

/// How far entry timestamps may be ahead of a correct clock, in milliseconds. Clients and other
/// nodes can advance these timestamps by a few seconds.
const AHEAD_MAX_MS: u64 = 60_000;

/// Number of open files per replica: two for each of the four state database connections, their
/// shared-memory file, two handles for write-back, the snapshot and a change log segment.
const FILES_PER_REPLICA: u64 = 13;

/// Number of open files per node, excluding replicas: 100 for the log, sockets, threads and
/// uploads, and two for each of the reader pool's 128 connections.
const FILES_PER_NODE: u64 = 356;

/// Reads the entire directory and prints its contents and any problems.
pub async fn run(data: &Path, as_json: bool) -> Result<(), Failure> {
    let mut replicas = vec![];
    let mut problems = vec![];
    let mut table = Table::new("shard, >log entries, >state, >snapshot");
    let bar = indicatif::ProgressBar::new_spinner();
    let mut last_entry: Option<Timestamp> = None;
    let identity = examine_directory(data, |_, mut replica| {
        last_entry = last_entry.max(replica.files.time);
        problems.append(&mut replica.problems);
        bar.set_message(format!("checked {}", replica.shard));
        replicas.push(replica_json(&replica));
        add_replica(&mut table, &replica);
    });
    let identity = identity.await.map_err(|error| refused(&error))?;
    bar.finish_and_clear();
    if !as_json {
        let node = identity.node;
        let cluster = identity.cluster;
        let shards = identity.shards;
        let address = &identity.address.addr;
        print_line(&format!(
            "{node} at {address}, in cluster {cluster:032x} with {shards} shards"
        ))?;
        table.print()?;
    }
    let space = rustix::fs::statvfs(data).map(|disk| disk.f_bavail * disk.f_frsize);
    let space = space.map_err(Failure::other)?;
    if space < FREE_MIN {
        problems.push(format!(
            "only {} of disk space is available: free up space before starting the node",
            size(space)
        ));
    }
    problems.extend(open_file_warning(identity.shards));
    problems.extend(last_entry.and_then(|last| late_clock(last, now())));
    let json = json!({
        "node": identity.node.get(), "cluster": format!("{:032x}", identity.cluster),
        "shards": identity.shards,
        "replicas": replicas, "free_bytes": space, "problems": problems,
        "time_ms": last_entry.map(Timestamp::get),
    });
    let text = if problems.is_empty() {
        format!("{} of disk space available; no problems found", size(space))
    } else {
        format!("{} of disk space available", size(space))
    };
    emit(as_json, &text, &json)?;
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::other(if as_json { String::new() } else { problems.join("\naspen: ") }))
}

/// Returns a warning if a node with `shards` shards may exceed the open file limit.
fn open_file_warning(shards: u16) -> Option<String> {
    let need = FILES_PER_NODE + FILES_PER_REPLICA * (u64::from(shards) + 1);
    let allowed = getrlimit(Resource::Nofile).maximum?;
    (allowed < need).then(|| {
        format!(
            "a node with {shards} shards may need {need} open files, but the limit is \
             {allowed}: raise `ulimit -Hn`, or LimitNOFILE in the systemd unit"
        )
    })
}

/// Reports a clock that is behind the last entry's timestamp. A clock that is ahead cannot be
/// detected, because it looks the same as a long downtime.
fn late_clock(last_entry: Timestamp, now: Timestamp) -> Option<String> {
    let line = format!(
        "the system time is {}, but the last log entry was written at {}: synchronize the clock \
         before starting the node; if it is already correct, timers will run early until it \
         catches up",
        time(now),
        time(last_entry)
    );
    (last_entry.since(now) > AHEAD_MAX_MS).then_some(line)
}

fn refused(error: &NodeError) -> Failure {
    let message = aspen_core::error_text::text_of(error);
    match error {
        NodeError::Directory { source: DirectoryError::InUse { path } } => {
            let remedy =
                format!("to check a running node, use `aspen --connect {} status`", path.display());
            Failure::other(format!("{message}: {remedy}"))
        }
        NodeError::Directory { source: DirectoryError::Empty { path } } => {
            let has_nodes = path.join("node-1").exists();
            let of_dev = format!(
                "{0} contains several nodes: specify one, such as {0}/node-1",
                path.display()
            );
            let none = format!("{} is not a node data directory", path.display());
            Failure::not_found(if has_nodes { of_dev } else { none })
        }
        _ => Failure::other(message),
    }
}

/// Returns the name of a replica's shard.
fn name(shard: ShardId) -> String {
    if shard == ShardId::SYSTEM { "system".into() } else { shard.to_string() }
}

fn add_replica(table: &mut Table, replica: &ReplicaReport) {
    let ReplicaReport { shard, log, files, .. } = replica;
    let log =
        if log.is_empty() { "-".to_string() } else { format!("{} to {}", log.start, log.end - 1) };
    let index = |index: Option<u64>| index.map_or("-".to_string(), |index| index.to_string());
    let state = index(files.state);
    let snapshot = index(files.snapshot);
    table.row(&[&name(*shard), &log, &state, &snapshot]);
}

fn replica_json(replica: &ReplicaReport) -> Json {
    let ReplicaReport { shard, log, files, .. } = replica;
    json!({
        "shard": name(*shard), "first": log.start, "last": log.end.checked_sub(1),
        "state": files.state,
        "snapshot": files.snapshot,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_behind_the_last_entry_is_reported() {
        let last = Timestamp::new(3_600_000);
        assert_eq!(late_clock(last, last.after(86_400_000)), None);
        assert_eq!(late_clock(last, last.before(AHEAD_MAX_MS)), None);
        let reported = late_clock(last, Timestamp::new(0)).unwrap();
        let expect = "1970-01-01T00:00:00Z, but the last log entry was written at \
                      1970-01-01T01:00:00Z: synchronize the clock";
        assert!(reported.contains(expect), "{reported}");
    }
}
