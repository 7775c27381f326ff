//! One proposal to Raft, until its outcomes are known.
//!
//! Promises that a refusal other than [`ReplicaError::Unknown`] means that nothing was proposed.

use aspen_core::ids::LogIndex;
use aspen_store::{Proposal, Raft};
use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};

use super::error::ReplicaError;
use crate::limits::WRITE_WAIT;

/// Proposes an encoded entry or a pack. Returns the place in the log, and the encoded outcome of each entry.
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
