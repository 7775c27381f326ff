//! The check of the folder of a node that does not run: what its next start would find, and do.
//!
//! Promises that all data were read, and that nothing which the node wrote is changed, but for what a stop left half done in
//! the log. Leaves out the rest of the machine, such as the room on its disk.

use std::ops::Range;
use std::path::Path;

use aspen_core::ids::ShardId;
use aspen_core::protocol::unpack;
use aspen_store::{ReplicaFiles, ShardLog, StoreError, examine};
use openraft::{EntryPayload, RaftLogReader};
use snafu::ResultExt;

use crate::error::{NodeError, RaftSnafu};
use crate::folder::{Folder, Identity};

/// One replica of the folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    pub shard: ShardId,
    /// Indexes of the entries that the log has.
    pub log: Range<u64>,
    pub files: ReplicaFiles,
    /// The problems, each with the remedy.
    pub problems: Vec<String>,
}

/// Reads the folder of a node that does not run, and tells `found` of each replica when that one is read.
pub async fn examine_folder(
    data: &Path,
    mut found: impl FnMut(&Identity, ReplicaReport),
) -> Result<Identity, NodeError> {
    let folder = Folder::open_existing(data)?;
    let identity = folder.identity()?;
    folder.secret()?;
    if !identity.has_log && !folder.log_file()?.exists() {
        // The node never ran: there is nothing to read, and nothing to make.
        return Ok(identity);
    }
    let log = folder.open_log()?;
    for shard in [ShardId::SYSTEM].into_iter().chain((0..identity.shards).map(ShardId::new)) {
        let (dir, log) = (folder.shard(shard), log.shard(shard));
        // Of a replica that moved away only the vote is left.
        if dir.exists() || log.last().is_some() {
            found(&identity, examine_replica(&dir, &identity, shard, log).await?);
        }
    }
    log.close().await.boxed().context(RaftSnafu { what: "the log cannot be closed" })?;
    Ok(identity)
}

async fn examine_replica(
    dir: &Path,
    identity: &Identity,
    shard: ShardId,
    mut log: ShardLog,
) -> Result<ReplicaReport, StoreError> {
    let files = match dir.exists() {
        true => examine(dir, identity.store(), shard)?,
        false => ReplicaFiles::default(),
    };
    let begin = log.purged().map_or(0, |purged| purged.index + 1);
    let end = log.last().map_or(0, |last| last.index + 1).max(begin);
    let mut problems = vec![];
    problems.extend(read_log(shard, &mut log, begin..end).await.err());
    problems
        .extend(files.refusal.iter().map(|refusal| format!("the node will not start: {refusal}")));
    // A state may be rebuilt from nothing if the log has every entry.
    let reached = files.state.max(files.snapshot).map_or(0, |last| last + 1);
    let remedy = match reached >= begin {
        true => "the next start rebuilds the state",
        false => {
            "the next start copies the state of another replica; if none is left, restore a backup"
        }
    };
    problems.extend(files.damage.iter().map(|damage| format!("{shard}: {damage}: {remedy}")));
    if reached < begin && files.damage.is_empty() && files.refusal.is_none() {
        problems.push(format!("{shard}: the state lacks entries up to {}: {remedy}", begin - 1));
    }
    Ok(ReplicaReport { shard, log: begin..end, files, problems })
}

/// Reads all entries. Returns what is wrong with the first one that cannot be read, and the remedy.
async fn read_log(shard: ShardId, log: &mut ShardLog, entries: Range<u64>) -> Result<(), String> {
    let damaged = |index: u64, reason: &str| {
        format!(
            "entry {index} in the log of {shard} cannot be read ({reason}): remove the node from the cluster, delete its \
             folder and join it anew"
        )
    };
    let mut next = entries.start;
    while next < entries.end {
        let read = log.limited_get_log_entries(next, entries.end).await;
        let read = read.map_err(|error| damaged(next, &error.to_string()))?;
        if read.is_empty() {
            return Err(damaged(next, "it is missing"));
        }
        for entry in read {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                let known = unpack(&proposal.0);
                known.map_err(|error| {
                    let index = entry.log_id.index;
                    format!("entry {index} of {shard} is of another version of Aspen ({error}): start that one")
                })?;
            }
            next = entry.log_id.index + 1;
        }
    }
    Ok(())
}
