//! Transfers a shard's leadership to another replica.
//!
//! Guarantees that the target is a voter. Raft ensures that the target has all entries before it
//! takes over. Out of scope: when to transfer (`node/lifecycle.rs`,
//! `placement/leader_balancing.rs`).
//!
//! During a transfer, the leader sends no heartbeats and accepts no requests. If the target does
//! not take over, an election follows, in which the old leader also campaigns.

use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::Command;
use aspen_core::ids::{Caller, NodeId};
use aspen_store::{Proposal, TypeConfig};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::{LogIdOptionExt, RaftMetrics};

use crate::limits::APPEND_ENTRIES_MAX;
use crate::limits::{APPLY_LAG_WAIT, OPERATION_ROUND_TRIPS, REQUEST_ROUND_TRIPS};
use crate::replica::parts::Replica;

/// Maximum number of entries by which a replica may lag and still be the target of a leadership
/// transfer. Equal to the number of entries in one Raft message.
const BALANCING_LAG_MAX: u64 = APPEND_ENTRIES_MAX;

impl Replica {
    /// Transfers leadership if this replica is the leader and another voter is responsive.
    ///
    /// In rolling restarts, voters on idle shards refused leadership until they had written an
    /// entry. The cause is unknown; it does not occur with openraft's in-memory store. As a
    /// workaround, this method writes a no-op entry and picks a voter that has received that entry.
    pub async fn hand_over(&self, limit: Duration) {
        let me = *self.raft.node_id();
        if self.leader() != Some(NodeId::new(me)) || !self.has_possible_successor() {
            return;
        }
        let entry = self.encoded_entry(Caller::LOCAL, None, Command::Noop);
        // Shutdown proceeds without a successor; the other voters will elect one.
        if self.resume().await.is_err() {
            return;
        }
        let last = self.raft.metrics().borrow_watched().last_log_index;
        // Do not wait for the outcome, because apply may have a backlog.
        if self.raft.client_write_ff(Proposal(entry), None).await.is_err() {
            return;
        }
        let successor = |metrics: &RaftMetrics<TypeConfig>| {
            let voters = metrics.membership_config.membership().voter_ids();
            let matched = metrics.replication.as_ref()?;
            let has_it = |id: &u64| {
                let log_id = matched.get(id).copied().flatten();
                *id != me && log_id.is_some_and(|log_id| Some(log_id.index) > last)
            };
            { voters }.find(has_it)
        };
        let has_one = |metrics: &RaftMetrics<TypeConfig>| successor(metrics).is_some();
        let wait = self.raft.wait(Some(self.net.timing.allow(limit, REQUEST_ROUND_TRIPS)));
        let reported = wait.metrics(has_one, "successor caught up").await;
        if let Some(to) = reported.ok().as_ref().and_then(successor) {
            let _ = self.transfer_leadership(NodeId::new(to), limit).await;
        }
    }

    /// Returns false if all other voters are unresponsive. A newly elected leader gives them time
    /// to respond first.
    fn has_possible_successor(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let me = *self.raft.node_id();
        let lately = 3 * self.heartbeat();
        let last_contact = |id: u64| metrics.heartbeat.as_ref().and_then(|all| *all.get(&id)?);
        let voters = metrics.membership_config.membership().voter_ids();
        { voters }.any(|id| id != me && last_contact(id).is_none_or(|at| at.elapsed() <= lately))
    }

    /// Returns the voters that could take over immediately because they are responsive and nearly
    /// caught up. Empty during a membership change. Call only on the leader.
    pub fn successors(&self) -> Vec<NodeId> {
        let responsive = self.responsive_members();
        let lags = self.member_lag();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = &metrics.membership_config;
        let me = *self.raft.node_id();
        let is_settled = members.membership().get_joint_config().len() == 1
            && members.log_id().index() <= metrics.last_applied.index();
        let is_close =
            |id: &NodeId| lags.iter().any(|(of, lag)| of == id && *lag <= BALANCING_LAG_MAX);
        let others = members.membership().voter_ids().filter(|id| *id != me).map(NodeId::new);
        others.filter(|id| is_settled && responsive.contains(id) && is_close(id)).collect()
    }

    /// Returns true if `to` receives the current log within an election timeout, which is how long
    /// it would have during a transfer. A lag of a few entries can take longer if they are large.
    /// It must also keep up with this replica's apply, or requests would wait for it as leader.
    pub async fn can_take_over(&self, to: NodeId) -> bool {
        let Some((address, _)) = self.members().remove(&to) else { return false };
        if !is_injected(Bug::TransferBeforeApply)
            && !self.net.peer(&address).applies(self.reader.applied()).await
        {
            return false;
        }
        let last = self.raft.metrics().borrow_watched().last_log_index;
        let has_log = |metrics: &RaftMetrics<TypeConfig>| {
            metrics.replication.as_ref().and_then(|all| *all.get(&to.get())?).index() >= last
        };
        let limit = Some(self.net.timing.election());
        self.raft.wait(limit).metrics(has_log, "successor caught up").await.is_ok()
    }

    /// Returns true if this replica applies entry `index` within [`APPLY_LAG_WAIT`].
    pub async fn applies(&self, index: u64) -> bool {
        let wait = self.raft.wait(Some(APPLY_LAG_WAIT));
        wait.applied_index_at_least(Some(index), "leadership offered").await.is_ok()
    }

    /// Transfers leadership to voter `to`. Returns true if it takes over within `limit` plus the
    /// necessary round trips.
    pub async fn transfer_leadership(&self, to: NodeId, limit: Duration) -> bool {
        let me = *self.raft.node_id();
        tracing::info!("{}: transferring leadership to {to}", self.reader.shard());
        let to = to.get();
        if self.raft.trigger().transfer_leader(to).await.is_err() {
            return false;
        }
        let reported = |m: &RaftMetrics<TypeConfig>| m.current_leader.is_some_and(|id| id != me);
        let wait = self.raft.wait(Some(self.net.timing.allow(limit, OPERATION_ROUND_TRIPS)));
        let reported = wait.metrics(reported, "leader changed").await;
        reported.is_ok_and(|metrics| metrics.current_leader == Some(to))
    }
}
