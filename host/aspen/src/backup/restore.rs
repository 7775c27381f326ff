//! Making a new cluster of a backup.
//!
//! ```text
//! backup | records and leases -> the first node's log, many parts at a time | read back | settings, components | schedules, last part
//! ```
//!
//! Promises a cluster with a key and an id of its own, so that it never talks to the one that was saved, and a node that
//! does not start unless it has everything. The cluster has one node; others join as they join any cluster. With as many
//! shards as before, revisions and the ids of leases are the same as before. With another number all revisions begin
//! anew, and leases have other ids.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::{Key, KeyRange};
use aspen_core::protocol::RestoredPart;
use aspen_core::view::Record;
use aspen_node::{Folder, ShardedRaftNode};
use futures::stream::{StreamExt, TryStreamExt, unfold};
use snafu::ensure;
use tokio_real::sync::mpsc;

use super::error::*;
use super::files::Files;
use super::functions;
use super::make::panicked;
use super::manifest::{Functions, ScheduleContent, Totals};
use super::merge::Reader;
use super::moment::{Moment, find};
use super::part::{RECORD_HEAD, RecordsSum};
use crate::join;
use crate::server::ServerError;

/// Parts that are on their way into the log.
const PARTS_AT_ONCE: usize = 8;

/// The new cluster.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// The moment; `None`: the latest.
    pub to: Option<Timestamp>,
    /// The number of shards; `None`: as before.
    pub shards: Option<u16>,
    /// Replicas of each shard, as far as there are nodes.
    pub replicas: u8,
    /// False: the cluster makes no calls by itself.
    pub schedules: bool,
}

/// Makes the first node of a new cluster in `data`, with everything that a backup holds as of a moment. Calls `progress`
/// with the size of what was restored since the last time. Returns the moment.
pub async fn restore(
    files: &Files,
    data: &Path,
    options: RestoreOptions,
    progress: impl Fn(Totals),
) -> Result<Timestamp, BackupError> {
    let moment = find(files, options.to)?;
    // Before anything is made: the key may be a wrong one.
    let (folder, listed) = &moment.functions;
    let functions = functions::decrypt(folder, listed)?.up_to(moment.time);
    let (time, shards) = (moment.time, options.shards.unwrap_or(moment.manifest.shards));
    let server = join::init_restoring(data, shards, options.replicas).await?;
    let node = server.node().clone();
    let restored = fill(moment, functions, &node, options, progress).await;
    drop(node);
    server.stop().await;
    restored?;
    let folder = Folder::open_existing(data).map_err(ServerError::from)?;
    let identity = folder.identity().map_err(ServerError::from)?;
    let identity = aspen_node::Identity { is_restoring: false, ..identity };
    folder.save(&identity).map_err(ServerError::from)?;
    Ok(time)
}

async fn fill(
    moment: Moment,
    functions: Functions,
    node: &Arc<ShardedRaftNode>,
    options: RestoreOptions,
    progress: impl Fn(Totals),
) -> Result<(), BackupError> {
    let (sender, receiver) = mpsc::channel(PARTS_AT_ONCE);
    let (files, _) = moment.functions.clone();
    let reader = Reader::new(moment, node.router(), sender);
    let reading = tokio_real::task::spawn_blocking(move || reader.read());
    let parts = unfold(receiver, async |mut receiver: mpsc::Receiver<_>| {
        Some((receiver.recv().await?, receiver))
    });
    let proposed = parts.map(Ok).try_for_each_concurrent(PARTS_AT_ONCE, async |(shard, part)| {
        let size = size_of(&part);
        propose(node, shard, part).await?;
        progress(size);
        Ok::<_, BackupError>(())
    });
    // A part that is refused ends the reading, whose error would only be that.
    proposed.await?;
    let read = reading.await.map_err(panicked)??;
    // Before the last part: with it times to live end, and schedules write.
    let keys = |shard| node.shard_status(shard).map_or(0, |status| status.keys);
    let (found, expected) = (node.router().all().map(keys).sum::<u64>(), read.keys);
    ensure!(found == expected, KeysSnafu { found, expected });
    ensure!(read_back(node).await? == read.sum, DiffersSnafu);
    functions::restore(&files, &functions, node).await?;
    finish(&functions.schedules, node, options, &read.revisions).await
}

/// Reads every record of the new node as a client does.
async fn read_back(node: &ShardedRaftNode) -> Result<RecordsSum, BackupError> {
    let mut scan = node.client().await?.scan_stream(KeyRange::all(), Default::default()).await?;
    let mut sum = RecordsSum::default();
    while let Some(items) = scan.next_page().await? {
        items.iter().for_each(|item| sum.add(&item.key, &item.record));
    }
    Ok(sum)
}

async fn propose(
    node: &ShardedRaftNode,
    shard: ShardId,
    part: RestoredPart,
) -> Result<(), BackupError> {
    node.restore(shard, part).await.map_err(|refused| BackupError::Refused { refused })
}

fn size_of(part: &RestoredPart) -> Totals {
    let bytes = |(key, record): &(Key, Record)| {
        (RECORD_HEAD + key.as_bytes().len() + record.value.as_bytes().len()) as u64
    };
    Totals { keys: part.records.len() as u64, bytes: part.records.iter().map(bytes).sum() }
}

/// Lets time go on for the leases, and the schedules begin.
async fn finish(
    schedules: &[ScheduleContent],
    node: &ShardedRaftNode,
    options: RestoreOptions,
    revisions: &BTreeMap<ShardId, Revision>,
) -> Result<(), BackupError> {
    for shard in node.router().all() {
        let schedules = schedules.iter().filter(|_| options.schedules);
        let schedules = schedules.filter_map(|schedule| schedule.schedule());
        let is_here = |key: &Key| node.router().shard(key.as_bytes()) == shard;
        let schedules = schedules.filter(|(_, schedule)| is_here(&schedule.call.key)).collect();
        let revision = revisions.get(&shard).copied().unwrap_or_default();
        let part = RestoredPart { revision, schedules, is_last: true, ..RestoredPart::default() };
        propose(node, shard, part).await?;
    }
    Ok(())
}
