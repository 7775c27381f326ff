//! A replica's view of its group's membership and leader.
//!
//! Results are immediate but may be stale unless confirmed by a quorum. Out of scope: membership
//! changes (`placement/reconfigure.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::NodeId;
use aspen_store::LogId;
use openraft::Instant as _;
use openraft::LogIdOptionExt;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::limits::CAUGHT_UP_LAG_MAX;
use crate::replica::error::ReplicaError;
use crate::replica::parts::Replica;

/// Number of heartbeat intervals without contact after which a node is no longer considered the
/// leader.
const LEADER_SILENCE_MAX: u32 = 5;

/// How much of the leader's log a member has.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The index of the leader's last entry.
    pub last: u64,
    /// The index of the last entry that the member has acknowledged.
    pub matched: u64,
}

impl Progress {
    /// Returns the number of entries that the member lacks.
    pub fn lag(self) -> u64 {
        self.last.saturating_sub(self.matched)
    }
}

impl Replica {
    /// Returns the heartbeat timeout, which is also the longest interval between heartbeats.
    pub fn heartbeat(&self) -> Duration {
        self.net.timing.heartbeat()
    }

    /// Records contact from the leader.
    pub fn record_leader_contact(&self) {
        *self.last_contact.lock() = Some(Instant::now());
    }

    /// Returns true if this replica has heard from the leader within `limit`.
    pub fn had_contact_within(&self, limit: Duration) -> bool {
        let last_contact = *self.last_contact.lock();
        last_contact.is_some_and(|last_contact| last_contact.elapsed() <= limit)
    }

    /// Handles the leader's report that this replica has lost entry `acknowledged`. The replica
    /// does not campaign until its log contains that entry again.
    pub async fn handle_log_reversion(&self, acknowledged: LogId) -> io::Result<()> {
        if self.log.acknowledged() < Some(acknowledged) && self.log.last() < Some(acknowledged) {
            tracing::error!(
                "{}: the log is missing acknowledged entries up to {}, possibly because \
                 the data directory was restored; this replica will not lead until it has caught \
                 up",
                self.id,
                acknowledged.index
            );
            self.raft.runtime_config().elect(false);
        }
        self.log.record_acknowledged(acknowledged).await
    }

    /// Returns each member's address and whether it is a voter.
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

    /// Returns true if this replica is a voter of a new group, and has seen no election.
    pub fn awaits_first_election(&self) -> bool {
        let me = *self.raft.node_id();
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.membership_config.membership().voter_ids();
        metrics.vote.leader_id.term == 0 && voters.any(|id| id == me)
    }

    /// Returns the number of voters, using the new configuration during a joint consensus
    /// membership change.
    pub fn voter_count(&self) -> usize {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().last().map_or(0, BTreeSet::len)
    }

    /// Returns the leader, if known. A stopped replica returns `None`.
    pub fn leader(&self) -> Option<NodeId> {
        if self.reader.failed().is_some() {
            return None;
        }
        self.raft.server_metrics().borrow_watched().current_leader.map(NodeId::new)
    }

    /// Returns the leader if it is known to be alive: either this replica is the leader and has
    /// recently heard from a quorum, or it is a follower and has recently heard from the leader. A
    /// dead or partitioned leader is not returned.
    pub fn live_leader(&self) -> Option<NodeId> {
        let leader = self.leader()?;
        let lately = LEADER_SILENCE_MAX * self.heartbeat();
        let is_live = if leader.get() == *self.raft.node_id() {
            self.confirmed().is_some_and(|(_, ago)| ago <= lately)
        } else {
            self.had_contact_within(lately)
        };
        is_live.then_some(leader)
    }

    /// Returns an index that covers every write acknowledged before a quorum last confirmed this
    /// replica's leadership, and the age of that confirmation. Returns `None` until the leader
    /// commits an entry in its own term.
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
        let ago = if is_alone || is_injected(Bug::ClaimFreshness) {
            Duration::ZERO
        } else {
            metrics.last_quorum_acked?.elapsed()
        };
        Some((committed.index, ago))
    }

    /// Returns the leader and the leader's address.
    pub fn leader_address(&self) -> Option<(NodeId, String)> {
        let leader = self.leader()?;
        let (address, _) = self.members().remove(&leader)?;
        Some((leader, address))
    }

    /// Returns the members that have responded recently. Call only on the leader.
    pub fn responsive_members(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let lately = 3 * self.heartbeat();
        let last_contact = metrics.heartbeat.iter().flatten();
        let last_contact =
            last_contact.filter(|(_, at)| at.is_some_and(|at| at.elapsed() <= lately));
        last_contact.map(|(id, _)| NodeId::new(*id)).collect()
    }

    /// Returns true if a member is nearly caught up. Call only on the leader.
    pub fn is_caught_up(&self, id: NodeId) -> bool {
        self.progress(id).is_some_and(|it| it.lag() <= CAUGHT_UP_LAG_MAX)
    }

    /// Returns a member's progress, once it has acknowledged an entry. Call only on the leader.
    pub fn progress(&self, id: NodeId) -> Option<Progress> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = (*metrics.replication.as_ref()?.get(&id.get())?)?;
        Some(Progress { last: metrics.last_log_index.unwrap_or(0), matched: matched.index })
    }

    /// Returns the committed members, including any being removed, after confirming leadership with
    /// a quorum.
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
