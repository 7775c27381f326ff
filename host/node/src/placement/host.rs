//! Opens and deletes this node's replicas.
//!
//! Guarantees that only one task opens or deletes a given replica at a time, and that a replica is
//! deleted only when its group no longer depends on it (see `reconcile.rs`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::Command;
use aspen_core::error_text::text_of;
use aspen_core::ids::ShardId;
use aspen_store::{LogId, StoreError, is_io_error};
use tokio::time::sleep;

use crate::error::NodeError;
use crate::limits::{HOST_WAIT, LEADER_RETRY, PREPARE_WAIT};
use crate::peer::{LeaderReply, LeaderRequest, Members, parse_address};
use crate::placement::bootstrap::bootstrap_shard;
use crate::placement::recover::{LostState, WAITS_FOR_SNAPSHOT, recover};
use crate::replication::{LocalNode, send_to_leader};

/// The status message prefix for a replica that cannot be opened.
const UNAVAILABLE: &str = "unavailable";

/// The status message prefix for a replica that has moved, but whose files remain.
const NOT_DELETED: &str = "no longer assigned to this node, but the replica cannot be deleted";

/// The pause after a replica has failed to open. It doubles up to [`OPEN_RETRY_MAX`], because an
/// attempt may read all of the replica's files.
pub const OPEN_RETRY_MIN: Duration = Duration::from_secs(1);
pub const OPEN_RETRY_MAX: Duration = Duration::from_secs(60);

/// The pause after a failure to delete the files of a replaced group. Each attempt logs a warning.
const DISCARD_RETRY: Duration = Duration::from_secs(5);

/// Opens the replica of `shard` if it is assigned to this node. Returns true if it is running.
pub async fn open(node: &Arc<LocalNode>, shard: ShardId) -> bool {
    let _guard = node.changing(shard).lock().await;
    let is_here = shard == ShardId::SYSTEM || node.map().placement.hosts(node.id(), shard);
    if !is_here || node.is_stopping() || is_being_opened(node, shard) {
        return false;
    }
    if node.opener().stored_generation(shard) != node.generation(shard) {
        return false;
    }
    if node.replica(shard).is_some() {
        return true;
    }
    match open_replica(node, shard).await {
        Ok(()) => node.replica(shard).is_some(),
        Err(error) => {
            retry_opening(node, shard, &error);
            false
        }
    }
}

/// Returns true if a background task is waiting to open the replica of `shard`. No task waits for
/// one whose deletion has failed, which is opened as after a crash if it returns to this node.
pub fn is_being_opened(node: &LocalNode, shard: ShardId) -> bool {
    node.waiting(shard).is_some_and(|reason| !reason.starts_with(NOT_DELETED))
}

/// Opens a data shard's replica as the node starts. In a cluster, an I/O error in its files leaves
/// only this replica down. A single node, such as an embedded store, fails instead.
pub async fn open_at_startup(node: &Arc<LocalNode>, shard: ShardId) -> Result<(), NodeError> {
    let Err(error) = open_replica(node, shard).await else { return Ok(()) };
    let has_peers = node.map().placement.nodes.len() > 1;
    if !has_peers || !is_io_error(&text_of(&error)) {
        return Err(error);
    }
    retry_opening(node, shard, &error);
    Ok(())
}

/// Reports why the replica of `shard` cannot be opened, and keeps trying in the background.
pub fn retry_opening(node: &Arc<LocalNode>, shard: ShardId, error: &NodeError) {
    node.set_waiting(shard, &format!("{UNAVAILABLE}: {}", text_of(error)));
    node.tasks().spawn(keep_opening(Arc::downgrade(node), shard));
}

async fn keep_opening(node: Weak<LocalNode>, shard: ShardId) {
    let mut pause = OPEN_RETRY_MIN;
    loop {
        sleep(pause).await;
        pause = OPEN_RETRY_MAX.min(2 * pause);
        let Some(node) = node.upgrade() else { return };
        let _guard = node.changing(shard).lock().await;
        if !node.waiting(shard).is_some_and(|reason| reason.starts_with(UNAVAILABLE)) {
            // The replica has moved to another node.
            return;
        }
        match open_replica(&node, shard).await {
            Ok(()) => return tracing::warn!("{shard} has been opened"),
            Err(error) => node.set_waiting(shard, &format!("{UNAVAILABLE}: {}", text_of(&error))),
        }
    }
}

/// Like [`open`], but requested by a leader that is about to add this node to the group. `epoch` is
/// the epoch of the leader's map.
pub async fn host(node: &Arc<LocalNode>, shard: ShardId, epoch: u64) -> bool {
    let map = node.map_of(epoch, HOST_WAIT).await;
    let exists = shard == ShardId::SYSTEM || node.has_group(shard);
    exists && map.epoch >= epoch && open(node, shard).await
}

/// Opens the replica of `shard`. A replica that has lost its state waits for a copy from its peers,
/// if it has any. Without peers, it discards the changes that it cannot rebuild.
pub async fn open_replica(node: &Arc<LocalNode>, shard: ShardId) -> Result<(), NodeError> {
    bootstrap_shard(node, shard).await?;
    let mut opened = node.opener().open(shard).await;
    if let Err(NodeError::Store { source: StoreError::ChangeLogLost { purged, .. } }) = &opened
        && is_only_replica(node, shard, *purged)?
    {
        node.opener().discard_corrupt_changes(shard).await?;
        opened = node.opener().open(shard).await;
        // A replica that is being added may have copied the changes before they were lost.
        if node.map().placement.replicas(shard).is_some_and(|it| it.all().len() > 1) {
            node.tasks().spawn(discard_changes(Arc::downgrade(node), shard));
        }
    }
    match opened {
        Ok(replica) => drop(node.set_replica(shard, Some(replica))),
        Err(error) => wait_for_state(node, shard, error)?,
    }
    Ok(())
}

/// Makes all replicas of `shard` discard their change logs, so that they are equal again.
async fn discard_changes(node: Weak<LocalNode>, shard: ShardId) {
    while let Some(node) = node.upgrade() {
        let request = LeaderRequest::Propose(Command::DiscardChanges);
        if send_to_leader(&node, shard, request, PREPARE_WAIT).await.is_some() {
            return;
        }
    }
}

fn is_only_replica(node: &LocalNode, shard: ShardId, purged: LogId) -> Result<bool, StoreError> {
    let replicas = node.map().replicas(shard);
    // The map is empty until the system group is open.
    Ok(matches!(&replicas[..], [(id, _)] if *id == node.id())
        || LostState::of(node, shard, purged)?.is_none())
}

/// Starts recovering the replica of `shard` if its state is lost and its peers have a copy.
fn wait_for_state(
    node: &Arc<LocalNode>,
    shard: ShardId,
    error: NodeError,
) -> Result<(), NodeError> {
    let NodeError::Store {
        source: StoreError::StateLost { purged, .. } | StoreError::ChangeLogLost { purged, .. },
    } = error
    else {
        return Err(error);
    };
    let Some(lost) = LostState::of(node, shard, purged)? else { return Err(error) };
    node.set_waiting(shard, WAITS_FOR_SNAPSHOT);
    if shard == ShardId::SYSTEM {
        let members = lost.members.iter().filter_map(|address| parse_address(address));
        let members = members.chain([node.opener().identity.address]);
        node.membership().set_members(Members::at(members));
    }
    let weak = Arc::downgrade(node);
    node.tasks().spawn(recover(weak, shard, lost));
    Ok(())
}

/// Deletes the replica of `shard` if neither the map nor the group's membership includes it.
pub async fn clear(node: &LocalNode, shard: ShardId) {
    let _guard = node.changing(shard).lock().await;
    if node.map().placement.hosts(node.id(), shard) {
        return;
    }
    let response = send_to_leader(node, shard, LeaderRequest::Members, PREPARE_WAIT).await;
    match response {
        Some(LeaderReply::Members(members)) if !members.contains(&node.id()) => {}
        _ if is_injected(Bug::DeleteReplicaEarly) => {}
        _ => return sleep(LEADER_RETRY).await,
    }
    match delete_replica(node, shard).await {
        Ok(()) => tracing::info!("{shard} has moved to another node"),
        // The deletion is retried while the replica is waiting.
        Err(error) => node.set_waiting(shard, &format!("{NOT_DELETED}: {error}")),
    }
}

/// Deletes what this node has of a Raft group that the map has replaced.
pub async fn discard_replaced(node: &LocalNode, shard: ShardId) {
    let _guard = node.changing(shard).lock().await;
    let generation = node.generation(shard);
    if node.opener().stored_generation(shard) >= generation {
        return;
    }
    // The log's generation changes last, so a crash never gives the old state to the new group.
    let mut discarded = delete_replica(node, shard).await;
    if discarded.is_ok() {
        discarded = node.opener().reset(shard, generation).await;
    }
    if let Err(error) = discarded {
        node.set_waiting(shard, &format!("replaced, but its files cannot be deleted: {error}"));
        sleep(DISCARD_RETRY).await;
    }
}

/// Deletes the replica of `shard`, but keeps its Raft vote. The replica must no longer be a member
/// of its group.
async fn delete_replica(node: &LocalNode, shard: ShardId) -> Result<(), NodeError> {
    if let Some(replica) = node.set_replica(shard, None) {
        replica.close().await;
    }
    let deleted = node.opener().delete(shard).await;
    // A recovery that failed in the meantime may have marked the replica as waiting again.
    node.set_replica(shard, None);
    deleted
}
