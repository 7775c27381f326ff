//! Submits a proposal to Raft and waits for its outcomes.
//!
//! Guarantees that any error other than [`ReplicaError::Unknown`] means nothing was proposed.

use aspen_core::ids::LogIndex;
use aspen_store::{Proposal, Raft};
use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};

use super::error::ReplicaError;
use crate::limits::WRITE_WAIT;

/// Proposes an encoded entry or batch. Returns the log index and each entry's encoded outcome.
pub async fn raft_write(raft: &Raft, bytes: Bytes) -> Result<(LogIndex, Vec<Bytes>), ReplicaError> {
    match tokio::time::timeout(WRITE_WAIT, raft.client_write(Proposal(bytes))).await {
        Ok(Ok(response)) => Ok((LogIndex::new(response.log_id.index), response.data.0)),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
            Err(forward.into())
        }
        Ok(Err(RaftError::APIError(_))) | Err(_) => Err(ReplicaError::Unknown),
        // The entry may have been proposed before the replica stopped: others can still commit it.
        Ok(Err(RaftError::Fatal(_))) => Err(ReplicaError::Unknown),
    }
}
