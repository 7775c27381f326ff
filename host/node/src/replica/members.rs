//! The members and the leader of a replica's group, as the replica knows them.
//!
//! Promises an answer at once; it may be old, unless a majority confirms it. Leaves out changes of
//! the members (`placement/steer.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::NodeId;
use aspen_store::LogId;
#[cfg(not(madsim))]
use openraft::Instant as _;
use openraft::LogIdOptionExt;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::limits::{CAUGHT_UP_LAG_MAX, LEADER_SILENCE_MAX};
use crate::replica::error::ReplicaError;
use crate::replica::parts::Replica;

impl Replica {
    /// Returns the time between two heartbeats of a leader.
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.raft.config().heartbeat_interval)
    }

    /// Notes that the leader has been heard now.
    pub fn note_leader(&self) {
        *self.heard.lock().expect("no panic while the lock is held") = Some(Instant::now());
    }

    /// Returns true if the leader has been heard at most `limit` ago.
    pub fn heard_within(&self, limit: Duration) -> bool {
        let heard = *self.heard.lock().expect("no panic while the lock is held");
        heard.is_some_and(|heard| heard.elapsed() <= limit)
    }

    /// Stops voting until the log has `acknowledged` again, which the leader knows it once had.
    pub async fn note_reverted(&self, acknowledged: LogId) -> io::Result<()> {
        if self.log.promised() < Some(acknowledged) && self.log.last() < Some(acknowledged) {
            tracing::error!(
                "{}: the log went backwards and lacks entries up to {}, as after a restore of the \
                 data directory; this replica does not vote until it has caught up",
                self.id,
                acknowledged.index
            );
            self.raft.runtime_config().elect(false);
        }
        self.log.promise(acknowledged).await
    }

    /// Returns the members: the address of each, and true for each that votes.
    pub fn members(&self) -> BTreeMap<NodeId, (String, bool)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: Vec<u64> = membership.voter_ids().collect();
        let member = |(id, node): (&u64, &openraft::BasicNode)| {
            (NodeId::new(*id), (node.addr.clone(), voters.contains(id)))
        };
        membership.nodes().map(member).collect()
    }

    /// Returns the number of voters; during a joint change, of the new voters.
    pub fn voter_count(&self) -> usize {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().last().map_or(0, BTreeSet::len)
    }

    /// Returns the leader. A replica that has stopped knows none.
    pub fn leader(&self) -> Option<NodeId> {
        if self.reader.failed().is_some() {
            return None;
        }
        self.raft.server_metrics().borrow_watched().current_leader.map(NodeId::new)
    }

    /// Returns the leader if it has shown lately that it leads: by the answers of a majority on the
    /// leader itself, by a message on another node. A leader that is dead or cut off counts no more.
    pub fn live_leader(&self) -> Option<NodeId> {
        let leader = self.leader()?;
        let lately = LEADER_SILENCE_MAX * self.heartbeat();
        let is_live = match leader.get() == *self.raft.node_id() {
            true => self.confirmed().is_some_and(|(_, ago)| ago <= lately),
            false => self.heard_within(lately),
        };
        is_live.then_some(leader)
    }

    /// As the leader: returns how long ago a majority surely followed it, and an entry that has every
    /// write acknowledged before that moment. None before the leader has committed an entry of its own.
    pub fn confirmed(&self) -> Option<(u64, Duration)> {
        let me = *self.raft.node_id();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.local_committed?;
        let is_own = committed.leader_id == metrics.vote.leader_id;
        if metrics.running_state.is_err() || metrics.current_leader != Some(me) || !is_own {
            return None;
        }
        let is_alone = metrics.membership_config.membership().voter_ids().eq([me]);
        let ago = match is_alone || is_planted(Defect::ClaimFreshness) {
            true => Duration::ZERO,
            false => metrics.last_quorum_acked?.elapsed(),
        };
        Some((committed.index, ago))
    }

    /// Returns the leader and the leader's address.
    pub fn leader_address(&self) -> Option<(NodeId, String)> {
        let leader = self.leader()?;
        let (address, _) = self.members().remove(&leader)?;
        Some((leader, address))
    }

    /// As the leader: returns the members that have answered lately.
    pub fn heard_from(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let lately = 3 * self.heartbeat();
        let heard = metrics.heartbeat.iter().flatten();
        let heard = heard.filter(|(_, at)| at.is_some_and(|at| at.elapsed() <= lately));
        heard.map(|(id, _)| NodeId::new(*id)).collect()
    }

    /// As the leader: returns true if a member has nearly all of the log.
    pub fn has_nearly_all(&self, id: NodeId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = metrics.replication.as_ref().and_then(|all| *all.get(&id.get())?);
        matched.is_some_and(|log_id| log_id.index + CAUGHT_UP_LAG_MAX >= last)
    }

    /// As the leader, confirmed by a majority: returns the committed members, and those that a
    /// change under way takes away.
    pub async fn confirmed_members(&self) -> Result<Vec<NodeId>, ReplicaError> {
        self.linearize().await?;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = &metrics.membership_config;
        if members.log_id().index() > metrics.last_applied.index() {
            return Err(ReplicaError::Unknown);
        }
        Ok(members.membership().nodes().map(|(id, _)| NodeId::new(*id)).collect())
    }
}
