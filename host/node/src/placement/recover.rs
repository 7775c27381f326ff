//! Recovers a replica's lost state by fetching a snapshot from another replica.
//!
//! ```text
//! lost --> request a snapshot from each other member in turn --> open --> running
//!            \ its snapshot does not cover the purged log: it builds one; retry
//!            \ it has none: try the local files again, which may be readable by now
//! ```
//!
//! Guarantees that the replica keeps its log and vote, which preserves Raft safety. Until it
//! recovers, it neither votes nor serves requests, as if the node were down for this shard only.
//! The snapshot covers the purged part of the log, so there is no gap between them. A log that
//! conflicts with the snapshot is truncated by Raft's rules (`ShardLog::fit`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::ids::{LayoutId, ShardId};
use aspen_net::PeerAddr;
use aspen_store::{LogId, Runtime, Snapshot, Snapshots, StoreError};
use futures::stream::{self, StreamExt};
use openraft::async_runtime::AsyncRuntime;
use snafu::{IntoError, ResultExt, Snafu, ensure};
use tokio::time::{Instant, sleep};

use crate::error::NodeError;
use crate::limits::SNAPSHOT_CHUNKS_IN_FLIGHT_MAX;
use crate::peer::{
    PeerReplica, SendError, SnapshotPart, SnapshotPartRequest, chunk_offsets, parse_address,
};
use crate::placement::host::{OPEN_RETRY_MAX, OPEN_RETRY_MIN};
use crate::replication::LocalNode;

/// How long a replica with no state waits before requesting a snapshot from the next peer.
const FETCH_RETRY: Duration = Duration::from_secs(1);

/// The reason a recovery attempt failed.
#[derive(Debug, Snafu)]
enum RecoverError {
    /// The peer did not respond or rejected the request.
    #[snafu(display("{source}"))]
    Send { source: SendError },
    /// The peer has no sufficiently recent snapshot and is building one.
    #[snafu(display("no snapshot includes entry {at_least} yet"))]
    NotYet { at_least: u64 },
    /// The peer's snapshot was replaced during the transfer.
    #[snafu(display("the snapshot was replaced during the transfer"))]
    Replaced,
    /// This node's disk failed.
    #[snafu(display("{source}"))]
    Store { source: StoreError },
    /// A file operation panicked.
    #[snafu(display("{source}"))]
    Panicked { source: std::io::Error },
    /// The replica failed to start from the snapshot.
    #[snafu(display("{source}"))]
    Open { source: NodeError },
}

/// The status message prefix for a replica that is waiting for its state.
pub const WAITS_FOR_SNAPSHOT: &str = "waiting for a snapshot from another replica";

/// Describes a lost state: which replicas can supply a snapshot, and which entries the snapshot
/// must cover.
pub struct LostState {
    /// Addresses of the shard's other members.
    pub members: Vec<String>,
    /// The last purged log entry.
    purged: LogId,
    /// The generation of the replica's Raft group.
    generation: LayoutId,
}

impl LostState {
    /// Returns the members that can supply the state of `shard`, or `None` if there are none.
    pub fn of(
        node: &LocalNode,
        shard: ShardId,
        purged: LogId,
    ) -> Result<Option<LostState>, StoreError> {
        let opener = node.opener();
        let marked = aspen_store::recorded_divergence(&opener.dir(shard))?;
        let named = marked.map(|divergence| divergence.members).unwrap_or_default();
        let peers = opener.identity.peers.iter().map(PeerAddr::to_string);
        let own = opener.identity.address.id;
        let is_other = |address: &String| parse_address(address).is_some_and(|peer| peer.id != own);
        let map = node.map();
        let mapped = map.replicas(shard).into_iter().map(|(_, address)| address);
        let members = named.into_iter().chain(mapped).chain(peers);
        let mut members: Vec<String> = members.filter(is_other).collect();
        members.sort();
        members.dedup();
        let generation = opener.stored_generation(shard);
        Ok((!members.is_empty()).then_some(LostState { members, purged, generation }))
    }
}

/// Requests a snapshot from the other members until the replica of `shard` is running.
pub async fn recover(node: Weak<LocalNode>, shard: ShardId, lost: LostState) {
    let mut open_pause = OPEN_RETRY_MIN;
    let mut last_open = Instant::now();
    for attempt in 0.. {
        let Some(node) = node.upgrade() else { return };
        if node.waiting(shard).is_none() {
            // The replica has moved to another node.
            return;
        }
        let address = &lost.members[attempt % lost.members.len()];
        match recover_from(&node, shard, address, &lost).await {
            Ok(()) => return,
            Err(error) => {
                let _guard = node.changing(shard).lock().await;
                let is_replaced = node.opener().stored_generation(shard) != lost.generation;
                if is_replaced || node.waiting(shard).is_none() {
                    // The replica was deleted meanwhile. Its successor must not wait for its state.
                    return;
                }
                node.set_waiting(shard, &format!("{WAITS_FOR_SNAPSHOT}: {error}"));

                // A failed read looks like corruption, and this may be the shard's last replica.
                if last_open.elapsed() >= open_pause {
                    if let Ok(replica) = node.opener().open(shard).await {
                        tracing::warn!("{shard} has been opened from its own files");
                        node.set_replica(shard, Some(replica));
                        return;
                    }
                    last_open = Instant::now();
                    open_pause = OPEN_RETRY_MAX.min(2 * open_pause);
                }
            }
        }
        drop(node);
        sleep(FETCH_RETRY).await;
    }
}

async fn recover_from(
    node: &Arc<LocalNode>,
    shard: ShardId,
    address: &str,
    lost: &LostState,
) -> Result<(), RecoverError> {
    let opener = node.opener();
    let dir = opener.dir(shard);
    let snapshots = Arc::new(blocking(move || Snapshots::open(&dir)).await?);
    let from = opener.net_of(shard, lost.generation).peer(address);
    let snapshot = fetch(&snapshots, &from, lost.purged.index).await?;
    let adopting = snapshots.clone();
    blocking(move || adopting.adopt(snapshot).map(drop)).await?;
    let _guard = node.changing(shard).lock().await;
    if node.waiting(shard).is_none() {
        return Ok(());
    }
    match opener.open(shard).await {
        Ok(replica) => {
            tracing::info!("{shard} recovered using a snapshot from {address}");
            node.set_replica(shard, Some(replica));
            Ok(())
        }
        Err(source) => {
            blocking(move || snapshots.discard()).await?;
            Err(OpenSnafu.into_error(source))
        }
    }
}

/// Fetches another replica's snapshot in chunks.
async fn fetch(
    snapshots: &Snapshots,
    from: &PeerReplica,
    at_least: u64,
) -> Result<Snapshot, RecoverError> {
    let ask = |checksum, offset| async move {
        let part = from.snapshot_part(SnapshotPartRequest { at_least, checksum, offset }).await;
        part.context(SendSnafu)?.ok_or(RecoverError::NotYet { at_least })
    };
    let SnapshotPart { meta, bytes, checksum, mut data } = ask(None, 0).await?;
    let reaches = meta.last_log_id.as_ref().map_or(0, |log_id| log_id.index);
    ensure!(reaches >= at_least, NotYetSnafu { at_least });
    let mut receiver = snapshots.receive(bytes, checksum).context(StoreSnafu)?;
    let (offsets, last) = chunk_offsets(data.len() as u64, bytes);
    let parts = stream::iter(offsets).map(|offset| ask(Some(checksum), offset));
    let mut parts = parts.buffered(SNAPSHOT_CHUNKS_IN_FLIGHT_MAX);
    loop {
        receiver.write(receiver.received(), &data).context(StoreSnafu)?;
        receiver.settle().await.context(StoreSnafu)?;
        if receiver.received() >= bytes {
            break;
        }
        let next = match parts.next().await {
            Some(part) => part?,
            None => ask(Some(checksum), last).await?,
        };
        ensure!(next.checksum == checksum && !next.data.is_empty(), ReplacedSnafu);
        data = next.data;
    }
    let file = receiver.finish().await.context(StoreSnafu)?;
    Ok(Snapshot { meta, snapshot: file })
}

/// Runs file operations off the network threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, RecoverError> {
    Runtime::spawn_blocking(work).await.context(PanickedSnafu)?.context(StoreSnafu)
}
