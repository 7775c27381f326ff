//! [`Response`]: a node's reply to a [`crate::protocol::Request`].
//!
//! Each node serves the requests that it can. A follower rejects leader-only requests with
//! [`ErrorReply::NotLeader`] and the leader's address. Serialized like `command.rs`.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::{AccessList, AuditEvent, Permission, Policy};
use crate::function::{CallNote, FunctionStatistics, Manifest};
use crate::ids::{Caller, LogIndex, Name, NodeId, Owner, Revision, Timestamp, TxnId, Version};
use crate::key::Key;
use crate::protocol::info::{
    BudgetUsage, ClientUsage, ClusterInfo, ComponentInfo, ComponentPart, DiskUse, Holdings,
    LeaseInfo, LeasePage, NodeStatus, ViewInfo,
};
use crate::protocol::metrics::NodeMetrics;
use crate::protocol::outcome::Outcome;
use crate::protocol::page::{ChangesPage, Page};
use crate::refusal::Refusal;
use crate::state::{CatalogChange, ChangeLogStatus, Quota, Schedule, Verification};
use crate::transaction::WriteOp;
use crate::view::{Alias, Record};

/// A response from a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The request failed.
    Error(ErrorReply),
    /// Reply to `Cluster`.
    Cluster(ClusterInfo),
    /// Reply to `Status`.
    Status(NodeStatus),
    /// Reply to `Place`: the map is updated; replicas move in the background.
    Placed {
        /// The epoch of the map.
        epoch: u64,
        /// For `AddNode`, the id of the new node.
        node: Option<NodeId>,
    },
    /// Reply to `Write`: the encoded [`crate::protocol::Outcome`]. Also returned for `Get` and
    /// `Scan` if their reads fail validation.
    Outcome(Bytes),
    /// Reply to `Get`: one per key, in order.
    Records {
        /// The revision that the records were read at.
        revision: Revision,
        /// The records; `None` for an absent key.
        records: Vec<Option<Record>>,
    },
    /// Reply to `Scan`.
    Page(Page),
    /// Reply to `OpenView`.
    View(ViewInfo),
    /// Reply to `CloseView`.
    ViewClosed,
    /// Reply to `Query`.
    Query(QueryReply),
    /// Reply to `Components`.
    Components(Vec<ComponentInfo>),
    /// Reply to `Describe`.
    Manifest(Manifest),
    /// Reply to `History`.
    History(Alias),
    /// Reply to `Notes` and `Note`: the retained call logs, oldest first.
    Notes(Vec<CallNote>),
    /// Reply to `Statistics`.
    Statistics(Vec<FunctionStatistics>),
    /// Reply to `SwitchProfile`.
    ProfileSwitched,
    /// Reply to `Lease`; `None` if there is none.
    Lease(Option<LeaseInfo>),
    /// Reply to `Schedules`: ordered by name.
    Schedules(Vec<(Name, Schedule)>),
    /// Reply to `Verify`: the replicas hash their state as of this entry.
    Verifying { index: LogIndex },
    /// Reply to `Verified`.
    Verified(Verification),
    /// Reply to `Disk`.
    Disk(DiskUse),
    /// Reply to `Changes`.
    Changes(ChangesPage),
    /// Reply to `ChangeLog`.
    ChangeLog(ChangeLogStatus),
    /// Reply to `Passed`: no later revision has a change at or before that time.
    Passed { revision: Revision },
    /// Reply to `Leases`.
    Leases(LeasePage),
    /// Reply to `Component`.
    ComponentPart(ComponentPart),
    /// Reply to `ReplayCall`.
    ReplayedCall(Box<ReplayedCall>),
    /// Reply to `Access`.
    Access {
        /// The list's version. 0 means that there is no list and every ticket has admin access.
        epoch: u64,
        list: Box<AccessList>,
    },
    /// Reply to `ChangeAccess`: the change is in force.
    AccessChanged {
        epoch: u64,
        /// Nodes that have not acknowledged the list. They serve no clients until they do.
        silent: Vec<NodeId>,
    },
    /// Reply to `Usage`.
    Usage(Vec<ClientUsage>),
    /// Reply to `Metrics`.
    Metrics(Box<NodeMetrics>),
    /// Reply to `Quotas`: ordered by prefix.
    Quotas(Vec<Quota>),
    /// Reply to `AddSignature`.
    SignatureAdded,
    /// Reply to `Audit`: events with their numbers, oldest first.
    Audit(Vec<(u64, AuditEvent)>),
    /// Reply to `Time`.
    Time(Timestamp),
    /// Reply to `SetBudget` and `Budgets`: ordered by prefix.
    Budgets(Vec<BudgetUsage>),
    /// Reply to `CatalogLog`: oldest first.
    CatalogLog(Vec<CatalogChange>),
    /// Reply to `Policy`.
    Policy(Box<Policy>),
    /// Reply to `Join`.
    Joined {
        /// The epoch of the map that includes the node.
        epoch: u64,
        node: NodeId,
        /// The public keys that are administrators until the cluster has an access list.
        clients: Vec<Caller>,
    },
    /// Reply to `Holdings`: ordered by owner.
    Holdings(Vec<(Owner, Holdings)>),
}

/// The result of replaying a historical call without side effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedCall {
    /// The result with the original component.
    pub was: QueryReply,
    /// The reply with the other component.
    pub now: QueryReply,
}

/// The result of a call that changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryReply {
    /// The outcome that the call would have as an entry. Its revision is that of the state if the
    /// call wrote nothing, else the revision that its writes would have.
    pub outcome: Outcome,
    /// The call's other activity; set only for dry runs and faulted queries.
    pub dry_run: Option<DryRun>,
}

/// Everything that a function did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DryRun {
    /// The keys that the function read and their versions, ordered by key; at most
    /// [`crate::limits::QUERY_READS_MAX`].
    pub reads: Vec<(Key, Version)>,
    /// The number of reads of keys beyond that limit.
    pub more_reads: u64,
    /// The writes that the call would have made, one per key, in key order.
    pub writes: Vec<WriteOp>,
    /// The log output.
    pub log: Vec<String>,
}

/// Why a request failed. Nothing was proposed unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorReply {
    /// Retry on the leader.
    NotLeader {
        /// The leader's id and address (`hex@host:port`), if this node knows the leader.
        leader: Option<(NodeId, String)>,
    },
    /// This node has no replica of the shard; either its map or the client's is stale.
    NotHere {
        /// The epoch of this node's map.
        epoch: u64,
        /// The ids and addresses (`hex@host:port`) of the replicas according to that map.
        replicas: Vec<(NodeId, String)>,
    },
    /// The node is stopping or cannot reach a quorum. Retry later or on another node.
    Unavailable { reason: String },
    /// The command was proposed, but this node lost leadership before learning the outcome. Retry
    /// with the same request id.
    OutcomeUnknown,
    /// This node has failed and no longer serves requests.
    Failed { reason: String },
    /// The request could not be decoded or uses a newer version.
    Malformed { reason: String },
    /// The request is invalid or exceeds a limit.
    Invalid { reason: String },
    /// No such shard, node, alias or component.
    NotFound { what: String },
    /// The component is not valid for Aspen.
    BadComponent {
        /// The reason and a suggested fix.
        reason: String,
    },
    /// The function attempted a write in a read-only query.
    QueryWrites {
        /// The lowest key written.
        key: Key,
    },
    /// The view was closed, timed out while idle, or was lost in a node restart.
    ViewLost,
    /// The requested changes are no longer retained, or the change log is disabled.
    Compacted {
        /// The change sets of later revisions are kept; `None`: the change log is off.
        horizon: Option<Revision>,
    },
    /// The client lacks this permission.
    Denied { needs: Permission },
    /// The client's or a prefix's budget is exhausted. Retry after `wait_ms`.
    OverBudget { wait_ms: u64 },
    /// The client no longer has any permissions.
    NoPermission,
    /// The alias requires signed components, and this one has no valid signature.
    Unsigned {
        name: Name,
        /// The principals whose signatures are accepted.
        publishers: Vec<Name>,
    },
    /// The client's join permission has already been used.
    JoinUsed,
    /// A historical read needs a value that the change log did not keep.
    ValueNotKept { key: Key },
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some((node, _)) } => write!(f, "the leader is {node}"),
            Self::NotLeader { leader: None } => {
                write!(f, "no leader at the moment: a majority of the shard's replicas must answer")
            }
            Self::Unavailable { reason } => write!(f, "not available: {reason}"),
            Self::OutcomeUnknown => {
                write!(
                    f,
                    "the outcome is not known yet: a majority of the shard's replicas must answer"
                )
            }
            Self::NotFound { what } => write!(f, "not found: {what}"),
            Self::Invalid { reason } => write!(f, "{reason}"),
            Self::BadComponent { reason } => write!(f, "component refused: {reason}"),
            Self::Malformed { reason } => write!(f, "request not understood: {reason}"),
            Self::Failed { reason } => write!(f, "the node has failed: {reason}"),
            Self::NotHere { epoch, .. } => {
                write!(f, "no replica of the shard is here, by the map of epoch {epoch}")
            }
            Self::ViewLost => write!(f, "the view is not there any more"),
            Self::Compacted { horizon: Some(horizon) } => {
                write!(f, "changes up to {horizon} are not kept any more")
            }
            Self::Compacted { horizon: None } => {
                write!(f, "the change log is off: `aspen retention --time 1h` turns it on")
            }
            Self::Denied { needs } => {
                write!(f, "access denied: this takes the permission {needs}, ask an administrator")
            }
            Self::NoPermission => {
                write!(
                    f,
                    "access denied: this key has no permission any more, ask an administrator"
                )
            }
            Self::Unsigned { name, publishers } if publishers.is_empty() => {
                write!(f, "no principal has the permission sign:{name}: ask an administrator")
            }
            Self::Unsigned { name, publishers } => {
                let by = publishers.iter().map(Name::as_str).collect::<Vec<_>>().join(" or ");
                write!(f, "{name} takes only components that {by} has signed: see `aspen sign`")
            }
            Self::JoinUsed => {
                write!(f, "this ticket has let a node in already: `aspen access invite` makes one")
            }
            Self::OverBudget { wait_ms } => {
                write!(
                    f,
                    "this client has used its budget, or that of these keys: ask again in \
                     {wait_ms} ms"
                )
            }
            Self::ValueNotKept { key } => write!(
                f,
                "the value of {key} is not kept: it was replaced together with too many others"
            ),
            Self::QueryWrites { key } => {
                write!(f, "the function writes {key}, which a query may not: call it instead")
            }
        }
    }
}

impl QueryReply {
    /// Returns the cross-shard transaction locking a key that the function read or would write.
    pub fn locked_by(&self) -> Option<TxnId> {
        match self.outcome {
            Outcome::Refused(Refusal::Locked { by }) => Some(by),
            _ => None,
        }
    }
}
