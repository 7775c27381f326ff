//! Service gaps: periods in which a shard had no leader with a quorum.
//!
//! Guarantees that the first entry after a gap is [`Command::Resume`], which gives leases a grace
//! period. The entry is omitted if no lease needs it. A leader that regains its quorum knows how
//! long the gap was. A new leader does not, because its predecessor may have sent heartbeats
//! without serving, so it measures the gap from the last entry. `expiry.rs` keeps that
//! entry recent. Out of scope: the effect on leases (`aspen_core::state::Leases`).

use std::time::Duration;

use aspen_core::codec::encode;
use aspen_core::entry::{Command, Entry};
use aspen_core::ids::{NodeId, ShardId, Timestamp};
use aspen_core::limits::LEASE_RESUME_MS;
use aspen_store::{Proposal, TypeConfig};
use openraft::impls::ProgressResponder;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use crate::limits::{LEASE_CHECKPOINT, REQUEST_ROUND_TRIPS};
use crate::replica::batches::is_acknowledged;
use crate::replica::error::ReplicaError;
use crate::replica::parts::Replica;

/// The shortest outage that counts as a service gap, after which leases receive a grace period.
/// This is shorter than a leader failover.
const SERVICE_GAP_MIN: Duration = Duration::from_millis(500);

/// How long a leader waits for a quorum when it tries to resume service after an outage.
const RESUME_WAIT: Duration = Duration::from_secs(1);

impl Replica {
    /// Returns true if a service gap must be closed before anything else is proposed; otherwise
    /// records that the shard is in service. Call only on a leader with a quorum.
    pub fn must_resume(&self) -> bool {
        let now = Instant::now();
        let is_served = self.has_quorum();
        let has_gap = self.gap().is_some();
        if is_served && !has_gap {
            self.mark_in_service(now);
        }
        is_served && has_gap
    }

    /// Proposes the entry that closes a gap, if any, ahead of all later proposals. Fails if the
    /// shard has no quorum.
    pub async fn resume(&self) -> Result<(), ReplicaError> {
        if self.gap().is_none() {
            return Ok(());
        }
        Box::pin(self.end_gap()).await
    }

    /// The slow path of [`Self::resume`]. The caller boxes this future, which is large and rarely
    /// needed.
    async fn end_gap(&self) -> Result<(), ReplicaError> {
        let _one = self.resuming.lock().await;
        if self.gap().is_none() {
            return Ok(());
        }
        let wait = self.net.timing.allow(RESUME_WAIT, REQUEST_ROUND_TRIPS);
        // Raft accepts no entries without a quorum, so the gap continues.
        let leads = tokio::time::timeout(wait, Box::pin(self.leads())).await;
        leads.unwrap_or(Err(ReplicaError::NoQuorum))?;
        let has_all = tokio::time::timeout(wait, Box::pin(self.linearize())).await;
        // Read the clocks first, so that a pause of this process cannot shorten the gap.
        let ended = Instant::now();
        let stamp = self.now();
        let Some(gap) = self.gap() else { return Ok(()) };
        if !matches!(has_all, Ok(Ok(()))) || self.is_due_soon() {
            self.append_resume(gap, stamp).await?;
        }
        self.mark_in_service(ended);
        Ok(())
    }

    /// Appends [`Command::Resume`] to the log without waiting for it to commit. Fails if Raft
    /// rejects the entry because the quorum or the leadership has been lost again.
    async fn append_resume(&self, gap: Duration, stamp: Timestamp) -> Result<(), ReplicaError> {
        let gap_ms = gap.as_millis().try_into().unwrap_or(u64::MAX);
        let entry = self.entry(self.reader.router().layout(), Command::Resume { gap_ms });
        let entry = encode(&Entry { stamp, ..entry });
        let (responder, mut outcome) = ProgressResponder::<TypeConfig, _>::complete_only();
        let handled = async {
            self.raft.client_write_ff(Proposal(entry), Some(responder)).await?;
            // Raft handles requests in order, so any rejection arrives before this returns.
            self.raft.with_raft_state(|_| ()).await
        };
        handled.await.map_err(|fatal| ReplicaError::Stopped(fatal.to_string()))?;
        match outcome.try_recv() {
            Ok(Ok(_)) => {}
            Ok(Err(_)) | Err(TryRecvError::Closed) => return Err(ReplicaError::NoQuorum),
            // openraft logs a warning if nothing receives the outcome.
            Err(TryRecvError::Empty) => drop(aspen_store::spawn(outcome)),
        }
        Ok(())
    }

    /// Returns true if something expires soon enough that a gap could extend it.
    pub fn is_due_soon(&self) -> bool {
        self.reader.next_due().is_some_and(|due| due < self.now().after(LEASE_RESUME_MS))
    }

    /// Returns true if a quorum has responded recently. Call only on the leader.
    pub fn has_quorum(&self) -> bool {
        is_acknowledged(&self.raft, 3 * self.heartbeat())
    }

    /// Returns the length of the current gap, if it is longer than the normal interval between a
    /// leader's messages. An unknown length is [`Duration::MAX`]. Call only on the leader.
    fn gap(&self) -> Option<Duration> {
        let is_leader = || self.leader() == Some(NodeId::new(*self.raft.node_id()));
        let served = *self.served.lock();
        let last_contact = *self.last_contact.lock();
        let gap = served.max(last_contact).map_or(Duration::MAX, |last| last.elapsed());
        let normal = SERVICE_GAP_MIN.max(2 * self.heartbeat());
        let is_new = last_contact > served;
        // Even a leadership transfer can follow an outage, which then shows as a missed checkpoint.
        let is_long = gap > normal || (is_new && self.idle_time() > LEASE_CHECKPOINT + normal);
        let length = if is_new { Duration::MAX } else { gap };
        (is_long && self.id != ShardId::SYSTEM && is_leader()).then_some(length)
    }

    /// Returns the time since the last applied entry.
    pub fn idle_time(&self) -> Duration {
        Duration::from_millis(self.now().since(self.reader.entry_time()))
    }

    fn mark_in_service(&self, at: Instant) {
        *self.served.lock() = Some(at);
    }
}
