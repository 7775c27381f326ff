//! The data of a node whose cluster has lost its majority for good.
//!
//! ```text
//! n3's folder  -- copy -->  a folder of its own  -- alone -->  a store with all that n3 had  -->  a backup
//! ```
//!
//! Promises that the node's own folder is only read, so it may be the last one. What others acknowledged and this node never got is not there. An entry
//! that was under way when the majority was lost is taken, whether it was acknowledged or not; each shard is as its own log
//! ends, so a transaction across shards may be there in part. Leaves out the new cluster, which is made of the backup.

use std::fs::File;
use std::io;
use std::path::Path;

use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::protocol::{ReplicaStatus, unpack};
use aspen_store::{RaftEntry, ShardLog};
use openraft::{EntryPayload, RaftLogReader};
use snafu::{ResultExt, ensure};
use tokio::time::sleep;

use crate::embedded::{Embedded, start};
use crate::error::{
    EmptySnafu, FolderError, InUseSnafu, IoSnafu, MissingShardsSnafu, NodeError, RaftSnafu,
};
use crate::folder::Folder;
use crate::limits::SERVED_AGAIN;

/// Opens a copy of the folder of a node whose cluster has lost its majority, as the only node of that cluster: see
/// [`copy_survivor`]. The store has everything that the node had. Never for the folder itself: if others came back, there
/// would be two clusters.
pub async fn open_survivor(copy: &Path) -> Result<Embedded, NodeError> {
    let missing = log_ends(copy).await?.into_iter().filter(|end| end.last.is_none());
    let missing: Vec<ShardId> = missing.map(|end| end.shard).collect();
    ensure!(missing.is_empty(), MissingShardsSnafu { missing });
    let store = start(Folder::open_existing(copy)?, true).await?;
    let node = store.node().clone();
    // As long as it takes to apply the logs.
    loop {
        let status = node.router().all().filter_map(|shard| node.shard_status(shard));
        let status: Vec<ReplicaStatus> = status.collect();
        if let Some(reason) = status.iter().find_map(|shard| shard.failed.clone()) {
            store.close().await;
            let source = io::Error::other(reason).into();
            return Err(NodeError::Raft { what: "a replica fails", source });
        }
        let is_led = |shard: &ReplicaStatus| shard.leader == Some(node.id());
        if status.len() == usize::from(node.router().shards()) && status.iter().all(is_led) {
            return Ok(store);
        }
        sleep(SERVED_AGAIN).await;
    }
}

/// Copies the folder of a node that does not run into an empty one, but for its key and what can be made again; `logs_only`
/// leaves the states out. Takes the time and the room of the files. The folder may be on a disk that is mounted read-only.
pub fn copy_survivor(from: &Path, to: &Path, logs_only: bool) -> Result<(), FolderError> {
    ensure!(from.join("node.json").exists(), EmptySnafu { path: from });
    // A node that runs holds the lock.
    if let Ok(lock) = File::open(from.join("lock")) {
        ensure!(lock.try_lock_shared().is_ok(), InUseSnafu { path: from });
        return copy_files(from, to, logs_only);
    }
    copy_files(from, to, logs_only)
}

fn copy_files(from: &Path, to: &Path, but_folders: bool) -> Result<(), FolderError> {
    for file in from.read_dir().context(IoSnafu { what: "read", path: from })? {
        let file = file.context(IoSnafu { what: "read", path: from })?;
        let (path, copy) = (file.path(), to.join(file.file_name()));
        let left_out = ["lock", "modules", "node.key", "ticket"];
        if left_out.iter().any(|name| file.file_name() == *name) || but_folders && path.is_dir() {
            continue;
        }
        if path.is_dir() {
            std::fs::create_dir(&copy).context(IoSnafu { what: "create", path: &copy })?;
            copy_files(&path, &copy, false)?;
        } else {
            std::fs::copy(&path, &copy).context(IoSnafu { what: "copy", path: &path })?;
            // The copy of a file that nobody may write to is written to.
            let writable = std::os::unix::fs::PermissionsExt::from_mode(0o600);
            let made = std::fs::set_permissions(&copy, writable);
            made.context(IoSnafu { what: "make writable", path: &copy })?;
        }
    }
    Ok(())
}

/// The end of a shard's log on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub shard: ShardId,
    /// Term and index of the last entry. Of several nodes, the one with the highest term has the most; of equal terms, the
    /// one with the highest index.
    pub last: Option<(u64, u64)>,
    /// The stamp of the last entry that was proposed, if one of the last 64 was.
    pub time: Option<Timestamp>,
}

/// Entries that are looked at for a time: Raft makes some without.
const LOOK_BACK: u64 = 64;

/// Returns how far each shard reaches of which a copy has the log.
pub async fn log_ends(copy: &Path) -> Result<Vec<LogEnd>, NodeError> {
    let folder = Folder::open_existing(copy)?;
    let log = folder.open_log()?;
    let mut ends = vec![];
    for shard in (0..folder.identity()?.shards).map(ShardId::new) {
        let end = log_end(log.shard(shard), shard).await;
        ends.push(end.boxed().context(RaftSnafu { what: "the log cannot be read" })?);
    }
    log.close().await.boxed().context(RaftSnafu { what: "the log cannot be closed" })?;
    Ok(ends)
}

async fn log_end(mut log: ShardLog, shard: ShardId) -> io::Result<LogEnd> {
    // What was deleted here and came back in part is no whole replica.
    let last = log.last().filter(|_| log.promised().is_none());
    let upto = last.map_or(0, |last| last.index + 1);
    let from =
        upto.saturating_sub(LOOK_BACK).max(log.purged().map_or(0, |purged| purged.index + 1));
    let entries = log.try_get_log_entries(from..upto).await?;
    let stamp = |entry: &RaftEntry| match &entry.payload {
        EntryPayload::Normal(proposal) => unpack(&proposal.0).ok()?.iter().map(|it| it.stamp).max(),
        _ => None,
    };
    let time = entries.iter().filter_map(stamp).max();
    Ok(LogEnd { shard, last: last.map(|last| (last.leader_id.term, last.index)), time })
}
