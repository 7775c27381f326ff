//! `aspen doctor`: checks a stopped node's directory. For the cluster check, see `checkup.rs`.
//!
//! ```text
//! shard        log entries      state   snapshot
//! s0            902 to 1204      1204        901
//! ```

use std::path::{Path, PathBuf};

use aspen_core::ids::{ShardId, Timestamp};
use aspen_node::{DirectoryError, NodeError, ReplicaReport, examine_directory};
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::open_files::too_few;
use crate::commands::values::now;
use crate::failure::Failure;
use crate::print::{emit, say, size, time};

/// `aspen doctor`
#[derive(Debug, Args)]
pub struct Doctor {
    /// A stopped node's directory [default: check all nodes of the running cluster]
    pub data: Option<PathBuf>,
    /// Also check that this backup belongs to the cluster, is restorable and is less than a day
    /// old.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "data")]
    pub backup: Option<PathBuf>,
    /// The file with the secret key of an encrypted backup.
    #[arg(long, value_name = "FILE", requires = "backup")]
    pub key_file: Option<PathBuf>,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Free disk space below which a node may soon stop: enough for a small shard's snapshot and recent
/// writes.
const FREE_MIN: u64 = 256 * 1024 * 1024;

/// Milliseconds that entries may be ahead of a correct clock; clients and other nodes can add a few
/// seconds.
const AHEAD_MAX_MS: u64 = 60_000;

/// Reads the entire directory and prints its contents and any problems.
pub async fn run(data: &Path, as_json: bool) -> Result<(), Failure> {
    let (mut replicas, mut problems, mut is_begun) = (vec![], vec![], false);
    let mut last_entry: Option<Timestamp> = None;
    let identity = examine_directory(data, |identity, mut replica| {
        last_entry = last_entry.max(replica.files.time);
        problems.append(&mut replica.problems);
        if as_json {
            replicas.push(replica_json(&replica));
            return;
        }
        // Large states take minutes, so print each replica as it is read. A closed output is not an
        // error.
        if !is_begun {
            let (node, shards, address) =
                (identity.node, identity.shards, identity.address.addr.to_string());
            let _ = say(&format!(
                "{node} of cluster {:032x} with {shards} shards, at {address}",
                identity.cluster
            ));
            let _ = say("shard         log entries      state   snapshot");
            is_begun = true;
        }
        let _ = say(&replica_line(&replica));
    });
    let identity = identity.await.map_err(|error| refused(&error))?;
    let space = rustix::fs::statvfs(data).map(|disk| disk.f_bavail * disk.f_frsize);
    let space = space.map_err(|error| Failure::Refused { message: error.to_string() })?;
    if space < FREE_MIN {
        problems.push(format!(
            "{} are free on the disk: free disk space before the node starts",
            size(space)
        ));
    }
    problems.extend(too_few(identity.shards));
    problems.extend(last_entry.and_then(|last| late_clock(last, now())));
    let json = json!({
        "node": identity.node.get(), "cluster": format!("{:032x}", identity.cluster), "shards": identity.shards,
        "replicas": replicas, "free_bytes": space, "problems": problems,
        "time_ms": last_entry.map(Timestamp::get),
    });
    let text = match problems.is_empty() {
        true => format!("{} free on the disk; all is well", size(space)),
        false => format!("{} free on the disk", size(space)),
    };
    emit(as_json, &text, &json)?;
    match problems.is_empty() {
        true => Ok(()),
        false if as_json => Err(Failure::Refused { message: String::new() }),
        false => Err(Failure::Refused { message: problems.join("\naspen: ") }),
    }
}

/// Reports a clock that is behind the last entry. A fast clock is indistinguishable from a long
/// downtime.
fn late_clock(last_entry: Timestamp, now: Timestamp) -> Option<String> {
    let line = format!(
        "the clock says {}, but the last entry is of {}: set the clock, for instance by NTP, \
         before the node starts; if the clock is right, schedules run early until it has caught up",
        time(now),
        time(last_entry)
    );
    (last_entry.since(now) > AHEAD_MAX_MS).then_some(line)
}

fn refused(error: &NodeError) -> Failure {
    let message = aspen_client::text_of(error);
    match error {
        NodeError::Directory { source: DirectoryError::InUse { path } } => {
            let remedy =
                format!("of a node that runs, ask `aspen --connect {} status`", path.display());
            Failure::Refused { message: format!("{message}: {remedy}") }
        }
        NodeError::Directory { source: DirectoryError::Empty { path } } => {
            let has_nodes = path.join("node-1").exists();
            let of_dev =
                format!("{0} has several nodes: name one, such as {0}/node-1", path.display());
            let none = format!("{} has no node", path.display());
            Failure::NotFound { message: if has_nodes { of_dev } else { none } }
        }
        _ => Failure::Refused { message },
    }
}

/// Returns the name of a replica's shard.
fn name(shard: ShardId) -> String {
    if shard == ShardId::SYSTEM { "system".into() } else { shard.to_string() }
}

fn replica_line(replica: &ReplicaReport) -> String {
    let ReplicaReport { shard, log, files, .. } = replica;
    let log = match log.is_empty() {
        true => "-".to_string(),
        false => format!("{} to {}", log.start, log.end - 1),
    };
    let index = |index: Option<u64>| index.map_or("-".to_string(), |index| index.to_string());
    let (state, snapshot) = (index(files.state), index(files.snapshot));
    format!("{:<8} {log:>16} {state:>10} {snapshot:>10}", name(*shard))
}

fn replica_json(replica: &ReplicaReport) -> Json {
    let ReplicaReport { shard, log, files, .. } = replica;
    json!({
        "shard": name(*shard), "first": log.start, "last": log.end.checked_sub(1), "state": files.state,
        "snapshot": files.snapshot,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_behind_the_last_entry_is_named() {
        let last = Timestamp::new(3_600_000);
        assert_eq!(late_clock(last, last.after(86_400_000)), None);
        assert_eq!(late_clock(last, last.before(AHEAD_MAX_MS)), None);
        let reported = late_clock(last, Timestamp::new(0)).unwrap();
        let expect =
            "1970-01-01T00:00:00Z, but the last entry is of 1970-01-01T01:00:00Z: set the clock";
        assert!(reported.contains(expect), "{reported}");
    }
}
