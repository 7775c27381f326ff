//! Responses that describe the placement map, nodes, replicas, views, leases and components.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use aspen_core::change::ChangeSet;
use aspen_core::digest::Digest;
use aspen_core::entry::QueryReply;
use aspen_core::ids::{
    Caller, CatalogVersion, ComponentHash, LeaseId, LogIndex, Name, NodeId, Owner, ProfileId,
    Revision, ShardId, Timestamp, ViewId,
};
use aspen_core::key::{Key, Pattern};
use aspen_core::placement::{Placement, ShardLayout};
use aspen_core::state::{LeaseImage, Resharding};

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterInfo {
    pub cluster: u128,
    /// The number of shards.
    pub shards: u16,
    /// The responding node.
    pub node: NodeId,
    /// The epoch of the placement map, or 0 if the cluster is new and has no map yet.
    pub epoch: u64,
    /// The placement map.
    pub placement: Placement,
    /// The last known leader of each shard, in shard order. The responding node knows only the
    /// leaders of shards that it replicates.
    pub leaders: Vec<Option<NodeId>>,
}

/// An open view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewInfo {
    pub view: ViewId,
    /// For each shard, the address (`hex@host:port`) of the node that holds the view.
    pub parts: Vec<(ShardId, String)>,
}

/// The current state of a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseInfo {
    pub lease: LeaseId,
    /// The full TTL in milliseconds.
    pub ttl_ms: u64,
    /// The remaining TTL in milliseconds, according to the leader's clock. If it is 0, the lease
    /// expires when the next entry is applied.
    pub left_ms: u64,
    /// The attached keys, in order.
    pub keys: Vec<Key>,
    pub owner: Owner,
}

/// The shared resources that one owner holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    pub sessions: u64,
    /// Total size in bytes of the outcomes retained by the owner's sessions.
    pub session_bytes: u64,
    /// Number of leases, including one for each key with a TTL.
    pub leases: u64,
    pub timers: u64,
    /// Number of aliases whose current component was deployed by the owner.
    pub names: u64,
    /// Number of unfinished uploads.
    pub uploads: u64,
    /// Number of prepared cross-shard transactions.
    pub prepares: u64,
    /// Number of open read views on the leader.
    pub views: u64,
    /// Number of running schema change jobs.
    pub jobs: u64,
}

/// A shard of the current layout that has not installed a version of the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaggingShard {
    pub shard: ShardId,
    /// False if the shard has no leader with a quorum. Otherwise it is working on the version.
    pub is_available: bool,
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
    /// The canary component and the percentage of key tags routed to it.
    pub canary: Option<(ComponentHash, u8)>,
}

/// The current state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub node: NodeId,
    /// The node's replicas, in shard order.
    pub shards: Vec<ReplicaStatus>,
    /// The profiles that the node's binary supports.
    pub profiles: Vec<ProfileId>,
    /// The node's replica of the system group.
    pub system: Option<Box<ReplicaStatus>>,
    /// The offset of the node's clock from the cluster median, in milliseconds; positive if it is
    /// ahead, and 0 if it is within the tolerated skew.
    pub clock_ahead_ms: i64,
    /// True if the Raft logs exceed their size limit.
    pub is_log_full: bool,
    /// How the node reaches the other members.
    pub paths: NodePaths,
    pub timing: Box<TimingStatus>,
    pub space: Box<SpaceStatus>,
}

/// A node's Raft timeouts, and the round-trip times from which they are derived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimingStatus {
    /// The round-trip time that the timeouts allow for, in milliseconds.
    pub round_trip_ms: u64,
    /// How long a leader waits for the response to a heartbeat, in milliseconds.
    pub heartbeat_ms: u64,
    /// The longest that a follower waits for a silent leader before campaigning, in milliseconds.
    pub election_ms: u64,
    /// True if the round-trip time is configured instead of measured.
    pub is_fixed: bool,
    /// The measured round-trip time to each peer that responds, in milliseconds.
    pub peers: Vec<(NodeId, u64)>,
}

/// The network paths from a node to the members that it is connected to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePaths {
    /// The members reached over UDP, possibly after hole punching.
    pub direct: Vec<NodeId>,
    /// The members reached through the relay.
    pub relayed: Vec<NodeId>,
    /// The failure, if the node has a relay but is not connected to it.
    pub relay_error: Option<String>,
}

/// The current state of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    pub shard: ShardId,
    /// The current Raft term.
    pub term: u64,
    /// The leader, as far as this replica knows.
    pub leader: Option<NodeId>,
    /// The index of the first entry still in the log; earlier entries have been replaced by a
    /// snapshot.
    pub first: LogIndex,
    /// The index of the last entry in the log.
    pub last: LogIndex,
    /// The index of the last entry applied.
    pub applied: LogIndex,
    /// The index of the last entry in the latest snapshot.
    pub snapshot: LogIndex,
    /// The shard's revision as of the last applied entry.
    pub revision: Revision,
    /// The digest as of the last applied entry.
    pub digest: Digest,
    /// Number of keys stored.
    pub keys: u64,
    /// Why the replica has stopped or has not started yet.
    pub failed: Option<String>,
    /// Set if the replica is still running but its state has diverged from another replica's.
    pub warning: Option<String>,
    /// The shard's members as known to this replica, and whether each is a voter.
    pub replicas: Vec<(NodeId, bool)>,
    /// The combined size of the state file, its write-ahead log, the change log segments and the
    /// unflushed writes, in bytes. Excludes the Raft log.
    pub bytes: u64,
    /// The estimated memory of the replicated state that cannot be evicted, in bytes: sessions and
    /// their outcomes, leases and their keys, locks, decisions and quotas. Excludes memtables.
    pub resident_bytes: u64,
    /// Number of entries applied per second, over the last few seconds; rounded down.
    pub rate: u64,
    /// For an incoming snapshot, the number of bytes received so far and the total size.
    pub receiving: Option<(u64, u64)>,
    /// The shard's function profile as of the last applied entry.
    pub profile: ProfileId,
    /// The version of the catalog that the replica has installed.
    pub catalog: CatalogVersion,
    /// Number of milliseconds for which the replica, as leader, has tried to install a later one.
    pub installing_ms: u64,
    /// The last entry that the replica acknowledged, if its log has since lost that entry. The
    /// replica cannot lead until it catches up.
    pub lost_up_to: Option<LogIndex>,
    /// Number of milliseconds by which the shard's entry time is ahead of the node's clock.
    pub time_ahead_ms: u64,
}

/// A node's disk usage in bytes, summed over its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUse {
    /// The size of the Raft log entries.
    pub log: u64,
    /// The size limit for `log`.
    pub log_max: u64,
    /// The size of the Raft log files.
    pub log_file: u64,
    /// The size of the stored rows, including partially filled pages, plus the size of the change
    /// logs and of the unflushed writes.
    pub states: u64,
    /// The size of the state files, their write-ahead logs, and the change log segments.
    pub state_files: u64,
    /// The size of the snapshot files.
    pub snapshots: u64,
    pub space: SpaceStatus,
}

/// The capacity of a node's disk in bytes. All sizes are zero if it cannot be measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceStatus {
    pub total: u64,
    pub free: u64,
    /// The free space that the node needs for maintenance. Below it, the space alarm is raised.
    /// The reserve is larger while the alarm is raised, so that the alarm does not flap.
    pub reserve: u64,
    /// The free space with which the node can rewrite any shard's files to reclaim space, or 0 if
    /// no such step is waiting for space.
    pub needed: u64,
    /// True if the space alarm is raised, so the node's shards refuse writes that add data.
    pub is_alarmed: bool,
}

/// A page of a shard's leases, ordered by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasePage {
    /// A timestamp no earlier than that of any commit that preceded the request.
    pub time: Timestamp,
    pub leases: Vec<LeaseImage>,
    /// True if more leases follow.
    pub more: bool,
    /// The shard's revision.
    pub revision: Revision,
    /// The highest lease number that the shard has used. That lease may have ended.
    pub last_lease: LeaseId,
}

/// A part of a component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentPart {
    /// The size of the complete component in bytes.
    pub total: u64,
    pub bytes: Bytes,
}

/// The budget of a prefix and its use on one node, since the node started or the budget changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BudgetUsage {
    pub prefix: Pattern,
    /// The rate limit in work units per second; see [`aspen_core::access::Principal::budget`].
    pub budget: u32,
    pub requests: u64,
    pub units: u64,
    /// Number of requests received while the budget was exhausted.
    pub over_budget: u64,
}

/// A client's usage on one node since the node started or the client's permissions changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientUsage {
    pub key: Caller,
    pub requests: u64,
    /// Number of work units consumed; see [`aspen_core::access::Principal::budget`].
    pub units: u64,
    /// Number of connections that the principal has open.
    pub connections: u64,
    /// Number of requests denied for a missing permission.
    pub denied: u64,
    /// Number of requests received while the budget was exhausted.
    pub over_budget: u64,
}

/// One page of the change log of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesPage {
    /// The change sets that affect the requested range, oldest first.
    pub sets: Vec<ChangeSet>,
    /// The revision after which the page begins.
    pub after: Revision,
    /// The page is complete through this revision; the next page starts after it.
    pub through: Revision,
    /// True if the shard already has revisions beyond this page.
    pub more: bool,
    /// Set if the request's layout has ended on this shard. No changes follow under that layout.
    pub next_layout: Option<ShardLayout>,
}

/// The result of replaying a historical call without side effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedCall {
    /// The result with the original component.
    pub was: QueryReply,
    /// The result with the replacement component.
    pub now: QueryReply,
}

/// A shard's size, and its progress in a reshard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReshardStatus {
    /// The number of stored keys, including hidden ones.
    pub keys: u64,
    /// The approximate size of the records on disk, in bytes.
    pub bytes: u64,
    /// The part of `bytes` that every shard has a copy of: the catalog, its components and the
    /// replicated tables. Only shard 0 reports it, and only for a plan.
    pub shared_bytes: u64,
    /// The number of leases, including one for each key with a TTL.
    pub leases: u64,
    /// A lease whose keys the plan would put on different shards.
    pub split_lease: Option<LeaseId>,
    pub progress: Resharding,
}

impl ReshardStatus {
    /// Explains why a [`Self::split_lease`] prevents a reshard.
    pub fn split_lease_message(lease: LeaseId) -> String {
        format!(
            "the keys of lease {lease} would be on different shards: give them a common {{tag}} or \
             separate leases (see `aspen lease show {lease}`)"
        )
    }
}
