//! [`Response`]: the answer of a node to a [`crate::protocol::Request`].
//!
//! Each node answers what it can. A node that is not the leader answers requests for the leader with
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

/// The answer of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The request was not done.
    Error(ErrorReply),
    /// To `Cluster`.
    Cluster(ClusterInfo),
    /// To `Status`.
    Status(NodeStatus),
    /// To `Place`: the map has the change; the replicas follow in the background.
    Placed {
        /// The epoch of the map.
        epoch: u64,
        /// To `AddNode`: the id of the new node.
        node: Option<NodeId>,
    },
    /// To `Write`: the encoded [`crate::protocol::Outcome`]. To `Get` and `Scan` when their reads do not hold.
    Outcome(Bytes),
    /// To `Get`: one per key, in order.
    Records {
        /// The revision that the records were read at.
        revision: Revision,
        /// The records; `None` for an absent key.
        records: Vec<Option<Record>>,
    },
    /// To `Scan`.
    Page(Page),
    /// To `OpenView`.
    View(ViewInfo),
    /// To `CloseView`.
    ViewClosed,
    /// To `Query`.
    Query(QueryReply),
    /// To `Components`.
    Components(Vec<ComponentInfo>),
    /// To `Describe`.
    Manifest(Manifest),
    /// To `History`.
    History(Alias),
    /// To `Notes` and `Note`: the oldest first, those that are still kept.
    Notes(Vec<CallNote>),
    /// To `Statistics`.
    Statistics(Vec<FunctionStatistics>),
    /// To `SwitchProfile`.
    ProfileSwitched,
    /// To `Lease`; `None` if there is none.
    Lease(Option<LeaseInfo>),
    /// To `Schedules`: in order of names.
    Schedules(Vec<(Name, Schedule)>),
    /// To `Verify`: the replicas hash their state as of this entry.
    Verifying { index: LogIndex },
    /// To `Verified`.
    Verified(Verification),
    /// To `Disk`.
    Disk(DiskUse),
    /// To `Changes`.
    Changes(ChangesPage),
    /// To `ChangeLog`.
    ChangeLog(ChangeLogStatus),
    /// To `Passed`: no later revision has a change of that time or an earlier one.
    Passed { revision: Revision },
    /// To `Leases`.
    Leases(LeasePage),
    /// To `Component`.
    ComponentPart(ComponentPart),
    /// To `Rehearse`.
    Rehearsed(Box<Rehearsal>),
    /// To `Access`.
    Access {
        /// The version of the list. 0: there is none, and every ticket is an administrator's.
        epoch: u64,
        list: Box<AccessList>,
    },
    /// To `ChangeAccess`: the change is in force.
    AccessChanged {
        epoch: u64,
        /// The nodes that have not said that they serve by the list: they serve no client until they do.
        silent: Vec<NodeId>,
    },
    /// To `Usage`.
    Usage(Vec<ClientUsage>),
    /// To `Metrics`.
    Metrics(Box<NodeMetrics>),
    /// To `Quotas`: in order of prefixes.
    Quotas(Vec<Quota>),
    /// To `AddSignature`.
    SignatureAdded,
    /// To `Audit`: events with their numbers, the oldest first.
    Audit(Vec<(u64, AuditEvent)>),
    /// To `Time`.
    Time(Timestamp),
    /// To `SetBudget` and `Budgets`: in order of prefixes.
    Budgets(Vec<BudgetUsage>),
    /// To `CatalogLog`: the oldest first.
    CatalogLog(Vec<CatalogChange>),
    /// To `Policy`.
    Policy(Box<Policy>),
    /// To `Join`.
    Joined {
        /// The epoch of the map that has the node.
        epoch: u64,
        node: NodeId,
        /// The public keys that are administrators until the cluster has an access list.
        clients: Vec<Caller>,
    },
    /// To `Holdings`: in order of owners.
    Holdings(Vec<(Owner, Holdings)>),
}

/// A call of the past that was made again, without effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// The reply with the component of then.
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
    /// Everything else that the call did; only of a dry run, and of a query that faulted.
    pub dry_run: Option<DryRun>,
}

/// Everything that a function did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DryRun {
    /// The keys that the function read and their versions, in order of keys; at most
    /// [`crate::limits::QUERY_READS_MAX`].
    pub reads: Vec<(Key, Version)>,
    /// The number of reads of further keys.
    pub more_reads: u64,
    /// The writes that the call would have done, one per key, in order of keys.
    pub writes: Vec<WriteOp>,
    /// The lines of the log.
    pub log: Vec<String>,
}

/// The reasons for which a node does not do a request. Nothing was proposed, unless the variant
/// says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorReply {
    /// Ask the leader.
    NotLeader {
        /// The leader's id and address (`hex@host:port`), if this node knows the leader.
        leader: Option<(NodeId, String)>,
    },
    /// This node has no replica of the shard: the client's map is old, or this node's map is.
    NotHere {
        /// The epoch of this node's map.
        epoch: u64,
        /// The nodes that have a replica by that map: ids and addresses (`hex@host:port`).
        replicas: Vec<(NodeId, String)>,
    },
    /// The node is stopping, or cannot reach a majority. Ask another node, or this one later.
    Unavailable { reason: String },
    /// The command was proposed, but this node lost the lead before it knew the outcome. Ask again
    /// with the same request id.
    OutcomeUnknown,
    /// This node has failed and serves nothing any more.
    Failed { reason: String },
    /// The request could not be decoded, or is of a newer version.
    Malformed { reason: String },
    /// The request breaks a limit or makes no sense.
    Invalid { reason: String },
    /// No such shard, node, name or component.
    NotFound { what: String },
    /// The component cannot be a program of Aspen.
    BadComponent {
        /// The reason, and advice.
        reason: String,
    },
    /// The function writes, and a query may not.
    QueryWrites {
        /// The first key in order of keys.
        key: Key,
    },
    /// This node does not hold the view: a client closed it, nobody used it for long, or the node
    /// restarted.
    ViewLost,
    /// Changes that were asked for are not kept any more, or the change log is off.
    Compacted {
        /// The change sets of later revisions are kept; `None`: the change log is off.
        horizon: Option<Revision>,
    },
    /// The client lacks this permission.
    Denied { needs: Permission },
    /// The client has asked for more than its budget allows, or that of a prefix. Ask again after this time.
    OverBudget { wait_ms: u64 },
    /// The client has no permission any more.
    NoPermission,
    /// The name takes signed components only, and the component has no good signature.
    Unsigned {
        name: Name,
        /// The principals whose signature would do.
        publishers: Vec<Name>,
    },
    /// The client's permission to join has let a node in already.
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
                    "this client has used its budget, or that of these keys: ask again in {wait_ms} ms"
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
    /// Returns the transaction across shards that holds a key which the function read, or would
    /// write.
    pub fn locked_by(&self) -> Option<TxnId> {
        match self.outcome {
            Outcome::Refused(Refusal::Locked { by }) => Some(by),
            _ => None,
        }
    }
}
