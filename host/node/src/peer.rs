//! Messages between nodes, and the client that sends them.
//!
//! Every message carries the cluster and shard ids, so a foreign or misrouted message is rejected
//! before it reaches a log. [`ShardNetwork`] creates [`PeerReplica`] connections. Out of scope: the
//! handlers (`node/peers.rs`).

mod append;
mod client;
mod formats;
#[cfg(all(test, not(madsim)))]
mod fuzz_envelopes;
mod leader_message;
mod membership;
mod message;
mod pipeline;
mod raft_network;
mod snapshot_message;
mod timing;

pub use client::{PeerReplica, SendError, ShardNetwork, parse_address};
pub use formats::PeerFormats;
pub use leader_message::{
    CatalogReply, CatalogRequest, ChangedKeys, LeaderReply, LeaderRequest, ReshardError,
    ReshardReply, ReshardRequest, SnapshotReply, SnapshotStep, ViewReply, ViewStep, Viewer,
};
pub use membership::{MemberTransport, Members, Membership, Operators, removal_notice};
pub use message::{
    AppendReply, CompileReply, ComponentSource, ConfirmedShard, DigestReply, Envelope, LogSpace,
    PeerError, PeerMessage, PlacementMap, SpaceReport,
};
#[cfg(madsim)]
pub use message::{contested_shard, proposed_command, replicated_shard};
pub use raft_network::RaftNetwork;
pub use snapshot_message::{
    SnapshotChunk, SnapshotPart, SnapshotPartRequest, SnapshotProgress, chunk_offsets,
};
pub use timing::{Measurement, NetworkTiming};
