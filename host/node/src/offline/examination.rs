//! Checks a stopped node's data directory and reports what would happen at its next startup.
//!
//! Guarantees that all data is read. Nothing is modified, except to recover log operations that the
//! shutdown interrupted and to mark corrupt replicas for repair. Out of scope: other aspects of the
//! machine, such as free disk space.

use std::ops::Range;
use std::path::Path;

use aspen_core::entry::decode_batch;
use aspen_core::ids::ShardId;
use aspen_core::limits::SHARDS_MAX;
use aspen_store::{ReplicaFiles, ShardLog, StoreError, examine};
use openraft::{EntryPayload, RaftLogReader};
use snafu::ResultExt;

use crate::config::directory::{Directory, Identity};
use crate::error::{NodeError, RaftSnafu};

/// The results for one replica in the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    pub shard: ShardId,
    /// The range of indexes in the log.
    pub log: Range<u64>,
    pub files: ReplicaFiles,
    /// The problems found, each with a remedy.
    pub problems: Vec<String>,
}

/// Reads a stopped node's directory and calls `found` after checking each replica.
pub async fn examine_directory(
    data: &Path,
    mut found: impl FnMut(&Identity, ReplicaReport),
) -> Result<Identity, NodeError> {
    let directory = Directory::open_existing(data)?;
    let identity = directory.identity()?;
    directory.secret()?;
    if !identity.has_log && !directory.log_path()?.exists() {
        // The node has never run, so there is nothing to read or create.
        return Ok(identity);
    }
    let log = directory.open_log()?;
    log.verify()?;
    for shard in [ShardId::SYSTEM].into_iter().chain((0..SHARDS_MAX).map(ShardId::new)) {
        let dir = directory.shard(shard);
        let log = log.shard(shard);
        // After a replica moves to another node, only its Raft vote remains here.
        if dir.exists() || log.last().is_some() {
            found(&identity, examine_replica(&dir, &identity, shard, log).await?);
        }
    }
    log.close().await.boxed().context(RaftSnafu { what: "cannot close the log" })?;
    Ok(identity)
}

async fn examine_replica(
    dir: &Path,
    identity: &Identity,
    shard: ShardId,
    mut log: ShardLog,
) -> Result<ReplicaReport, StoreError> {
    let files =
        if dir.exists() { examine(dir, identity.store(), shard)? } else { ReplicaFiles::default() };
    let begin = log.purged().map_or(0, |purged| purged.index + 1);
    let end = log.last().map_or(0, |last| last.index + 1).max(begin);
    let mut problems = vec![];
    problems.extend(read_log(shard, &mut log, begin..end).await.err());
    problems
        .extend(files.refusal.iter().map(|refusal| format!("the node will not start: {refusal}")));
    // The state can be rebuilt from scratch if the log has every entry.
    let reached = files.state.max(files.snapshot).map_or(0, |last| last + 1);
    let remedy = if reached >= begin && files.state.is_some() {
        "the snapshot will be discarded at the next startup"
    } else if reached >= begin {
        "the state will be rebuilt at the next startup"
    } else {
        "the state will be copied from another replica at the next startup; if none is left, \
         restore a backup or try `aspen backup from-node`"
    };
    problems.extend(
        files.corruption.iter().map(|corruption| format!("{shard}: {corruption}: {remedy}")),
    );
    if reached < begin && files.corruption.is_empty() && files.refusal.is_none() {
        problems
            .push(format!("{shard}: the state is missing entries up to {}: {remedy}", begin - 1));
    }
    Ok(ReplicaReport { shard, log: begin..end, files, problems })
}

/// Reads all entries. Returns the error and remedy for the first unreadable entry.
async fn read_log(shard: ShardId, log: &mut ShardLog, entries: Range<u64>) -> Result<(), String> {
    let corrupt = |index: u64, reason: &str| {
        format!(
            "entry {index} in the log of {shard} cannot be read ({reason}); if the other nodes \
             have a quorum, remove the node from the cluster, delete its directory and rejoin"
        )
    };
    let mut next = entries.start;
    while next < entries.end {
        let read = log.limited_get_log_entries(next, entries.end).await;
        let read = read.map_err(|error| corrupt(next, &error.to_string()))?;
        if read.is_empty() {
            return Err(corrupt(next, "it is missing"));
        }
        for entry in read {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                let known = decode_batch(&proposal.0);
                known.map_err(|error| {
                    let index = entry.log_id.index;
                    format!(
                        "entry {index} of {shard} was written by another version of Aspen \
                         ({error}); start the node with that version"
                    )
                })?;
            }
            next = entry.log_id.index + 1;
        }
    }
    Ok(())
}
