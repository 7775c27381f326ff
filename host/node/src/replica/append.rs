//! Passes a leader's appends to Raft in the order in which they were sent.
//!
//! An append waits until its predecessor is in Raft's queue, not until it is on disk, so several
//! appends can share one fsync.
//!
//! A replica that catches up receives entries much faster than it applies them. Appends therefore
//! also wait for apply (backpressure), which bounds the entries in memory and the work that remains
//! if this replica is elected. Heartbeats never wait. Out of scope: the sender
//! (`peer/pipeline.rs`).

use std::pin::pin;

use aspen_core::bug::{Bug, is_injected};
use aspen_store::TypeConfig;
use futures::future::poll_immediate;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendError, StreamAppendError};
use openraft::{LogIdOptionExt, RaftMetrics};

use crate::limits::APPLY_LAG_WAIT;
use crate::peer::{AppendReply, PeerError};
use crate::replica::parts::Replica;

/// A follower accepts no entries while more than this many committed ones wait to be applied. Raft
/// stops handling heartbeats and votes once 1,024 apply commands are queued.
const APPLY_LAG_ENTRIES_MAX: u64 = 512;

/// Like [`APPLY_LAG_ENTRIES_MAX`], for the size of the entries, which Raft reads into memory.
const APPLY_LAG_BYTES_MAX: u64 = 2 << 20;

type Appended = Result<AppendReply, PeerError>;

impl Replica {
    /// Handles an append or a heartbeat.
    pub async fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> Appended {
        if !request.entries.is_empty() && !is_injected(Bug::UnboundedApplyLag) {
            self.await_apply().await?;
        }
        let (term, first) = start(&request);
        let end = (term, first + request.entries.len() as u64);
        let mut appending = pin!(self.raft.append_entries(request));
        // The first poll queues the request.
        let finished = poll_immediate(&mut appending).await;
        self.appended.update(|position| position.max(end));
        let response = match finished {
            Some(response) => response,
            None => appending.await,
        };
        let response = response.map_err(|it| PeerError::Stopped { reason: it.to_string() })?;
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

    /// Waits until few committed entries remain to be applied. Uncommitted entries do not count,
    /// because committing them may take another append.
    async fn await_apply(&self) -> Result<(), PeerError> {
        let accepts = |metrics: &RaftMetrics<TypeConfig>| {
            let applied = metrics.last_applied.index().unwrap_or(0);
            let committed = metrics.local_committed.index().unwrap_or(0);
            // A stopped replica reports its failure when it gets the append.
            metrics.running_state.is_err()
                || (committed.saturating_sub(applied) <= APPLY_LAG_ENTRIES_MAX
                    && self.log.bytes_between(applied, committed) <= APPLY_LAG_BYTES_MAX)
        };
        if accepts(&self.raft.metrics().borrow_watched()) {
            return Ok(());
        }
        let wait = self.raft.wait(Some(APPLY_LAG_WAIT));
        wait.metrics(accepts, "apply caught up").await.map(drop).map_err(|_| PeerError::ApplyLag)
    }
}

/// Returns the leader's term and the index at which the request's entries begin.
fn start(request: &AppendEntriesRequest<TypeConfig>) -> (u64, u64) {
    (request.vote.leader_id.term, request.prev_log_id.next_index())
}
