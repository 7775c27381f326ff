//! [`Request`]: a request to a node from a client or another node, over `aspen/client/1`.
//!
//! Serialized like `command.rs`. Out of scope: Raft messages (`aspen-node`).

use std::num::NonZeroU32;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::{AccessChange, AuditKind, Signature};
use crate::function::Call;
use crate::ids::{
    Caller, ComponentHash, ComponentRef, LeaseId, LogIndex, Name, ProfileId, RequestId, Revision,
    ShardId, Timestamp, ViewId,
};
use crate::key::{Key, KeyRange, Pattern};
use crate::placement::PlacementChange;
use crate::protocol::command::Command;
use crate::state::NewSchedule;
use crate::transaction::{Read, Transact};

/// The newest protocol version that this binary supports.
pub const PROTOCOL_VERSION: u32 = 1;

/// A request to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Get the nodes of the cluster and the leaders.
    Cluster,
    /// Get the current state of this node and its replicas.
    Status,
    /// Change the placement map. Leader of the system group only.
    Place(PlacementChange),
    /// Propose a command. Leader only.
    Write {
        shard: ShardId,
        /// Deduplicates retries; `None` only for [`Command::OpenSession`].
        request: Option<RequestId>,
        command: Command,
    },
    /// Read keys at one revision. All keys live on `shard`.
    Get {
        shard: ShardId,
        /// The keys, at most [`crate::limits::TXN_OPS_MAX`].
        keys: Vec<Key>,
        /// Reads to validate at that revision. If one fails, the response is the outcome of a
        /// transaction with these reads.
        reads: Vec<Read>,
        /// The staleness bound.
        consistency: Consistency,
    },
    /// Read one page of a range.
    Scan(ScanRequest),
    /// Open a consistent view of all shards that the range may span. Leader of `shard` only. The
    /// view lasts until a client closes it, it times out while idle, or its node stops.
    OpenView {
        /// The shard that holds the entire range, or else shard 0.
        shard: ShardId,
        /// The range to be read.
        range: KeyRange,
    },
    /// Close this node's part of a view.
    CloseView { view: ViewId },
    /// Run a cross-shard transaction. Leader of `shard` only.
    CrossShard {
        /// The coordinator's shard: one of the shards that the transaction touches.
        shard: ShardId,
        /// Deduplicates retries; must belong to a session on that shard.
        request: RequestId,
        transact: Transact,
    },
    /// Call a function that may touch keys of any shard. Leader of `shard` only.
    CrossShardCall {
        /// The coordinator's shard, which holds the call's key.
        shard: ShardId,
        /// Deduplicates retries; must belong to a session on that shard.
        request: RequestId,
        call: Call,
    },
    /// Run a function without side effects.
    Query(Query),
    /// List the aliases and their components. Leader only.
    Components,
    /// List the functions of a component. Leader only.
    Describe { component: ComponentRef },
    /// List an alias's current and previous components. Leader only.
    History {
        /// The name of the alias.
        name: Name,
    },
    /// List the logs of calls that logged output or faulted. Leader of `shard` only.
    Notes {
        shard: ShardId,
        /// Only include entries after this index.
        after: LogIndex,
        /// Only include calls to this alias or component.
        of: Option<ComponentRef>,
    },
    /// List per-function statistics. Leader of `shard` only.
    Statistics { shard: ShardId },
    /// Change a shard's function profile. All replicas must support it. Leader of `shard` only.
    SwitchProfile { shard: ShardId, profile: ProfileId },
    /// Get the current state of a lease. Leader only.
    Lease { shard: ShardId, lease: LeaseId },
    /// List the schedules of a shard. Leader of `shard` only.
    Schedules { shard: ShardId },
    /// Have every replica hash its state as of the same entry. Leader of `shard` only.
    Verify { shard: ShardId },
    /// Get the hash of this node's replica, or the progress of the hash.
    Verified {
        shard: ShardId,
        /// The log index returned by `Verify`.
        index: LogIndex,
    },
    /// Get the log of one of the caller's own calls, unless it logged nothing or has been evicted.
    /// Leader of `shard` only.
    Note { shard: ShardId, request: RequestId },
    /// Get this node's disk usage.
    Disk,
    /// Read the change log of a shard, and wait for changes if there are none.
    Changes(ChangesRequest),
    /// Get the extent of a shard's change log. Leader of `shard` only.
    ChangeLog { shard: ShardId },
    /// Open a historical view of `range` on a shard. Leader of `shard` only. The view has the same
    /// lifetime as one from [`Request::OpenView`].
    OpenHistorical { shard: ShardId, range: KeyRange, at: At },
    /// Run a function against a historical state of its shard, without side effects. Leader only.
    QueryHistorical { query: Query, at: At },
    /// Wait until a shard has applied every change to `range` committed at or before `time`. Leader
    /// of `shard` only.
    Passed { shard: ShardId, range: KeyRange, time: Timestamp },
    /// List a shard's leases with ids greater than `after`. Leader of `shard` only.
    Leases { shard: ShardId, after: LeaseId },
    /// Get part of a component, starting at byte `offset`. Leader of shard 0 only.
    Component { component: ComponentHash, offset: u64 },
    /// Replay the call that produced `revision` with both its original component and this one,
    /// without side effects. Leader of `shard` only.
    ReplayCall { shard: ShardId, revision: Revision, component: ComponentHash },
    /// Get the access list; non-administrators see only their own part.
    Access,
    /// Change the access list. Any node.
    ChangeAccess(AccessChange),
    /// Get per-client usage on this node.
    Usage,
    /// Get this node's metrics.
    Metrics,
    /// List a shard's quotas and their usage. Leader of `shard` only.
    Quotas { shard: ShardId },
    /// Store a publisher's signature for a component. Any node.
    AddSignature { name: Name, signature: Box<Signature> },
    /// Read a page of the audit log: events with a higher number than `after`. Any node.
    Audit { kind: AuditKind, after: u64 },
    /// Get a time that is no earlier than any commit of a shard so far. Leader of `shard` only.
    Time { shard: ShardId },
    /// Add a node that supports protocol versions up to `version`. Only an administrator may omit
    /// the proof.
    Join { address: String, version: u32, proof: Option<JoinProof> },
    /// Limit the work units per second that each node spends on a key prefix; `None` removes the
    /// limit. Any node.
    SetBudget { prefix: Pattern, units: Option<NonZeroU32> },
    /// Get the prefix budgets and their usage on this node.
    Budgets,
    /// Get the changes of a shard's catalog log that are later than `after`. Leader of `shard`
    /// only.
    CatalogLog { shard: ShardId, after: Timestamp },
    /// Get the access policy. Any node.
    Policy,
    /// List the resources that each owner holds on a shard. Leader of `shard` only.
    Holdings { shard: ShardId },
}

/// Proof that a join request comes from the holder of the node's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinProof {
    /// The key of the ticket in the node's directory: an administrator while the node is a member.
    pub operator: Caller,
    /// The node's Ed25519 signature (RFC 8032) of [`JoinProof::message`].
    pub signature: Bytes,
}

impl JoinProof {
    /// Returns the text that the node signs.
    pub fn message(cluster: u128, address: &str, operator: Caller) -> String {
        format!("aspen join 1 {cluster:032x} {address} {operator}")
    }
}

impl Request {
    /// Returns the call that the request makes or schedules.
    pub fn call(&self) -> Option<&Call> {
        match self {
            Request::Write { command: Command::Call(call), .. }
            | Request::Write { command: Command::Schedule(NewSchedule { call, .. }), .. }
            | Request::CrossShardCall { call, .. } => Some(call),
            Request::Query(query) | Request::QueryHistorical { query, .. } => Some(&query.call),
            _ => None,
        }
    }

    /// Returns the transaction of the request.
    pub fn transact(&self) -> Option<&Transact> {
        match self {
            Request::Write { command: Command::Transact(transact), .. }
            | Request::CrossShard { transact, .. } => Some(transact),
            _ => None,
        }
    }

    /// Returns the shard that the request names, if it names one.
    pub fn shard(&self) -> Option<ShardId> {
        match self {
            Request::Write { shard, .. } | Request::Get { shard, .. } => Some(*shard),
            Request::Scan(ScanRequest { shard, .. }) => Some(*shard),
            Request::Lease { shard, .. } | Request::Leases { shard, .. } => Some(*shard),
            Request::CrossShard { shard, .. } | Request::CrossShardCall { shard, .. } => {
                Some(*shard)
            }
            Request::OpenView { shard, .. } | Request::OpenHistorical { shard, .. } => Some(*shard),
            Request::Passed { shard, .. } | Request::ReplayCall { shard, .. } => Some(*shard),
            Request::Query(Query { shard, .. }) => Some(*shard),
            Request::QueryHistorical { query, .. } => Some(query.shard),
            Request::Changes(ChangesRequest { shard, .. }) => Some(*shard),
            Request::Notes { shard, .. } | Request::Note { shard, .. } => Some(*shard),
            Request::Statistics { shard } | Request::ChangeLog { shard } => Some(*shard),
            Request::Schedules { shard } | Request::SwitchProfile { shard, .. } => Some(*shard),
            Request::Verify { shard } | Request::Verified { shard, .. } => Some(*shard),
            Request::Quotas { shard } | Request::Time { shard } => Some(*shard),
            Request::CatalogLog { shard, .. } | Request::Holdings { shard } => Some(*shard),
            Request::CloseView { .. } | Request::AddSignature { .. } | Request::Audit { .. } => {
                None
            }
            Request::Cluster | Request::Status | Request::Disk | Request::Place(_) => None,
            Request::Join { .. } | Request::SetBudget { .. } | Request::Budgets => None,
            Request::Components | Request::Describe { .. } | Request::History { .. } => None,
            Request::Component { .. }
            | Request::Access
            | Request::Policy
            | Request::ChangeAccess(_)
            | Request::Usage
            | Request::Metrics => None,
        }
    }
}

/// A point in a shard's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum At {
    /// Just after this revision. Applies to one shard only, because revisions are per shard.
    Revision(Revision),
    /// After all changes up to this commit time. The result is consistent across shards: it
    /// contains only complete transactions and all their dependencies.
    Time(Timestamp),
}

/// A request for a shard's change sets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesRequest {
    pub shard: ShardId,
    pub from: ChangesFrom,
    /// Only include changes to these keys.
    pub range: KeyRange,
    /// Omit the new values.
    pub keys_only: bool,
    /// Include the previous records.
    pub before: bool,
    /// The page size in bytes, capped at [`crate::limits::CHANGES_PAGE_BYTES`]. A page always fits
    /// at least one change set.
    pub bytes: u32,
    /// Milliseconds to wait if there is no change; at most [`crate::limits::CHANGES_WAIT_MS_MAX`].
    pub wait_ms: u32,
    /// The staleness bound.
    pub consistency: Consistency,
}

/// A starting position in a shard's change log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangesFrom {
    /// After the current revision.
    Now,
    /// At the oldest retained change set.
    Start,
    /// After this revision.
    After(Revision),
    /// After the last change set committed at or before this time.
    Time(Timestamp),
}

/// A call without side effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// The shard of the call's key.
    pub shard: ShardId,
    /// The call; its reads must be empty.
    pub call: Call,
    /// The staleness bound.
    pub consistency: Consistency,
    /// If true, writes are allowed but discarded, and the response reports everything that the
    /// function did. If false, a function that writes is rejected.
    pub dry_run: bool,
}

/// The staleness bound of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The read sees every write acknowledged before it started. Leader only.
    #[default]
    Linearizable,
    /// The read sees every write acknowledged at least `max_age_ms` earlier. Any replica can serve
    /// it, often without contacting another node.
    Stale {
        /// The bound, measured on the serving node's clock.
        max_age_ms: u64,
    },
}

/// One page of a range on one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    pub shard: ShardId,
    pub range: KeyRange,
    /// From the last key to the first.
    pub reverse: bool,
    /// Omit the values.
    pub keys_only: bool,
    /// The maximum number of items, capped at [`crate::limits::SCAN_ENTRIES_MAX`].
    pub limit: u32,
    /// The page size in key and value bytes, capped at [`crate::limits::SCAN_PAGE_BYTES`]. A page
    /// always fits at least one entry.
    pub bytes: u32,
    /// As in [`Request::Get`].
    pub reads: Vec<Read>,
    /// The staleness bound.
    pub consistency: Consistency,
    /// A view on this node to read from. If set, `reads` must be empty and `consistency` is
    /// ignored.
    pub view: Option<ViewId>,
}
