//! The messages from node to node.
//!
//! Promises that variants keep their order: the order is the byte form. Leaves out the messages
//! that only the leader of a shard answers (`leader_message.rs`), and the content of snapshot
//! messages (`snapshot_message.rs`).

use aspen_core::digest::Digest;
use aspen_core::ids::{ComponentHash, ShardId};
use aspen_store::{LogId, TypeConfig};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use serde::{Deserialize, Serialize};
use snafu::Snafu;

use super::compile_message::ComponentSource;
use super::leader_message::LeaderRequest;
use super::snapshot_message::{SnapshotChunk, SnapshotPartRequest};

/// A message to the replica of one shard on another node.
#[derive(Debug, Serialize, Deserialize)]
pub struct Envelope {
    pub cluster: u128,
    pub shard: ShardId,
    pub message: PeerMessage,
}

/// The messages. The answer to each is a `Result<T, PeerError>` with a `T` of its own.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum PeerMessage {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    TransferLeader(TransferLeaderRequest<TypeConfig>),
    /// One piece of a snapshot: the answer is a `SnapshotProgress`.
    Snapshot(SnapshotChunk),
    /// Asks for a piece of a snapshot: the answer is a `SnapshotPart`, `None` if there is none yet.
    SnapshotPart(SnapshotPartRequest),
    /// Asks the leader how far a read has to wait: the answer is a [`ReadIndex`].
    ReadIndex,
    /// Asks for the digests after some entries: the answer is a [`DigestReply`].
    Digests(Vec<u64>),
    /// Asks the node for its placement map: the answer is a `PlacementMap`.
    Map,
    /// Says that the node shall have a replica by the map of this epoch, and asks if the node has
    /// one.
    Host {
        epoch: u64,
    },
    /// Asks how many shards the node leads: the answer is a number.
    LeadCount,
    /// Asks the leader of the shard: the answer is a `LeaderReply`.
    Leader(LeaderRequest),
    /// Asks the node to compile a component: the answer is a `CompileReply`.
    Compile {
        component: ComponentHash,
        source: ComponentSource,
    },
    /// Asks with which profiles the node can run functions.
    Profiles,
    /// Says that the node which sends this is reached at this address now: the answer is a list of addresses,
    /// that of the asked node and those at which it reaches the other members.
    Moved {
        address: String,
    },
    /// Asks for the clock of the node's machine: the answer is milliseconds since 1970.
    Clock,
    /// Asks how fresh the shards are that the node leads: the answer is a list of
    /// [`ConfirmedShard`].
    Confirmed,
    /// Asks if the node serves clients by the access list of this epoch, or of a later one, alone: the answer is true
    /// or false.
    Access {
        epoch: u64,
    },
    /// Asks for the newest version of the protocol that the node knows: the answer is a number.
    Protocol,
    /// Reports that the replica's log went backwards: it had acknowledged this entry. The answer is
    /// empty, and is sent once the replica has durably stopped voting.
    Reverted {
        acknowledged: LogId,
    },
}

/// The digests of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestReply {
    /// The first and the last entry whose digests the replica keeps.
    pub window: Option<(u64, u64)>,
    /// The digests in the order asked for.
    pub at: Vec<Option<Digest>>,
}

/// The index up to which a linearizable read must have applied. `None`: the node does not lead, or
/// no majority confirms the lead.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReadIndex(pub Option<u64>);

/// The freshness of a shard, as its leader knows it: at a moment a majority followed the leader, and
/// every write acknowledged before that moment is at or before an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmedShard {
    pub shard: ShardId,
    /// The log index of the confirmed entry.
    pub index: u64,
    /// The time since that moment, in milliseconds.
    pub ago_ms: u64,
}

/// The reason why a node did not take a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Snafu)]
pub enum PeerError {
    #[snafu(display("the node belongs to cluster {cluster:032x}"))]
    OtherCluster { cluster: u128 },
    #[snafu(display("the node has no replica of {shard}"))]
    NoShard { shard: ShardId },
    #[snafu(display("the message was not understood: {reason}"))]
    Malformed { reason: String },
    #[snafu(display("the replica has stopped: {reason}"))]
    Stopped { reason: String },
    #[snafu(display("the replica lacks entries that it once acknowledged"))]
    Promised,
    #[snafu(display("the sender is not a node of this cluster"))]
    NotMember,
}
