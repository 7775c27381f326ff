//! Outgoing Raft messages. Implements openraft's network traits.
//!
//! Guarantees that heartbeats and votes never queue behind entries or snapshots, which have their
//! own connections. Snapshots are pipelined and rate-limited, and an interrupted transfer resumes.
//! Out of scope: appends (`pipeline.rs`, `append.rs`).

use std::io;
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_net::Purpose;
use aspen_store::{ShardLog, Snapshot, SnapshotFile, StateReader, TypeConfig, Vote};
use futures::stream::{self, Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory, stream_append_sequential};
use openraft::raft::{
    SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::limits::{
    SNAPSHOT_BYTES_PER_SECOND, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_WAIT,
    SNAPSHOT_CHUNKS_IN_FLIGHT_MAX,
};
use crate::peer::append::{Metrics, RemoteFollower};
use crate::peer::client::ShardNetwork;
use crate::peer::message::PeerMessage;
use crate::peer::pipeline::{Append, Appended, Follower, pipeline};
use crate::peer::snapshot_message::{SnapshotChunk, SnapshotProgress, chunk_offsets};

/// The slowest rate at which a replica is expected to install a snapshot. The response to the last
/// chunk follows the installation, and a timeout makes the leader send the whole snapshot again.
const SNAPSHOT_INSTALL_BYTES_PER_SECOND: u64 = 8 << 20;

/// Creates Raft's connections to the other members of a group.
pub struct RaftNetwork {
    network: ShardNetwork,
    log: ShardLog,
    /// See [`RemoteFollower::log_floor`].
    pub log_floor: watch::Sender<u64>,
    reader: StateReader,
    metrics: Metrics,
}

/// Raft's connection to one member.
pub struct RaftPeer {
    member: RemoteFollower,
    reader: StateReader,
    shard: ShardId,
    /// The number of consecutive snapshot transfers that have failed.
    failed_snapshots: u64,
}

impl RaftNetwork {
    /// Returns the network and a slot for the metrics of the group that uses it.
    pub fn new(network: ShardNetwork, log: ShardLog, reader: StateReader) -> (Self, Metrics) {
        let metrics = Metrics::default();
        let log_floor = watch::Sender::new(0);
        (RaftNetwork { network, log, log_floor, reader, metrics: metrics.clone() }, metrics)
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftNetwork {
    type Network = RaftPeer;

    async fn new_client(&mut self, id: u64, node: &openraft::BasicNode) -> RaftPeer {
        let replica = self.network.peer(&node.addr);
        let metrics = self.metrics.clone();
        let log = self.log.clone();
        let log_floor = self.log_floor.clone();
        let member =
            RemoteFollower { id, replica, metrics, log, log_floor, purpose: Purpose::Data };
        RaftPeer {
            member,
            reader: self.reader.clone(),
            shard: self.network.shard,
            failed_snapshots: 0,
        }
    }

    async fn new_heartbeat_client(&mut self, id: u64, node: &openraft::BasicNode) -> RaftPeer {
        let mut peer = self.new_client(id, node).await;
        peer.member.purpose = Purpose::Raft;
        peer
    }
}

impl RaftPeer {
    async fn send_election<T: DeserializeOwned>(
        &self,
        message: PeerMessage,
    ) -> Result<T, RPCError<TypeConfig>> {
        let replica = &self.member.replica;
        Ok(replica.send(Purpose::Raft, message, replica.timing().election()).await?)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: &Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let start = match self.send_chunk(vote, snapshot, 0).await? {
            SnapshotProgress::Installed(response) => return Ok(response),
            SnapshotProgress::More { received } => received,
        };
        let (started, (offsets, last)) =
            (Instant::now(), chunk_offsets(start, snapshot.snapshot.bytes));
        let send = |offset| async move {
            sleep_until(started + snapshot_time(offset - start)).await;
            self.send_chunk(vote, snapshot, offset).await
        };
        let mut replies = stream::iter(offsets).map(send).buffered(SNAPSHOT_CHUNKS_IN_FLIGHT_MAX);
        while let Some(reply) = replies.next().await {
            reply?;
        }
        match self.send_chunk(vote, snapshot, last).await? {
            SnapshotProgress::Installed(response) => Ok(response),
            SnapshotProgress::More { .. } => {
                Err(unreachable(io::Error::other("snapshot is incomplete")))
            }
        }
    }

    async fn send_chunk(
        &self,
        vote: Vote,
        snapshot: &Snapshot,
        offset: u64,
    ) -> Result<SnapshotProgress, StreamingError<TypeConfig>> {
        let Snapshot { meta, snapshot: file } = snapshot;
        let owned = file.clone();
        let read = self
            .reader
            .offload(move |it| Ok(it.snapshot_chunk(&owned, offset, SNAPSHOT_CHUNK_BYTES)));
        let data = read.await.map_err(unreachable)?.map_err(unreachable)?;
        let meta = meta.clone();
        let bytes = file.bytes;
        let checksum = file.checksum;
        let wait = chunk_wait(offset + data.len() as u64, bytes);
        let chunk = SnapshotChunk { vote, meta, bytes, checksum, offset, data };
        let replica = &self.member.replica;
        let message = PeerMessage::Snapshot(chunk);
        replica.send(Purpose::Snapshot, message, wait).await.map_err(unreachable)
    }
}

fn unreachable<E: std::error::Error + 'static>(error: E) -> StreamingError<TypeConfig> {
    StreamingError::Unreachable(Unreachable::new(&error))
}

impl RaftNetworkV2<TypeConfig> for RaftPeer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(&mut self, request: Append, _option: RPCOption) -> Appended {
        self.member.append(request, false).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        if self.member.purpose == Purpose::Raft {
            return stream_append_sequential(self, input, option);
        }
        let replies: BoxStream<'s, Appended> = Box::pin(pipeline(&self.member, input));
        Box::pin(std::future::ready(Ok(replies)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.send_election(PeerMessage::Vote(request)).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.send_election(PeerMessage::PreVote(request)).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.send_election(PeerMessage::TransferLeader(request)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, &snapshot) => sent,
        };
        self.failed_snapshots = if sent.is_ok() { 0 } else { self.failed_snapshots + 1 };
        if let Err(error) = &sent
            && self.failed_snapshots.is_power_of_two()
        {
            let to = NodeId::new(self.member.id);
            let attempts = self.failed_snapshots;
            tracing::warn!(attempts, "{}: cannot send a snapshot to {to}: {error}", self.shard);
        }
        sent
    }
}

/// Returns the target duration for sending `bytes` of a snapshot.
fn snapshot_time(bytes: u64) -> Duration {
    Duration::from_micros(bytes * 1_000_000 / SNAPSHOT_BYTES_PER_SECOND)
}

/// Returns the timeout for the chunk that ends at `end` in a snapshot of `bytes`.
fn chunk_wait(end: u64, bytes: u64) -> Duration {
    let installed = if end < bytes { 0 } else { bytes };
    SNAPSHOT_CHUNK_WAIT + Duration::from_secs(installed / SNAPSHOT_INSTALL_BYTES_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_chunk_waits_for_the_installation() {
        let bytes = 100 * SNAPSHOT_INSTALL_BYTES_PER_SECOND;
        assert_eq!(chunk_wait(bytes - 1, bytes), SNAPSHOT_CHUNK_WAIT);
        assert_eq!(chunk_wait(bytes, bytes), SNAPSHOT_CHUNK_WAIT + Duration::from_secs(100));
    }

    #[test]
    fn snapshot_transfer_is_rate_limited() {
        assert_eq!(snapshot_time(3 * SNAPSHOT_BYTES_PER_SECOND / 2), Duration::from_millis(1_500));
    }
}
