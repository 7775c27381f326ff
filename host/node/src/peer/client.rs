//! The client for a remote replica, with one method per message.
//!
//! Out of scope: Raft messages (`raft_network.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::codec::{decode, encode};
use aspen_core::ids::{ComponentHash, ProfileId, ShardId};
use aspen_net::{NetError, PeerAddr, Purpose, Transport};
use serde::de::DeserializeOwned;
use snafu::Snafu;

use super::compile_message::{CompileReply, ComponentSource};
use super::leader_message::{LeaderReply, LeaderRequest};
use super::message::{ConfirmedShard, DigestReply, Envelope, PeerError, PeerMessage, ReadIndex};
use super::placement_map::PlacementMap;
use super::snapshot_message::{SnapshotPart, SnapshotPartRequest};
use crate::limits::{
    CLOCK_WAIT, DIGEST_WAIT, FRESH_EVERY, HOST_WAIT, MAP_ASK_WAIT, SNAPSHOT_CHUNK_WAIT,
};

/// Creates connections to a shard's remote replicas.
#[derive(Clone)]
pub struct ShardNetwork {
    pub transport: Arc<dyn Transport>,
    pub cluster: u128,
    pub shard: ShardId,
}

/// A connection to the replica of one shard on another node, or to that node.
#[derive(Clone)]
pub struct PeerReplica {
    network: ShardNetwork,
    node: Option<PeerAddr>,
}

/// Parses the address of a member.
pub fn parse_address(address: &str) -> Option<PeerAddr> {
    address.parse().ok()
}

impl ShardNetwork {
    /// Returns the replica on the node at this address.
    pub fn peer(&self, address: &str) -> PeerReplica {
        // Aspen never accepts an unparsable address into a membership.
        PeerReplica { network: self.clone(), node: parse_address(address) }
    }
}

impl PeerReplica {
    /// Requests the read index from this replica, which must be the leader.
    pub async fn read_index(&self, deadline: Duration) -> Option<u64> {
        let asked = self.ask::<ReadIndex>(Purpose::Raft, PeerMessage::ReadIndex, deadline);
        asked.await.ok().and_then(|ReadIndex(index)| index)
    }

    /// Returns the replica's digests at these indexes, or `None` if it does not respond.
    pub async fn digests(&self, at: Vec<u64>) -> Option<DigestReply> {
        self.ask(Purpose::Raft, PeerMessage::Digests(at), DIGEST_WAIT).await.ok()
    }

    /// Returns the peer's placement map, or `None` if it does not respond.
    pub async fn map(&self) -> Option<PlacementMap> {
        self.ask(Purpose::Raft, PeerMessage::Map, MAP_ASK_WAIT).await.ok()
    }

    /// Returns the number of shards the peer leads, or `None` if it does not respond.
    pub async fn lead_count(&self) -> Option<usize> {
        let asked = self.ask::<u32>(Purpose::Raft, PeerMessage::LeadCount, MAP_ASK_WAIT).await;
        asked.ok().map(|count| count as usize)
    }

    /// Returns the freshness of the shards the peer leads, or `None` if it does not respond.
    pub async fn confirmed(&self) -> Option<Vec<ConfirmedShard>> {
        self.ask(Purpose::Raft, PeerMessage::Confirmed, FRESH_EVERY).await.ok()
    }

    /// Returns whether the peer has fully switched to the access list at `epoch`, or `None` if it
    /// does not respond.
    pub async fn access(&self, epoch: u64) -> Option<bool> {
        self.ask(Purpose::Raft, PeerMessage::Access { epoch }, MAP_ASK_WAIT).await.ok()
    }

    /// Returns the peer's newest protocol version, or `None` if it does not respond.
    pub async fn protocol(&self) -> Option<u32> {
        match self.ask(Purpose::Raft, PeerMessage::Protocol, MAP_ASK_WAIT).await {
            // Version 1 does not support this request.
            Err(AskError::Peer { source: PeerError::Malformed { .. } }) => Some(1),
            answer => answer.ok(),
        }
    }

    /// Returns the profiles the peer supports, or `None` if it does not respond.
    pub async fn profiles(&self) -> Option<Vec<ProfileId>> {
        self.ask(Purpose::Raft, PeerMessage::Profiles, MAP_ASK_WAIT).await.ok()
    }

    /// Returns the peer's system time in Unix milliseconds, or `None` if it does not respond.
    pub async fn clock(&self) -> Option<u64> {
        self.ask(Purpose::Raft, PeerMessage::Clock, CLOCK_WAIT).await.ok()
    }

    /// Asks the peer to compile a component. Returns `None` on timeout.
    pub async fn compile(
        &self,
        component: ComponentHash,
        source: ComponentSource,
        deadline: Duration,
    ) -> Option<CompileReply> {
        let message = PeerMessage::Compile { component, source };
        self.ask(Purpose::Raft, message, deadline).await.ok()
    }

    /// Returns true if the peer now hosts the shard under the map at `epoch` or later.
    pub async fn host(&self, epoch: u64) -> bool {
        let message = PeerMessage::Host { epoch };
        self.ask::<bool>(Purpose::Raft, message, 2 * HOST_WAIT).await.unwrap_or(false)
    }

    /// Sends a leader request to this replica. Returns `None` on timeout.
    pub async fn leader(&self, request: LeaderRequest, deadline: Duration) -> Option<LeaderReply> {
        self.ask(Purpose::Raft, PeerMessage::Leader(request), deadline).await.ok()
    }

    /// Fetches a chunk of this replica's snapshot, or `None` if it has no snapshot yet.
    pub async fn snapshot_part(
        &self,
        wanted: SnapshotPartRequest,
    ) -> Result<Option<SnapshotPart>, AskError> {
        self.ask(Purpose::Snapshot, PeerMessage::SnapshotPart(wanted), SNAPSHOT_CHUNK_WAIT).await
    }

    /// Sends a message and waits for the response.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        purpose: Purpose,
        message: PeerMessage,
        deadline: Duration,
    ) -> Result<T, AskError> {
        let ShardNetwork { cluster, shard, .. } = self.network;
        let node = self.node.ok_or(AskError::Address)?;
        let body = encode(&Envelope { cluster, shard, message });
        let reply = self.network.transport.request(&node, purpose, body, deadline).await;
        let reply = reply.map_err(|source| AskError::Net { source })?;
        let answer = decode::<Result<T, PeerError>>(&reply);
        answer.map_err(|_| AskError::Answer)?.map_err(|source| AskError::Peer { source })
    }
}

/// The reason a peer request failed.
#[derive(Debug, Snafu)]
pub enum AskError {
    #[snafu(display("the member's address is not one"))]
    Address,
    #[snafu(display("{source}"))]
    Net { source: NetError },
    #[snafu(display("the answer was not understood"))]
    Answer,
    #[snafu(display("{source}"))]
    Peer { source: PeerError },
}
