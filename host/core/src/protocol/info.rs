//! Answers that describe the cluster: its map, nodes, replicas, views, leases and components.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::ids::{
    Caller, ComponentHash, LeaseId, LogIndex, Name, NodeId, Owner, ProfileId, Revision, ShardId,
    Timestamp, ViewId,
};
use crate::key::{Key, Pattern};
use crate::placement::Placement;
use crate::state::LeaseImage;

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterInfo {
    pub cluster: u128,
    /// The number of shards.
    pub shards: u16,
    /// The node that answers.
    pub node: NodeId,
    /// The epoch of the placement map; 0 while a new cluster has none.
    pub epoch: u64,
    /// The placement map.
    pub placement: Placement,
    /// The leader of each shard, in order of shards, as far as the answering node knows. The node
    /// does not know the leaders of shards of which it has no replica.
    pub leaders: Vec<Option<NodeId>>,
}

/// An open view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewInfo {
    pub view: ViewId,
    /// For each shard the address of the node that holds the view, `hex@host:port`.
    pub parts: Vec<(ShardId, String)>,
}

/// The present state of a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseInfo {
    pub lease: LeaseId,
    /// The whole time to live, in milliseconds.
    pub ttl_ms: u64,
    /// The rest of the time to live by the leader's clock; 0: the lease ends with the next entry.
    pub left_ms: u64,
    /// The attached keys, in order.
    pub keys: Vec<Key>,
    pub owner: Owner,
}

/// The shared resources that one owner holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    pub sessions: u64,
    /// Bytes of the outcomes that its sessions keep.
    pub session_bytes: u64,
    /// Leases, and keys with a time to live.
    pub leases: u64,
    pub schedules: u64,
    /// Names whose present component it deployed.
    pub names: u64,
    /// Unfinished uploads.
    pub uploads: u64,
    /// Prepared cross-shard transactions.
    pub prepares: u64,
    /// Open read views on the leader.
    pub views: u64,
}

/// An alias and its component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentInfo {
    pub name: Name,
    pub component: ComponentHash,
    /// The size in bytes.
    pub bytes: u64,
    /// Entry time of the upload.
    pub uploaded: Timestamp,
    /// The component of the canary, and its share of a hundred.
    pub canary: Option<(ComponentHash, u8)>,
}

/// The present state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub node: NodeId,
    /// The node's replicas, in order of shards.
    pub shards: Vec<ReplicaStatus>,
    /// The profiles that the node's program knows.
    pub profiles: Vec<ProfileId>,
    /// The node's replica of the system group.
    pub system: Option<Box<ReplicaStatus>>,
    /// Milliseconds by which the node's clock is ahead of most nodes; 0 while they agree.
    pub clock_ahead_ms: i64,
    /// True if the Raft logs are longer than their bound.
    pub is_log_full: bool,
}

/// The present state of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    pub shard: ShardId,
    /// Raft's term.
    pub term: u64,
    /// The leader, as far as this replica knows.
    pub leader: Option<NodeId>,
    /// The first entry that the log still has; earlier ones are only in a snapshot.
    pub first: LogIndex,
    /// Last entry in the log.
    pub last: LogIndex,
    /// Last entry applied.
    pub applied: LogIndex,
    /// Last entry in the latest snapshot.
    pub snapshot: LogIndex,
    /// Revision after `applied`.
    pub revision: Revision,
    /// Digest after `applied`.
    pub digest: Digest,
    /// Keys stored.
    pub keys: u64,
    /// The reason for which the replica has stopped, or does not run yet.
    pub failed: Option<String>,
    /// The reason for which the shard needs attention although the replica goes on: its state
    /// differs from another replica's.
    pub warning: Option<String>,
    /// The nodes with a replica, as far as this one knows, and whether each votes.
    pub replicas: Vec<(NodeId, bool)>,
    /// Bytes of the state's file and of the file with its latest batches; without memory and the
    /// log.
    pub bytes: u64,
    /// Entries applied per second, over the last few seconds; rounded down.
    pub rate: u64,
    /// The bytes received and the bytes in all of a snapshot that arrives here.
    pub receiving: Option<(u64, u64)>,
    /// The profile of the shard's functions after `applied`.
    pub profile: ProfileId,
    /// The last entry that the replica once acknowledged, while its log ends before that entry.
    /// Until then the replica does not vote.
    pub lost_up_to: Option<LogIndex>,
    /// Milliseconds by which the shard's entry time is ahead of the node's clock.
    pub time_ahead_ms: u64,
}

/// The room that a node takes on its disk, in bytes, for all its replicas together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUse {
    /// Entries in the log.
    pub log: u64,
    /// The bound on `log`.
    pub log_max: u64,
    /// The log's file.
    pub log_file: u64,
    /// Stored rows, and the pages that they fill in part.
    pub states: u64,
    /// The files of the states, with their write-ahead logs.
    pub state_files: u64,
    /// The files of the snapshots.
    pub snapshots: u64,
}

/// Leases of a shard, in order of ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasePage {
    /// Not before the time of anything that was committed when the page was asked for.
    pub time: Timestamp,
    pub leases: Vec<LeaseImage>,
    /// True if more leases follow.
    pub more: bool,
}

/// A part of a component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentPart {
    /// Bytes of the whole.
    pub total: u64,
    pub bytes: Bytes,
}

/// The budget of a prefix and its use on one node, since the node started or the budget changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BudgetUsage {
    pub prefix: Pattern,
    /// Units of work in a second: see [`crate::access::Principal::budget`].
    pub budget: u32,
    pub requests: u64,
    pub units: u64,
    /// Requests that came when the budget was used up.
    pub over_budget: u64,
}

/// The use that a client has made of one node, since the node started or the client's permissions changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientUsage {
    pub key: Caller,
    pub requests: u64,
    /// Units of work: see [`crate::access::Principal::budget`].
    pub units: u64,
    /// The open connections of the principal.
    pub connections: u64,
    /// Requests for which the client lacked a permission.
    pub denied: u64,
    /// Requests that came when the budget was used up.
    pub over_budget: u64,
}
