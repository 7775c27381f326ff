//! Passes a leader's appends to Raft in the order in which they were sent.
//!
//! An append waits until its predecessor is in Raft's queue, not until it is on disk, so several
//! appends can share one fsync. Out of scope: the sender (`peer/pipeline.rs`).

use std::pin::pin;

use aspen_core::bug::{Bug, is_injected};
use aspen_store::TypeConfig;
use futures::future::poll_immediate;
use openraft::LogIdOptionExt;
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendError, StreamAppendError};

use crate::peer::AppendReply;
use crate::replica::parts::Replica;

type Appended = Result<AppendReply, RaftError<TypeConfig>>;

impl Replica {
    /// Handles an append or a heartbeat.
    pub async fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> Appended {
        let (term, first) = start(&request);
        let end = (term, first + request.entries.len() as u64);
        let mut appending = pin!(self.raft.append_entries(request));
        // The first poll queues the request.
        let finished = poll_immediate(&mut appending).await;
        self.appended.update(|position| position.max(end));
        let response = match finished {
            Some(response) => response?,
            None => appending.await?,
        };
        if matches!(response, Err(AppendError::Conflict { .. })) {
            // The leader will resume from an earlier entry.
            self.appended.update(|_| (term, 0));
        }
        if !matches!(response, Err(AppendError::HigherVote(_))) {
            self.record_leader_contact();
        }
        Ok(response.map_err(Into::into))
    }

    /// Handles an append that may have overtaken its predecessor.
    pub async fn append_next(&self, request: AppendEntriesRequest<TypeConfig>) -> Appended {
        let start = start(&request);
        if let Some(previous) = request.prev_log_id
            && !is_injected(Bug::UnorderedAppends)
            && !self.appended.wait(|at| at >= start).await
        {
            // Raft would take this old request as a sign that the leader is alive.
            return Ok(Err(StreamAppendError::Conflict(previous)));
        }
        self.append(request).await
    }
}

/// Returns the leader's term and the index at which the request's entries begin.
fn start(request: &AppendEntriesRequest<TypeConfig>) -> (u64, u64) {
    (request.vote.leader_id.term, request.prev_log_id.next_index())
}
