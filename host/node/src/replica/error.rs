//! Replica errors and their conversions to client and peer errors.
//!
//! All such conversions are defined here.

use aspen_core::ids::NodeId;
use aspen_core::view::HostError;
use aspen_protocol::ErrorReply;
use aspen_store::TypeConfig;
use openraft::errors::{ForwardToLeader, LinearizableReadError, RaftError};

use crate::peer::LeaderReply;

/// The reason an operation that requires a working leader failed.
#[derive(Clone)]
pub enum ReplicaError {
    /// This replica is not the leader. Nothing was proposed.
    NotLeader(Option<(NodeId, String)>),
    /// No quorum responded in time. Nothing was proposed.
    NoQuorum,
    /// The replica is staler than the read allows, and there is no leader from which to catch up.
    TooOld { max_age_ms: u64 },
    /// The entry was proposed, but may or may not commit.
    Unknown,
    /// The replica has stopped.
    Stopped(String),
}

impl From<ForwardToLeader<TypeConfig>> for ReplicaError {
    fn from(forward: ForwardToLeader<TypeConfig>) -> Self {
        let node = forward.leader_id.zip(forward.leader_node);
        ReplicaError::NotLeader(node.map(|(id, node)| (NodeId::new(id), node.addr)))
    }
}

impl From<RaftError<TypeConfig, LinearizableReadError<TypeConfig>>> for ReplicaError {
    fn from(error: RaftError<TypeConfig, LinearizableReadError<TypeConfig>>) -> Self {
        match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => forward.into(),
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => {
                ReplicaError::NoQuorum
            }
            RaftError::Fatal(fatal) => ReplicaError::Stopped(fatal.to_string()),
        }
    }
}

impl From<HostError> for ReplicaError {
    fn from(fault: HostError) -> Self {
        ReplicaError::Stopped(fault.to_string())
    }
}

impl From<ReplicaError> for ErrorReply {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::NotLeader(leader) => ErrorReply::NotLeader { leader },
            ReplicaError::NoQuorum => {
                let reason = "a majority of the shard's replicas must be reachable".into();
                ErrorReply::Unavailable { reason }
            }
            ReplicaError::TooOld { max_age_ms } => {
                let reason = format!(
                    "this replica is stale by more than {max_age_ms} ms and cannot reach a leader; \
                     retry later, or allow any staleness if this is a get or scan"
                );
                ErrorReply::Unavailable { reason }
            }
            ReplicaError::Unknown => ErrorReply::OutcomeUnknown,
            ReplicaError::Stopped(reason) => ErrorReply::Failed { reason },
        }
    }
}

impl From<ReplicaError> for LeaderReply {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::NotLeader(leader) => {
                LeaderReply::NotLeader(leader.map(|(_, address)| address))
            }
            _ => LeaderReply::Unavailable,
        }
    }
}

/// Converts a local host fault into a client error.
pub fn failed(fault: HostError) -> ErrorReply {
    let cause = std::error::Error::source(&fault).map(|cause| cause.to_string());
    ErrorReply::Failed { reason: format!("{fault}: {}", cause.unwrap_or_default()) }
}
