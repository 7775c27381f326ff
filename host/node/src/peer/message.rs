//! Node-to-node messages.
//!
//! Guarantees a stable variant order, which defines the wire format. Out of scope: leader requests
//! (`leader_message.rs`) and snapshot payloads (`snapshot_message.rs`).

use aspen_core::digest::Digest;
use aspen_core::ids::{Caller, ComponentHash, LayoutId, NodeId, ShardId};
use aspen_core::placement::Placement;
use aspen_store::{LogId, TypeConfig, Vote};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest,
};
use serde::{Deserialize, Serialize};
use snafu::Snafu;

use crate::peer::leader_message::LeaderRequest;
use crate::peer::snapshot_message::{SnapshotChunk, SnapshotPartRequest};

/// The last entry that a follower accepted, or its reason for rejecting an append.
pub type AppendReply = StreamAppendResult<TypeConfig>;

/// A message to the replica of one shard on another node.
#[derive(Debug, Serialize, Deserialize)]
pub struct Envelope {
    pub cluster: u128,
    pub shard: ShardId,
    /// The generation of the shard's Raft group. A replica of another one ignores the message.
    pub generation: LayoutId,
    pub message: PeerMessage,
}

/// Returns the shard if `body` requests a vote in an election that no leader asked for.
#[cfg(madsim)]
pub fn contested_shard(body: &Bytes) -> Option<ShardId> {
    let Envelope { shard, message, .. } = aspen_core::codec::decode(body).ok()?;
    matches!(message, PeerMessage::Vote(vote) if vote.leadership_transfer_from.is_none())
        .then_some(shard)
}

/// Returns the shard if `body` carries a heartbeat, entries or a snapshot from its leader.
#[cfg(madsim)]
pub fn replicated_shard(body: &Bytes) -> Option<ShardId> {
    let Envelope { shard, message, .. } = aspen_core::codec::decode(body).ok()?;
    match message {
        PeerMessage::Append(_) | PeerMessage::AppendNext(_) | PeerMessage::Snapshot(_) => {
            Some(shard)
        }
        _ => None,
    }
}

/// Returns the shard and the command if `body` asks a leader to propose it.
#[cfg(madsim)]
pub fn proposed_command(body: &Bytes) -> Option<(ShardId, aspen_core::entry::Command)> {
    let Envelope { shard, message, .. } = aspen_core::codec::decode(body).ok()?;
    let PeerMessage::Leader(_, LeaderRequest::Propose(command)) = message else { return None };
    Some((shard, command))
}

/// A peer message. Each response is a `Result<T, PeerError>`, where `T` depends on the message.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum PeerMessage {
    Append(AppendEntriesRequest<TypeConfig>),
    /// An append that was sent before the previous one was acknowledged, and must wait for it.
    AppendNext(AppendEntriesRequest<TypeConfig>),
    /// Returns true if the replica still follows this leader.
    ConfirmLeader(Vote),
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    TransferLeader(TransferLeaderRequest<TypeConfig>),
    /// Sends a snapshot chunk. Returns a `SnapshotProgress`.
    Snapshot(SnapshotChunk),
    /// Requests a snapshot chunk. Returns a `SnapshotPart`, or `None` if there is no snapshot yet.
    SnapshotPart(SnapshotPartRequest),
    /// Requests the index that must be applied before a linearizable read. Returns `None` if the
    /// node is not the leader or no quorum confirms its leadership.
    ReadIndex,
    /// Requests the digests at the given indexes. Returns a [`DigestReply`].
    Digests(Vec<u64>),
    /// Requests the node's `PlacementMap`.
    Map,
    /// Asks the node to host a replica assigned to it by the placement map at this epoch. Returns
    /// true if the node hosts the replica.
    Host {
        epoch: u64,
    },
    /// Requests the number of shards that the node leads.
    LeadCount,
    /// Sends a request to the shard's leader, routed by this layout. Returns a `LeaderReply`.
    Leader(LayoutId, LeaderRequest),
    /// Asks the node to compile a component. Returns a `CompileReply`.
    Compile {
        component: ComponentHash,
        source: ComponentSource,
    },
    /// Requests the function profiles that the node supports.
    Profiles,
    /// Announces the sender's new address. Returns the recipient's address and the addresses it
    /// uses for the other members.
    Moved {
        address: String,
    },
    /// Requests the node's system time, in milliseconds since the Unix epoch.
    Clock,
    /// Requests the freshness of the shards the node leads, as a list of [`ConfirmedShard`].
    Confirmed,
    /// Asks whether the node has fully switched to the access list at this epoch or later.
    Access {
        epoch: u64,
    },
    /// Requests the newest protocol version that the node supports.
    Protocol,
    /// Notifies the replica that it has lost an entry that it had acknowledged. The replica sends
    /// an empty response once it has durably recorded the loss.
    Reverted {
        acknowledged: LogId,
    },
    /// Measures the round-trip time. Returns `NetworkTiming::needed` and a [`SpaceReport`].
    Ping,
    /// Asks the node to dial a node that wants to join. Returns true if it answers.
    Dial {
        address: String,
    },
    /// Waits briefly for the replica to apply this entry. Returns true if it has.
    Applies {
        index: u64,
    },
}

/// What a node's disk demands of the leaders of its shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpaceReport {
    /// Nothing: the disk cannot be measured, or the node has halted or is unreachable.
    #[default]
    Unconstrained,
    /// The disk has this many free bytes above its reserve.
    Sufficient { available: u64 },
    /// The node has raised the space alarm.
    Low {
        /// See [`aspen_core::state::SpaceAlarm::allowance`].
        allowance: u32,
        log: LogSpace,
    },
}

/// How much more a node under the space alarm can add to its Raft logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogSpace {
    Available,
    /// The logs have grown as much as the reserve allows, and are being compacted. All writes wait.
    Compacting,
    /// The logs are as large, but no compaction is running. Deletes may be what allows one to fit.
    Full,
}

/// The digests of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestReply {
    /// The indexes of the first and last entries for which the replica retains digests.
    pub window: Option<(u64, u64)>,
    /// The digests, in request order.
    pub at: Vec<Option<Digest>>,
}

/// A shard's freshness according to its leader: a time at which a quorum confirmed the leader, and
/// an index that covers every write acknowledged before then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmedShard {
    pub shard: ShardId,
    /// The generation of the Raft group, within which alone `index` has a meaning.
    pub generation: LayoutId,
    /// The log index of the confirmed entry.
    pub index: u64,
    /// Milliseconds since the confirmation.
    pub ago_ms: u64,
}

/// The reason a node rejected a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Snafu)]
pub enum PeerError {
    #[snafu(display("the node belongs to cluster {cluster:032x}"))]
    OtherCluster { cluster: u128 },
    #[snafu(display("the node has no replica of {shard}"))]
    NoShard { shard: ShardId },
    #[snafu(display("malformed message: {reason}"))]
    Malformed { reason: String },
    #[snafu(display("the replica has stopped: {reason}"))]
    Stopped { reason: String },
    #[snafu(display("the replica is missing entries that it previously acknowledged"))]
    MissingEntries,
    #[snafu(display("the sender is not a node of this cluster"))]
    NotMember,
    #[snafu(display("the replica must apply its entries before it accepts more"))]
    ApplyLag,
}

/// Where a replica finds the component's bytes.
///
/// If the bytes are not there, the replica replies with [`CompileReply::Missing`], and the sender
/// can repeat the request with another source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ComponentSource {
    /// The component is in the node's compilation cache. On a miss, the node returns
    /// [`CompileReply::Missing`].
    Compiled,
    /// The bytes are included in the message.
    Bytes(Bytes),
    /// The bytes are in the replica's own state, as parts that this client uploaded.
    Parts(Caller),
    /// The replica's own state has the component.
    Stored,
}

/// A replica's response to a compile request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompileReply {
    /// The component is compiled.
    Ready,
    /// The node does not have the bytes.
    Missing,
    /// The component cannot run on the node.
    Uncompilable { reason: String },
    /// The node may be able to compile the component later.
    Busy { reason: String },
}

/// A placement and its epoch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PlacementMap {
    /// The version of the key that stores the map, or 0 if there is no map yet.
    pub epoch: u64,
    /// The cluster's nodes and the locations of each shard's replicas.
    pub placement: Placement,
}

impl PlacementMap {
    /// Returns the ids and addresses of the nodes that have a replica of `shard`.
    pub fn replicas(&self, shard: ShardId) -> Vec<(NodeId, String)> {
        let now: Vec<NodeId> = match shard {
            ShardId::SYSTEM => self.placement.nodes.keys().copied().collect(),
            shard => self.placement.replicas(shard).map(|it| it.now.clone()).unwrap_or_default(),
        };
        let address = |id: NodeId| Some((id, self.placement.address(id)?.to_string()));
        now.into_iter().filter_map(address).collect()
    }
}
