//! The client for a remote replica, with one method per message.
//!
//! Out of scope: Raft messages (`raft_network.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::codec::{decode, encode};
use aspen_core::ids::{ComponentHash, LayoutId, ProfileId, ShardId};
use aspen_net::{NetError, PeerAddr, Purpose, Transport};
use aspen_store::Vote;
use serde::de::DeserializeOwned;
use snafu::Snafu;
use tokio::time::timeout;

use crate::limits::{
    APPEND_WAIT, FRESHNESS_INTERVAL, HEARTBEAT_ROUND_TRIPS, HOST_WAIT, PEER_QUERY_WAIT,
    SNAPSHOT_CHUNK_WAIT,
};
use crate::peer::leader_message::{LeaderReply, LeaderRequest};
use crate::peer::message::{
    CompileReply, ComponentSource, ConfirmedShard, DigestReply, Envelope, PeerError, PeerMessage,
    PlacementMap, SpaceReport,
};
use crate::peer::snapshot_message::{SnapshotPart, SnapshotPartRequest};
use crate::peer::timing::NetworkTiming;

/// Timeout for reading a peer's clock. It is no longer than the election timeout, in case a node is
/// down. A reading is off by at most half the round-trip time.
const CLOCK_WAIT: Duration = Duration::from_millis(250);

/// Timeout for fetching another replica's digests.
const DIGEST_WAIT: Duration = Duration::from_secs(2);

/// Timeout for a ping, including the time to connect.
const PING_WAIT: Duration = Duration::from_secs(3);

/// Creates connections to a shard's remote replicas.
#[derive(Clone)]
pub struct ShardNetwork {
    pub transport: Arc<dyn Transport>,
    pub cluster: u128,
    pub shard: ShardId,
    /// The generation of the shard's Raft group.
    pub generation: LayoutId,
    pub timing: Arc<NetworkTiming>,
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
    /// Returns this node's current timeouts.
    pub fn timing(&self) -> &NetworkTiming {
        &self.network.timing
    }

    /// Returns the round-trip time that the peer needs and the state of its disk, or `None` if it
    /// does not respond.
    pub async fn ping(&self) -> Option<(Duration, SpaceReport)> {
        self.send(Purpose::Raft, PeerMessage::Ping, PING_WAIT).await.ok()
    }

    /// Returns whether the peer can dial `address`, or `None` if the peer does not respond.
    pub async fn can_dial(&self, address: String) -> Option<bool> {
        let wait = self.timing().allow(PING_WAIT, HEARTBEAT_ROUND_TRIPS);
        self.send(Purpose::Raft, PeerMessage::Dial { address }, wait).await.ok()
    }

    /// Requests the read index from this replica, which must be the leader.
    pub async fn read_index(&self, deadline: Duration) -> Option<u64> {
        self.send(Purpose::Raft, PeerMessage::ReadIndex, deadline).await.ok().flatten()
    }

    /// Returns true if this replica responds and still follows the leader that holds `vote`.
    pub async fn confirms(&self, vote: Vote) -> bool {
        let message = PeerMessage::ConfirmLeader(vote);
        let deadline = self.timing().heartbeat();
        self.send(Purpose::Raft, message, deadline).await.unwrap_or(false)
    }

    /// Returns true if the replica has applied entry `index`, or does so shortly.
    pub async fn applies(&self, index: u64) -> bool {
        let wait = self.timing().allow(APPEND_WAIT, HEARTBEAT_ROUND_TRIPS);
        self.send(Purpose::Raft, PeerMessage::Applies { index }, wait).await.unwrap_or(false)
    }

    /// Returns the replica's digests at these indexes, or `None` if it does not respond.
    pub async fn digests(&self, at: Vec<u64>) -> Option<DigestReply> {
        // This also opens the data connections between followers, which a failover will need.
        self.send(Purpose::Data, PeerMessage::Digests(at), DIGEST_WAIT).await.ok()
    }

    /// Returns the peer's placement map, or `None` if it does not respond.
    pub async fn map(&self) -> Option<PlacementMap> {
        self.send(Purpose::Raft, PeerMessage::Map, PEER_QUERY_WAIT).await.ok()
    }

    /// Returns the number of shards the peer leads, or `None` if it does not respond.
    pub async fn lead_count(&self) -> Option<usize> {
        self.send(Purpose::Raft, PeerMessage::LeadCount, PEER_QUERY_WAIT).await.ok()
    }

    /// Returns the freshness of the shards the peer leads, or `None` if it does not respond.
    pub async fn confirmed(&self) -> Option<Vec<ConfirmedShard>> {
        let wait = self.timing().allow(FRESHNESS_INTERVAL, HEARTBEAT_ROUND_TRIPS);
        self.send(Purpose::Raft, PeerMessage::Confirmed, wait).await.ok()
    }

    /// Returns whether the peer has fully switched to the access list at `epoch`, or `None` if it
    /// does not respond.
    pub async fn access(&self, epoch: u64) -> Option<bool> {
        self.send(Purpose::Raft, PeerMessage::Access { epoch }, PEER_QUERY_WAIT).await.ok()
    }

    /// Returns the peer's newest protocol version, or `None` if it does not respond.
    pub async fn protocol(&self) -> Option<u32> {
        self.send(Purpose::Raft, PeerMessage::Protocol, PEER_QUERY_WAIT).await.ok()
    }

    /// Returns the profiles the peer supports, or `None` if it does not respond.
    pub async fn profiles(&self) -> Option<Vec<ProfileId>> {
        self.send(Purpose::Raft, PeerMessage::Profiles, PEER_QUERY_WAIT).await.ok()
    }

    /// Returns the peer's system time in Unix milliseconds, or `None` if it does not respond.
    pub async fn clock(&self) -> Option<u64> {
        let wait = self.timing().allow(CLOCK_WAIT, HEARTBEAT_ROUND_TRIPS);
        self.send(Purpose::Raft, PeerMessage::Clock, wait).await.ok()
    }

    /// Asks the peer to compile a component. Returns `None` on timeout.
    pub async fn compile(
        &self,
        component: ComponentHash,
        source: ComponentSource,
        deadline: Duration,
    ) -> Option<CompileReply> {
        let message = PeerMessage::Compile { component, source };
        self.send(Purpose::Data, message, deadline).await.ok()
    }

    /// Asks the peer to host the shard. Returns true if it does so and its placement map is at
    /// `epoch` or later.
    pub async fn host(&self, epoch: u64) -> bool {
        let message = PeerMessage::Host { epoch };
        self.send::<bool>(Purpose::Raft, message, 2 * HOST_WAIT).await.unwrap_or(false)
    }

    /// Sends a leader request to this replica. Returns `None` on timeout.
    pub async fn leader(
        &self,
        layout: LayoutId,
        request: LeaderRequest,
        deadline: Duration,
    ) -> Option<LeaderReply> {
        self.send(Purpose::Data, PeerMessage::Leader(layout, request), deadline).await.ok()
    }

    /// Fetches a chunk of this replica's snapshot, or `None` if it has no snapshot yet.
    pub async fn snapshot_part(
        &self,
        wanted: SnapshotPartRequest,
    ) -> Result<Option<SnapshotPart>, SendError> {
        self.send(Purpose::Snapshot, PeerMessage::SnapshotPart(wanted), SNAPSHOT_CHUNK_WAIT).await
    }

    /// Waits until there is a connection to the peer.
    pub(super) async fn connect(&self, purpose: Purpose, after: Duration) -> Result<(), SendError> {
        let peer = self.node.ok_or(SendError::Address)?;
        let connected = timeout(after, self.network.transport.connect(&peer, purpose)).await;
        Ok(connected.unwrap_or(Err(NetError::Deadline { peer, after, sent: false }))?)
    }

    /// Sends a message and waits for the response.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        purpose: Purpose,
        message: PeerMessage,
        deadline: Duration,
    ) -> Result<T, SendError> {
        let ShardNetwork { cluster, shard, generation, .. } = self.network;
        let node = self.node.ok_or(SendError::Address)?;
        let body = encode(&Envelope { cluster, shard, generation, message });
        let reply = self.network.transport.request(&node, purpose, body, deadline).await?;
        Ok(decode::<Result<T, PeerError>>(&reply).map_err(|_| SendError::Decode)??)
    }
}

/// The reason a peer request failed.
#[derive(Debug, Snafu)]
pub enum SendError {
    #[snafu(display("invalid member address"))]
    Address,
    #[snafu(display("{source}"), context(false))]
    Net { source: NetError },
    #[snafu(display("cannot decode the response"))]
    Decode,
    #[snafu(display("{source}"), context(false))]
    Peer { source: PeerError },
}
