//! [`Request`]: a question of a client or a node to a node, on `aspen/client/1`.
//!
//! Serialized like `command.rs`. Leaves out Raft's own messages (`aspen-node`).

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

/// The newest version of the protocol that this binary knows.
pub const PROTOCOL_VERSION: u32 = 1;

/// A request to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Get the nodes of the cluster and the leaders.
    Cluster,
    /// Get the present state of this node and its replicas.
    Status,
    /// Change the placement map. Leader of the system group only.
    Place(PlacementChange),
    /// Propose a command. Leader only.
    Write {
        shard: ShardId,
        /// Makes a repeat harmless; `None` only for [`Command::OpenSession`].
        request: Option<RequestId>,
        command: Command,
    },
    /// Read keys at one revision. All keys live on `shard`.
    Get {
        shard: ShardId,
        /// The keys, at most [`crate::limits::TXN_OPS_MAX`].
        keys: Vec<Key>,
        /// The reads that must hold at that revision. If one does not, the answer is the outcome of
        /// a transaction with these reads.
        reads: Vec<Read>,
        /// The bound on the age of the answer.
        consistency: Consistency,
    },
    /// Read one page of a range.
    Scan(ScanRequest),
    /// Open a view of all shards that the range may have keys on, at one moment. Leader of `shard`
    /// only. The view ends when a client closes it, when nobody used it for a while, and with its
    /// node.
    OpenView {
        /// The one shard that the range lies on; else shard 0.
        shard: ShardId,
        /// The range to be read.
        range: KeyRange,
    },
    /// Close this node's part of a view.
    CloseView { view: ViewId },
    /// Do a transaction across shards. Leader of `shard` only.
    Across {
        /// The coordinator's shard: one of the shards that the transaction touches.
        shard: ShardId,
        /// Makes a repeat harmless; of a session on that shard.
        request: RequestId,
        transact: Transact,
    },
    /// Call a function that may touch keys of any shard. Leader of `shard` only.
    CallAcross {
        /// The coordinator's shard: that of the call's key.
        shard: ShardId,
        /// Makes a repeat harmless; of a session on that shard.
        request: RequestId,
        call: Call,
    },
    /// Run a function and change nothing.
    Query(Query),
    /// List the aliases and their components. Leader only.
    Components,
    /// List the functions of a component. Leader only.
    Describe { component: ComponentRef },
    /// List the components that an alias points to and pointed to. Leader only.
    History {
        /// The name of the alias.
        name: Name,
    },
    /// List the notes of calls that logged something, or faulted. Leader of `shard` only.
    Notes {
        shard: ShardId,
        /// Only notes of later entries.
        after: LogIndex,
        /// Only notes of calls by this name, or of this component.
        of: Option<ComponentRef>,
    },
    /// List the figures of each function. Leader of `shard` only.
    Statistics { shard: ShardId },
    /// Change the profile of a shard's functions. All its replicas must know the new one. Leader of
    /// `shard` only.
    SwitchProfile { shard: ShardId, profile: ProfileId },
    /// Get the present state of a lease. Leader only.
    Lease { shard: ShardId, lease: LeaseId },
    /// List the schedules of a shard. Leader of `shard` only.
    Schedules { shard: ShardId },
    /// Let every replica hash its state as of one entry. Leader of `shard` only.
    Verify { shard: ShardId },
    /// Get the hash of this node's replica, or the progress of the hash.
    Verified {
        shard: ShardId,
        /// The entry, from the answer to `Verify`.
        index: LogIndex,
    },
    /// Get the note of one call, for its caller; none if the call said nothing, or is forgotten. Leader of
    /// `shard` only.
    Note { shard: ShardId, request: RequestId },
    /// Get the room that this node takes on its disk.
    Disk,
    /// Read the change log of a shard, and wait for changes if there are none.
    Changes(ChangesRequest),
    /// Get the extent of a shard's change log. Leader of `shard` only.
    ChangeLog { shard: ShardId },
    /// Open a view of the keys of `range` on a shard as they were at a moment. Leader of `shard` only. The view ends as
    /// one of [`Request::OpenView`] does.
    OpenPast { shard: ShardId, range: KeyRange, at: At },
    /// Run a function and change nothing, on its shard as it was at a moment. Leader only.
    QueryPast { query: Query, at: At },
    /// Wait until every change of `range` on a shard is applied whose commit time is not after `time`. Leader of `shard`
    /// only.
    Passed { shard: ShardId, range: KeyRange, time: Timestamp },
    /// List leases of a shard: those with higher ids. Leader of `shard` only.
    Leases { shard: ShardId, after: LeaseId },
    /// Get a part of a component, from this byte on. Leader of shard 0 only.
    Component { component: ComponentHash, offset: u64 },
    /// Make the call that made a revision again, with its component and with this one, and change nothing. Leader of
    /// `shard` only.
    Rehearse { shard: ShardId, revision: Revision, component: ComponentHash },
    /// Get the access list; a client that is no administrator gets its own part.
    Access,
    /// Change the access list. Any node.
    ChangeAccess(AccessChange),
    /// Get the use that each client has made of this node.
    Usage,
    /// Get the figures of this node, for monitoring.
    Metrics,
    /// List the quotas of a shard, with their use. Leader of `shard` only.
    Quotas { shard: ShardId },
    /// Keep a publisher's signature of a component. Any node.
    AddSignature { name: Name, signature: Box<Signature> },
    /// Read a page of the audit log: events with a higher number than `after`. Any node.
    Audit { kind: AuditKind, after: u64 },
    /// Get a time that is no earlier than any commit of a shard so far. Leader of `shard` only.
    Time { shard: ShardId },
    /// Add a node whose binary knows the protocol up to `version`. Only an administrator may
    /// omit the proof.
    Join { address: String, version: u32, proof: Option<JoinProof> },
    /// Bound the units of work that each node does in a second for the keys of a prefix; `None` removes the bound. Any node.
    SetBudget { prefix: Pattern, units: Option<NonZeroU32> },
    /// Get the budgets of prefixes, with their use on this node.
    Budgets,
    /// Get the changes of a shard's catalog log that are later than `after`. Leader of `shard` only.
    CatalogLog { shard: ShardId, after: Timestamp },
    /// Get the access policy. Any node.
    Policy,
    /// List the resources that each owner holds on a shard. Leader of `shard` only.
    Holdings { shard: ShardId },
}

/// Shows that the holder of a node's key asks to join.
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
            | Request::CallAcross { call, .. } => Some(call),
            Request::Query(query) | Request::QueryPast { query, .. } => Some(&query.call),
            _ => None,
        }
    }

    /// Returns the transaction of the request.
    pub fn transact(&self) -> Option<&Transact> {
        match self {
            Request::Write { command: Command::Transact(transact), .. }
            | Request::Across { transact, .. } => Some(transact),
            _ => None,
        }
    }

    /// Returns the shard that the request names, if it names one.
    pub fn shard(&self) -> Option<ShardId> {
        match self {
            Request::Write { shard, .. } | Request::Get { shard, .. } => Some(*shard),
            Request::Scan(ScanRequest { shard, .. }) => Some(*shard),
            Request::Lease { shard, .. } | Request::Leases { shard, .. } => Some(*shard),
            Request::Across { shard, .. } | Request::CallAcross { shard, .. } => Some(*shard),
            Request::OpenView { shard, .. } | Request::OpenPast { shard, .. } => Some(*shard),
            Request::Passed { shard, .. } | Request::Rehearse { shard, .. } => Some(*shard),
            Request::Query(Query { shard, .. }) => Some(*shard),
            Request::QueryPast { query, .. } => Some(query.shard),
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

/// A moment in the past of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum At {
    /// After the changes of this revision: of one shard, for each has revisions of its own.
    Revision(Revision),
    /// After all changes up to this commit time. On several shards this is one moment: whole transactions, each with
    /// all that it depends on.
    Time(Timestamp),
}

/// A question for the change sets of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesRequest {
    pub shard: ShardId,
    pub from: ChangesFrom,
    /// Only changes of these keys.
    pub range: KeyRange,
    /// Leave out the values after the changes.
    pub keys_only: bool,
    /// Give the records before the changes too.
    pub before: bool,
    /// Bytes of change sets wanted; at most [`crate::limits::CHANGES_PAGE_BYTES`] are given, but always one set.
    pub bytes: u32,
    /// Milliseconds to wait if there is no change; at most [`crate::limits::CHANGES_WAIT_MS_MAX`].
    pub wait_ms: u32,
    /// The bound on the age of the state that the answer tells of.
    pub consistency: Consistency,
}

/// The place in the change log of a shard at which to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangesFrom {
    /// After the present revision.
    Now,
    /// At the oldest change set that is kept.
    Start,
    /// After this revision.
    After(Revision),
    /// After the last change set of this time or an earlier one.
    Time(Timestamp),
}

/// A call that changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// The shard of the call's key.
    pub shard: ShardId,
    /// The call; its reads must be empty.
    pub call: Call,
    /// The bound on the age of the state that the call runs on.
    pub consistency: Consistency,
    /// True: the function may write. Nothing of it is kept, and the answer tells all that the
    /// function did. False: a function that writes is refused.
    pub dry_run: bool,
}

/// The bound on the age of the answer to a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The answer has every write that was acknowledged before the read was asked for. Leader only.
    #[default]
    Linearizable,
    /// The answer has every write that was acknowledged up to this many milliseconds before. Any
    /// node with a replica of the shard answers, often without a message to another node.
    Stale {
        /// The bound, by the clock of the node that answers.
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
    /// Leave the values out.
    pub keys_only: bool,
    /// The number of items wanted; at most [`crate::limits::SCAN_ENTRIES_MAX`] are given.
    pub limit: u32,
    /// Bytes of keys and values wanted; at most [`crate::limits::SCAN_PAGE_BYTES`] are given, but
    /// always one entry.
    pub bytes: u32,
    /// As in [`Request::Get`].
    pub reads: Vec<Read>,
    /// The bound on the age of the answer.
    pub consistency: Consistency,
    /// The view to read from, which the node holds. With a view, `reads` must be empty and
    /// `consistency` has no meaning.
    pub view: Option<ViewId>,
}
