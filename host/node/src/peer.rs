//! Messages between nodes, and the client that sends them.
//!
//! Every message carries the cluster and shard ids, so a foreign or misrouted message is rejected
//! before it reaches a log. [`ShardNetwork`] creates [`PeerReplica`] connections. Out of scope: the
//! handlers (`peer_requests`).

mod client;
mod compile_message;
#[cfg(all(test, not(madsim)))]
mod fuzz_envelopes;
mod leader_message;
mod message;
#[cfg(all(test, not(madsim)))]
mod names;
mod placement_map;
mod raft_network;
mod snapshot_message;

pub use client::{AskError, PeerReplica, ShardNetwork, parse_address};
pub use compile_message::{CompileReply, ComponentSource};
pub use leader_message::{LeaderReply, LeaderRequest, ViewReply, ViewStep, Viewer};
pub use message::{ConfirmedShard, DigestReply, Envelope, PeerError, PeerMessage, ReadIndex};
pub use placement_map::PlacementMap;
pub use raft_network::RaftNetwork;
pub use snapshot_message::{SnapshotChunk, SnapshotPart, SnapshotPartRequest, SnapshotProgress};
