//! [`ErrorReply`]: the reason a node rejected a request.
//!
//! The order of the variants defines the wire format.

use std::fmt;

use aspen_core::access::{Permission, describe_table_keys, is_table_schema, table_pattern};
use aspen_core::ids::{LayoutId, Name, NodeId, Revision, ShardId, Timestamp};
use aspen_core::key::Key;
use aspen_core::placement::{TABLE_PREFIX, table_name};
use aspen_core::refusal::Refusal;
use serde::{Deserialize, Serialize};

use crate::timed::exact_time;

/// Why a request failed. Nothing was proposed unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorReply {
    /// Retry on the leader.
    NotLeader {
        /// The leader's id and address (`hex@host:port`), if this node knows the leader.
        leader: Option<(NodeId, String)>,
    },
    /// This node has no replica of the shard; either its placement map or the client's is stale.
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
        /// The first key, in key order, that the function tried to write.
        key: Key,
    },
    /// The view was closed, timed out while idle, or was lost in a node restart.
    ViewLost,
    /// The requested changes are no longer retained, or the change log is disabled.
    Compacted {
        shard: ShardId,
        /// The revision and time after which change sets are still retained, or `None` if the
        /// change log is disabled.
        horizon: Option<(Revision, Timestamp)>,
    },
    /// The client lacks this permission.
    Denied { needs: Permission },
    /// The request exceeds the budget of the client or of a key prefix. Retry after `wait_ms`.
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
    /// The request was not executed because it would have delayed the rest of its batch. Resend it
    /// separately.
    Deferred,
    /// The node's memory for live queries, or the principal's share of it, is exhausted.
    TooManyLiveQueries,
    /// The request was routed by a layout other than the replica's. A write in a session gets
    /// [`Refusal::WrongLayout`] instead.
    WrongLayout { current: LayoutId },
    /// The read includes a key or a range that belongs to `shard`, but was sent to another shard.
    WrongShard { shard: ShardId },
    /// A historical read precedes the last change of the shard count, at this revision and time.
    Resharded { revision: Revision, time: Timestamp },
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some((node, _)) } => write!(f, "the leader is {node}"),
            Self::NotLeader { leader: None } => {
                write!(f, "no leader: a majority of the shard's replicas must be reachable")
            }
            Self::Unavailable { reason } => write!(f, "unavailable: {reason}"),
            Self::OutcomeUnknown => write!(
                f,
                "the outcome is unknown: a majority of the shard's replicas did not confirm \
                     the write"
            ),
            Self::NotFound { what } => write!(f, "not found: {what}"),
            Self::Invalid { reason } => write!(f, "{reason}"),
            Self::BadComponent { reason } => write!(f, "component rejected: {reason}"),
            Self::Malformed { reason } => write!(f, "malformed request: {reason}"),
            Self::Failed { reason } => write!(f, "the node has failed: {reason}"),
            Self::NotHere { epoch, .. } => {
                write!(f, "this node has no replica of the shard (placement epoch {epoch})")
            }
            &Self::WrongLayout { current } => write!(f, "{}", Refusal::WrongLayout { current }),
            &Self::WrongShard { shard } => write!(f, "{}", Refusal::WrongShard { shard }),
            Self::Resharded { revision, time } => write!(
                f,
                "historical queries and backups cannot precede the last reshard, at {} \
                 ({revision}): use a later time, or restore a backup",
                exact_time(*time)
            ),
            Self::Deferred => write!(f, "the request must be sent outside a batch"),
            Self::TooManyLiveQueries => {
                write!(f, "live queries are at their memory limit; close some or read less data")
            }
            Self::ViewLost => write!(f, "the read view has expired; start the scan again"),
            Self::Compacted { shard, horizon: Some((revision, time)) } => write!(
                f,
                "changes up to {revision} are no longer retained on shard {shard}, whose history \
                 begins at {}: use a later time or start from a new scan; `aspen cluster \
                 retention` sets how much is kept, and a restored cluster starts a new history",
                exact_time(*time)
            ),
            Self::Compacted { horizon: None, .. } => write!(
                f,
                "the change log is disabled; enable it with `aspen cluster retention --time 1h`"
            ),
            Self::Denied { needs: Permission::Read(keys) }
                if let Some(table) = table_name(keys.begin()) =>
            {
                let part = describe_table_keys(table, keys);
                let pattern = table_pattern(table, keys);
                write!(
                    f,
                    "access denied: cannot read {part}; this request requires the permission \
                     read:{pattern}"
                )?;
                if is_table_schema(keys) {
                    write!(f, ", or the same on one tag")?;
                }
                Ok(())
            }
            Self::Denied { needs: Permission::Write(keys) }
                if let Some(table) = table_name(keys.begin()) =>
            {
                write!(
                    f,
                    "access denied: cannot write table {table} directly or change its schema, \
                     which can affect all tags; this request requires the permission \
                     write:{TABLE_PREFIX}{table}/* (`write` on a tag applies only to functions)"
                )
            }
            Self::Denied { needs } => {
                write!(f, "access denied: this request requires the permission {needs}")
            }
            Self::NoPermission => write!(
                f,
                "access denied: this client's public key has expired or been revoked; contact an \
                 administrator"
            ),
            Self::Unsigned { name, publishers } if publishers.is_empty() => {
                write!(f, "no principal has the permission sign:{name}; contact an administrator")
            }
            Self::Unsigned { name, publishers } => {
                let by = publishers.iter().map(Name::as_str).collect::<Vec<_>>().join(" or ");
                write!(
                    f,
                    "{name} accepts only components signed by {by}; see `aspen function sign`"
                )
            }
            Self::JoinUsed => write!(
                f,
                "this invitation has already been used; create another with `aspen auth invite`"
            ),
            Self::OverBudget { wait_ms: ms } => {
                write!(f, "the budget for this client or key prefix is exhausted; retry in {ms} ms")
            }
            Self::ValueNotKept { key } => write!(
                f,
                "the value of {key} was not retained because its transaction overwrote too much \
                 data"
            ),
            Self::QueryWrites { key } => write!(
                f,
                "the function writes {key}, but queries are read-only; use a call instead"
            ),
        }
    }
}
