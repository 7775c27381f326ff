//! Outgoing Raft messages. Implements openraft's network traits over a [`PeerReplica`].
//!
//! Message size is bounded, and entries that do not fit are sent in the next message. The commit
//! index is piggybacked on the next entries if they follow soon, because a separate message costs
//! as much as one with entries. Snapshots use a separate, rate-limited stream.
//!
//! If a follower's directory was restored from an older copy, the follower may reject an append
//! because it lacks an entry that it had acknowledged. The leader first instructs the follower not
//! to vote until it has received that entry again. Only then is the conflict passed to Raft, which
//! resumes replication from an earlier entry.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_net::{NetError, Purpose};
use aspen_store::{LogId, RaftEntry, Snapshot, SnapshotFile, StateReader, TypeConfig, Vote};
use futures::stream::{self, Stream, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{EntryPayload, RaftMetrics};
use tokio::time::{Instant, sleep_until, timeout};

use crate::limits::{
    APPEND_BYTES_MAX, APPEND_WAIT, COMMIT_WAIT, SNAPSHOT_BYTES_PER_SECOND, SNAPSHOT_CHUNK_BYTES,
    SNAPSHOT_CHUNK_WAIT,
};
use crate::peer::client::{PeerReplica, SendError, ShardNetwork};
use crate::peer::message::PeerMessage;
use crate::peer::snapshot_message::{SnapshotChunk, SnapshotProgress};

/// Raft's metrics. They are set after construction, because the network must be created before the
/// Raft instance.
type Metrics = Arc<OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>>;

/// Creates Raft's connections to the other members of a group.
pub struct RaftNetwork {
    network: ShardNetwork,
    reader: StateReader,
    metrics: Metrics,
}

/// Raft's connection to one member.
pub struct RaftPeer {
    id: u64,
    replica: PeerReplica,
    reader: StateReader,
    metrics: Metrics,
}

impl RaftNetwork {
    /// Returns the network and a slot for the metrics of the group that uses it.
    pub fn new(network: ShardNetwork, reader: StateReader) -> (RaftNetwork, Metrics) {
        let metrics = Metrics::default();
        (RaftNetwork { network, reader, metrics: metrics.clone() }, metrics)
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftNetwork {
    type Network = RaftPeer;

    async fn new_client(&mut self, id: u64, node: &openraft::BasicNode) -> RaftPeer {
        let (replica, reader) = (self.network.peer(&node.addr), self.reader.clone());
        RaftPeer { id, replica, reader, metrics: self.metrics.clone() }
    }
}

impl RaftPeer {
    /// Returns the last entry that the member acknowledged to this leader under `vote`.
    fn acknowledged(&self, vote: &Vote) -> Option<LogId> {
        let metrics = self.metrics.get()?.borrow_watched();
        *metrics.replication.as_ref().filter(|_| metrics.vote == *vote)?.get(&self.id)?
    }
}

impl From<SendError> for RPCError<TypeConfig> {
    fn from(error: SendError) -> Self {
        match &error {
            // The peer is reachable, so retry immediately.
            SendError::Net {
                source: NetError::Deadline { .. } | NetError::ConnectionLost { .. },
            } => RPCError::Network(NetworkError::new(&error)),
            _ => RPCError::Unreachable(Unreachable::new(&error)),
        }
    }
}

/// Returns how many entries fit in one message (at least one).
fn fitting(entries: &[RaftEntry]) -> usize {
    let mut bytes = 0;
    let fits = |entry: &&RaftEntry| {
        bytes += match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.0.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        bytes <= APPEND_BYTES_MAX
    };
    entries.iter().take_while(fits).count().max(entries.len().min(1))
}

/// A stream of Raft append responses.
type AppendReplies<'a> =
    BoxStream<'a, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Delays an append request that has no entries by [`COMMIT_WAIT`], because the next request also
/// carries the commit index. Raft does not expect a response to a dropped request.
///
/// Requests with uncommitted entries advance the commit index only once per [`COMMIT_WAIT`], so
/// that the follower applies entries in larger batches. Another request follows once those entries
/// are committed.
fn with_commits_held<S>(input: S) -> impl Stream<Item = S::Item> + Send + Unpin + 'static
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let held = stream::unfold(input.fuse(), |mut input| async move {
        let mut request = input.next().await?;
        let until = Instant::now() + COMMIT_WAIT;
        while request.entries.is_empty()
            && let Ok(Some(next)) =
                timeout(until.saturating_duration_since(Instant::now()), input.next()).await
        {
            request = next;
        }
        Some((request, input))
    });
    let mut announced = None::<(Instant, Option<LogId>)>;
    Box::pin(held.map(move |mut request| {
        let is_uncommitted = request.entries.last().map(|it| it.log_id) > request.leader_commit;
        match announced.filter(|(at, _)| is_uncommitted && at.elapsed() < COMMIT_WAIT) {
            Some((_, commit)) => request.leader_commit = commit,
            None => announced = Some((Instant::now(), request.leader_commit)),
        }
        request
    }))
}

fn unreachable<E: std::error::Error + 'static>(error: E) -> StreamingError<TypeConfig> {
    StreamingError::Unreachable(Unreachable::new(&error))
}

impl RaftNetworkV2<TypeConfig> for RaftPeer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let whole = request.entries.len();
        request.entries.truncate(fitting(&request.entries));
        let last: Option<LogId> = request.entries.last().map(|entry| entry.log_id);
        let partial = request.entries.len() < whole;
        // Use a longer timeout for entries: resending a heartbeat is cheap, but resent entries are
        // written twice.
        let least = if whole == 0 { Duration::ZERO } else { APPEND_WAIT };
        // Read the last acknowledged entry before sending. If an entry is acknowledged while the
        // request is in flight, a rejection does not prove that the entry was lost.
        let (acknowledged, previous) = (self.acknowledged(&request.vote), request.prev_log_id);
        let deadline = least.max(option.hard_ttl());
        let response =
            self.replica.send(Purpose::Raft, PeerMessage::Append(request), deadline).await?;
        if matches!(response, AppendEntriesResponse::Conflict)
            && let Some(acknowledged) = acknowledged.filter(|it| previous <= Some(*it))
        {
            if is_injected(Bug::IgnoreRollback) {
                return Err(Unreachable::new(&std::fmt::Error).into());
            }
            let message = PeerMessage::Reverted { acknowledged };
            self.replica.send::<()>(Purpose::Raft, message, APPEND_WAIT).await?;
        }
        if whole > 0 {
            tracing::trace!(target: "aspen::timeline", "follower responded");
        }
        Ok(match response {
            AppendEntriesResponse::Success if partial => {
                AppendEntriesResponse::PartialSuccess(last)
            }
            response => response,
        })
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendReplies<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        stream_append_sequential(self, with_commits_held(input), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.replica.send(Purpose::Raft, PeerMessage::Vote(request), option.hard_ttl()).await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self
            .replica
            .send(Purpose::Raft, PeerMessage::PreVote(request), option.hard_ttl())
            .await?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = PeerMessage::TransferLeader(request);
        Ok(self.replica.send(Purpose::Raft, message, option.hard_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let send = async {
            let Snapshot { meta, snapshot: file } = snapshot;
            let (begun, mut offset) = (Instant::now(), 0);
            loop {
                sleep_until(begun + snapshot_time(offset)).await;
                let data = self.reader.snapshot_chunk(&file, offset, SNAPSHOT_CHUNK_BYTES);
                let data = data.map_err(unreachable)?;
                let sent = data.len() as u64;
                let (vote, meta) = (vote, meta.clone());
                let (bytes, checksum) = (file.bytes, file.checksum);
                let chunk = SnapshotChunk { vote, meta, bytes, checksum, offset, data };
                let message = PeerMessage::Snapshot(chunk);
                let response =
                    self.replica.send(Purpose::Snapshot, message, SNAPSHOT_CHUNK_WAIT).await;
                match response.map_err(unreachable)? {
                    SnapshotProgress::Installed(response) => return Ok(response),
                    SnapshotProgress::More => offset += sent,
                }
            }
        };
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => sent,
        }
    }
}

/// Returns the target duration for sending `bytes` of a snapshot.
fn snapshot_time(bytes: u64) -> Duration {
    Duration::from_micros(bytes * 1_000_000 / SNAPSHOT_BYTES_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_withheld_only_briefly_and_only_if_another_request_follows() {
        let id = |index| LogId::new(LeaderId { term: 1, node_id: 1 }, index);
        let request = move |(entry, commit): (Option<u64>, u64)| AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::from_iter(
                entry.map(|it| RaftEntry { log_id: id(it), payload: EntryPayload::Blank }),
            ),
            leader_commit: Some(id(commit)),
        };
        let requests =
            [(Some(2), 1), (Some(3), 2), (Some(4), 4), (Some(6), 5), (Some(7), 6), (None, 7)];
        let mut sent = with_commits_held(stream::iter(requests.map(request)));
        for (position, commit) in [1, 1, 4, 4, 6, 7].into_iter().enumerate() {
            if position == 4 {
                tokio::time::sleep(COMMIT_WAIT).await;
            }
            assert_eq!(sent.next().await.unwrap().leader_commit, Some(id(commit)));
        }
    }

    #[test]
    fn snapshot_transfer_is_rate_limited() {
        assert_eq!(snapshot_time(3 * SNAPSHOT_BYTES_PER_SECOND / 2), Duration::from_millis(1_500));
    }
}
