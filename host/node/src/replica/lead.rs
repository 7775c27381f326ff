//! Handing the lead of a shard to another replica.
//!
//! Promises that the other replica is a voter; Raft makes sure that it has all entries before it
//! leads. Leaves out when a node hands the lead over (`node.rs`, `periodic/leader_balancing.rs`).
//!
//! If the other replica never takes the lead, the old leader stays silent: openraft (0.10.0-alpha.37)
//! sends no heartbeat and takes no request from the hand-over on. The shard still gets a leader,
//! because the old one goes on copying entries and grants its vote: every voter gets all entries, hears
//! nothing, and stands for election after its usual time.

use std::time::Duration;

use aspen_core::ids::{Caller, NodeId};
use aspen_core::protocol::Command;
use aspen_store::{Proposal, TypeConfig};
#[cfg(not(madsim))]
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::{LogIdOptionExt, RaftMetrics};

use crate::limits::BALANCING_LAG_MAX;
use crate::replica::parts::Replica;

impl Replica {
    /// Gives the lead to another voter, if this replica has the lead and another voter answers.
    ///
    /// In rolling restarts, voters of idle shards refused the lead until they had written an entry. (openraft with its store
    /// in memory does not show this: the cause is not known.) So this writes an entry without effect first, and the lead
    /// goes to a voter that has it.
    pub async fn hand_over(&self, limit: Duration) {
        let me = *self.raft.node_id();
        if self.leader() != Some(NodeId::new(me)) || !self.may_be_followed() {
            return;
        }
        // Stopping goes on without a successor too: the others elect one.
        if self.resume().await.is_err() {
            return;
        }
        let last = self.raft.metrics().borrow_watched().last_log_index;
        let entry = self.encoded_entry(Caller::LOCAL, None, Command::Noop);
        // Nobody waits for its outcome: apply may have much to do.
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
        let told = self.raft.wait(Some(limit)).metrics(has_one, "another has the entry").await;
        if let Some(to) = told.ok().as_ref().and_then(successor) {
            let _ = self.give_to(NodeId::new(to), limit).await;
        }
    }

    /// As the leader: returns false if all other voters are silent. A leader that took over a moment ago has not heard them
    /// yet.
    fn may_be_followed(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let (me, lately) = (*self.raft.node_id(), 3 * self.heartbeat());
        let heard = |id: u64| metrics.heartbeat.as_ref().and_then(|all| *all.get(&id)?);
        let voters = metrics.membership_config.membership().voter_ids();
        { voters }.any(|id| id != me && heard(id).is_none_or(|at| at.elapsed() <= lately))
    }

    /// As the leader: returns the other voters that could take the lead at once, for they have
    /// answered lately and lack next to nothing. Returns none while the members change.
    pub fn successors(&self) -> Vec<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let (members, me) = (&metrics.membership_config, *self.raft.node_id());
        let is_settled = members.membership().get_joint_config().len() == 1
            && members.log_id().index() <= metrics.last_applied.index();
        let (Some(matched), Some(heard)) = (&metrics.replication, &metrics.heartbeat) else {
            return vec![];
        };
        let last = metrics.last_log_index.unwrap_or(0);
        let lately = 3 * self.heartbeat();
        let can_lead = |id: &u64| {
            let has = matched.get(id).copied().flatten().map_or(0, |log_id| log_id.index);
            let heard = heard.get(id).copied().flatten();
            has + BALANCING_LAG_MAX >= last && heard.is_some_and(|at| at.elapsed() <= lately)
        };
        let others = members.membership().voter_ids().filter(|id| *id != me && can_lead(id));
        if is_settled { others.map(NodeId::new).collect() } else { vec![] }
    }

    /// As the leader: gives the lead to voter `to`. Returns true if `to` has the lead within
    /// `limit`.
    pub async fn give_to(&self, to: NodeId, limit: Duration) -> bool {
        let (me, to) = (*self.raft.node_id(), to.get());
        if self.raft.trigger().transfer_leader(to).await.is_err() {
            return false;
        }
        let told = |m: &RaftMetrics<TypeConfig>| m.current_leader.is_some_and(|id| id != me);
        let told = self.raft.wait(Some(limit)).metrics(told, "another leads").await;
        told.is_ok_and(|metrics| metrics.current_leader == Some(to))
    }
}
