//! Confirms that a leader may serve a read: by asking a quorum, or by its lease.
//!
//! ```text
//! quorum    leader -- still yours? --> one follower of two     the other is asked after a delay
//! lease     the last heartbeat that a quorum acknowledged was sent less than a lease ago
//! ```
//!
//! A follower votes for no other candidate for two election timeouts after it has heard from its
//! leader (Ongaro, "Consensus: Bridging Theory and Practice", section 6.4.1). A lease lasts one, so
//! it is safe unless a follower's monotonic clock runs twice as fast as the leader's. A quorum
//! depends on no clock. Out of scope: waiting for apply (`read.rs`).

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_store::{LogId, TypeConfig, Vote};
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::linearizable_read::Linearizer;
use openraft::{Instant as _, ReadPolicy};
use tokio::time::{Instant, sleep};

use crate::limits::PIPELINE_DELAY;
use crate::replica::parts::{QuickVoters, Replica};

/// How long a leader asks the same followers before it looks for faster ones.
const QUICK_VOTERS_AGE_MAX: Duration = Duration::from_secs(1);

impl Replica {
    /// Returns the log position that a read must wait for, if this replica holds a lease.
    pub(super) async fn read_by_lease(&self) -> Option<Linearizer<TypeConfig>> {
        if !self.lease_reads {
            return None;
        }
        // Raft's own check allows no margin, and is lengthened by this node's round-trip times,
        // which the followers may not share.
        let mut lease = Duration::from_millis(self.raft.config().election_timeout_min);
        if is_injected(Bug::LongLease) {
            lease *= 20;
        }
        let (vote, acknowledged) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.last_quorum_acked?)
        };
        if acknowledged.elapsed() >= lease {
            return None;
        }

        // This fails once a leadership transfer has released the followers from their promise.
        let position = self.read_position(Bug::LongLease).await;
        position.filter(|position| position.read_log_id().log_id().leader_id == vote.leader_id)
    }

    /// Returns the log position that a read must wait for, if Raft's own lease holds. That check
    /// would usually hide `bug`, so injecting the bug disables it.
    pub(super) async fn read_position(&self, bug: Bug) -> Option<Linearizer<TypeConfig>> {
        let position = self.raft.get_local_read_linearizer(ReadPolicy::LeaseRead).await.ok();
        if position.is_none() && is_injected(bug) {
            let committed = self.raft.metrics().borrow_watched().local_committed?;
            return Some(Linearizer::new(*self.raft.node_id(), committed, None, None));
        }
        position
    }

    /// Returns true if a quorum confirms that it has elected no leader after the one that wrote
    /// `entry`, which must be this replica.
    pub(super) async fn is_confirmed(&self, entry: LogId) -> bool {
        let me = *self.raft.node_id();
        // This may be one membership change behind, but consecutive quorums intersect.
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let members = members.membership();
        let vote = Vote::new_committed(entry.leader_id.term, me);
        let ask = |id: u64| async move {
            let peer = self.net.peer(&members.get_node(&id)?.addr);
            peer.confirms(vote).await.then_some(id)
        };

        // Ask only the followers that completed the last quorum, as long as they respond.
        let quick = self.quick_voters();
        let others = members.voter_ids().filter(|id| *id != me);
        let (first, mut rest): (Vec<u64>, Vec<u64>) = others.partition(|id| quick.contains(id));
        let mut replies = FuturesUnordered::from_iter(first.into_iter().map(ask));
        let mut patience = pin!(sleep(PIPELINE_DELAY));
        let mut has_asked_all = false;

        let mut confirmed = BTreeSet::from([me]);
        while !is_quorum(members.get_joint_config(), &confirmed) {
            let reply = tokio::select! {
                biased;
                reply = replies.next() => reply,
                () = &mut patience, if !has_asked_all => Some(None),
            };
            match reply {
                Some(Some(id)) => _ = confirmed.insert(id),
                None if has_asked_all => return false,
                Some(None) | None => {
                    replies.extend(rest.drain(..).map(ask));
                    has_asked_all = true;
                }
            }
        }
        if has_asked_all {
            *self.quick_voters.lock() = Some(QuickVoters { ids: confirmed, since: Instant::now() });
        }
        true
    }

    /// Returns true if this replica has sent no vote for a later leader than the one that holds
    /// `vote`. A vote is saved before it is sent, so Raft does not have to be asked.
    pub fn confirms(&self, vote: Vote) -> bool {
        is_injected(Bug::ConfirmOldLeader)
            || self.log.saved_vote().is_some_and(|saved| saved.leader_id == vote.leader_id)
    }

    fn quick_voters(&self) -> BTreeSet<u64> {
        match &*self.quick_voters.lock() {
            Some(quick) if quick.since.elapsed() < QUICK_VOTERS_AGE_MAX => quick.ids.clone(),
            _ => BTreeSet::new(),
        }
    }
}

/// Returns true if `nodes` has a majority of each set of voters. There are two sets during a
/// membership change.
fn is_quorum(voter_sets: &[BTreeSet<u64>], nodes: &BTreeSet<u64>) -> bool {
    !voter_sets.is_empty()
        && voter_sets.iter().all(|voters| 2 * voters.intersection(nodes).count() > voters.len())
}
