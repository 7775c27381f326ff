//! Continuously reconciles each node's replicas with the placement map.
//!
//! ```text
//! condition                              actor                action
//! the map has replaced the group         this node            deletes its replica and its vote
//! assigned replica is missing            this node            opens an empty one
//! a new group has had no election        its first candidate  campaigns
//! membership differs from the target     the shard's leader   learners, catch-up, joint change
//! the leader is leaving                  the shard's leader   transfers leadership first
//! local replica is no longer assigned    this node            checks with the leader, deletes it
//! a departing node has no replicas       the system leader    removes the node
//! a zone has too many of a shard         the system leader    plans a move to another zone
//! ```
//!
//! Each step is small, idempotent and based on the current state, so after a crash the same loop
//! resumes on this node or another. A leader copies at most [`CONCURRENT_MOVES_MAX`] shards at a
//! time.
//!
//! Two rules keep moves safe. First, a leader adds a node only after the node confirms that it
//! hosts a replica and that its map is at least as recent as the leader's. Second, a node deletes a
//! replica only when both the local map and the shard's quorum-confirmed leader show that the
//! replica is not a member. Members that missed the change may still count the replica as a voter.
//! If it were recreated empty, it could form a quorum with them that lacks entries it had
//! acknowledged. The node therefore keeps the replica's vote, and keeps its last log position until
//! the replica has caught up again. Until then, the replica does not campaign, and votes only for a
//! candidate whose log reaches that position.
//!
//! Neither rule applies to a group that the map has replaced. Its replicas cannot exchange messages
//! with those of its successor, which has another generation.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use tokio::time::sleep;

use crate::limits::{CONCURRENT_MOVES_MAX, RECONCILE_INTERVAL};
use crate::peer::PlacementMap;
use crate::placement::host::{clear, discard_replaced, is_being_opened, open};
use crate::placement::reconfigure::reconfigure;
use crate::placement::target::{TargetMembers, first_candidate, is_copied, responsive};
use crate::placement::zones::spread;
use crate::replica::Replica;
use crate::replication::{LocalNode, ShardJobs};

/// Reconciliation interval when no replica is being moved. Checking 256 shards takes about 100 us.
const RECONCILE_IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// After a full reconciliation pass finds no work, this many passes check only the system group. If
/// the node becomes leader of a shard with an unfinished placement change, it notices within this
/// many [`RECONCILE_IDLE_INTERVAL`] intervals.
const RECONCILE_IDLE_PASSES: u32 = 10;

/// The next step for a shard.
enum Step {
    /// Delete the files of a group that was replaced.
    Discard,
    /// Open the replica.
    Open,
    /// Start a new group's first election, without waiting for a timeout.
    Campaign(Arc<Replica>),
    /// Change the membership.
    Reconfigure(Arc<Replica>),
    /// Delete the replica.
    Clear,
    /// Spread replicas across the zones of these live nodes.
    Spread(BTreeSet<NodeId>),
}

/// Runs pending steps until the node is dropped.
///
/// A replica move consists of these steps:
///
/// ```text
/// aspen cluster move 3 --to 4 --> the system group's leader validates the request
///                                 map: s3 n1 n2 n3 -> n1 n2 n4, replicated to every node
/// leader of s3   asks n4 to host s3 at that epoch        --> n4 opens an empty replica
///                adds n4 as learner; log or snapshot     --> n4 catches up
///                joint change to n1 n2 n4; a departing leader transfers leadership first
///                map: s3 is at n1 n2 n4
/// n3             map: s3 is not assigned here; the leader of s3 confirms with a quorum that
///                n3 is not a member; n3 stops the replica, deletes its log (keeping its vote
///                and last position), then deletes its state
/// ```
///
/// Membership changes only through Raft joint consensus, after the new members have caught up and
/// while a quorum of the target membership is up to date. Once asked to host a replica, a node does
/// not act on an older map. Each of a shard's first replicas starts with the same membership
/// (`bootstrap_shard`), but only while the initial placement is unchanged.
///
/// A node is removed by moving its replicas to the responsive nodes with the fewest replicas. If no
/// other node is available, the replicas are dropped. The drained node is then removed from the map
/// and finally from the system group; if it is reachable, it is notified first. A node that was
/// down or partitioned keeps its old map forever, so a client waiting for a change
/// (`Admin::wait_for_placement`) polls the nodes in turn.
///
/// `Bug::DeleteReplicaEarly` deletes a replica based on the map alone. `Bug::ForgetPromise`
/// discards what a deleted replica must retain.
pub async fn reconcile(node: Weak<LocalNode>) {
    let mut jobs = ShardJobs::default();
    let Some(mut maps) = node.upgrade().map(|node| node.map_changes()) else { return };
    // The epoch at which a full pass found no work, and the number of later passes that checked
    // only the system group.
    let mut idle: Option<(u64, u32)> = None;
    loop {
        // A step started since the last pass may need a follow-up, as in a new cluster.
        let is_still = jobs.is_empty() && idle.is_some();
        let pause = if is_still && maps.borrow().placement.is_settled() {
            RECONCILE_IDLE_INTERVAL
        } else {
            RECONCILE_INTERVAL
        };
        tokio::select! {
            biased;
            Some((_, ())) = jobs.next() => continue,
            _ = maps.changed() => {}
            () = sleep(pause) => {}
        }
        let Some(node) = node.upgrade() else { return };
        let map = node.map();
        if map.epoch == 0 {
            continue;
        }
        let is_settled = map.placement.is_settled();
        let is_idle = |(epoch, passes): &(u64, u32)| {
            is_settled && *epoch == map.epoch && *passes < RECONCILE_IDLE_PASSES
        };
        let skipped = idle.filter(is_idle);
        let data = node.groups().filter(|_| skipped.is_none());
        // A step that has not added its learner yet may be building a snapshot for it.
        let is_preparing = |id| id != ShardId::SYSTEM && node.leads(id) && jobs.is_busy(id);
        let mut copying = match skipped {
            None => {
                node.replicas().filter(|it| is_copied(&node, it) || is_preparing(it.id)).count()
            }
            Some(_) => 0,
        };
        idle = Some(skipped.map_or((map.epoch, 0), |(epoch, passes)| (epoch, passes + 1)));
        for shard in data.chain([ShardId::SYSTEM]) {
            if jobs.is_busy(shard) {
                idle = None;
                continue;
            }
            let Some(step) = due(&node, &map, shard, &mut copying) else { continue };
            idle = None;
            let node = node.clone();
            let map = map.clone();
            jobs.start(shard, async move { step.run(&node, &map, shard).await });
        }
    }
}

/// Returns the next step for a shard, if any. `copying` counts the shard copies in progress.
fn due(node: &LocalNode, map: &PlacementMap, shard: ShardId, copying: &mut usize) -> Option<Step> {
    match node.opener().stored_generation(shard).cmp(&map.placement.generation(shard)) {
        Ordering::Less => return Some(Step::Discard),
        // A restart has rolled the map back, so it describes another group.
        Ordering::Greater => return None,
        Ordering::Equal => {}
    }
    let is_here = shard == ShardId::SYSTEM || map.placement.hosts(node.id(), shard);
    let Some(replica) = node.replica(shard) else {
        if is_here {
            return (!is_being_opened(node, shard)).then_some(Step::Open);
        }
        return node.waiting(shard).map(|_| Step::Clear);
    };
    if !is_here {
        return Some(Step::Clear);
    }
    if replica.reader.failed().is_some() {
        return None;
    }
    if first_candidate(map, shard) == Some(node.id()) && replica.awaits_first_election() {
        return Some(Step::Campaign(replica));
    }
    if !node.leads(shard) {
        return None;
    }
    if shard == ShardId::SYSTEM {
        let alive = responsive(&replica);
        if map.placement.clone().spread(&alive) {
            return Some(Step::Spread(alive));
        }
    }
    let wanted = TargetMembers::of(map, &replica);
    let is_steady = wanted.is_reached(&replica);
    if is_steady && !wanted.is_unrecorded(map, shard) {
        return None;
    }
    let copies = !is_steady && shard != ShardId::SYSTEM && !is_copied(node, &replica);
    if copies && *copying >= CONCURRENT_MOVES_MAX {
        return None;
    }
    *copying += usize::from(copies);
    Some(Step::Reconfigure(replica))
}

impl Step {
    async fn run(self, node: &Arc<LocalNode>, map: &PlacementMap, shard: ShardId) {
        match self {
            Step::Discard => discard_replaced(node, shard).await,
            Step::Open => {
                open(node, shard).await;
            }
            Step::Campaign(replica) => {
                if let Err(error) = replica.raft.trigger().elect(false).await {
                    tracing::debug!("{shard}: cannot campaign: {error}");
                }
            }
            Step::Reconfigure(replica) => {
                // Stop waiting if leadership is lost. A leader that is partitioned and then removed
                // never learns the result of its last membership change.
                let done = tokio::select! {
                    biased;
                    done = reconfigure(node, map, &replica) => done,
                    () = leadership_lost(node, &replica) => Err("leadership lost".into()),
                };
                if let Err(reason) = done {
                    tracing::debug!("{shard}: membership change deferred: {reason}");
                }
            }
            Step::Spread(alive) => spread(node, &alive).await,
            Step::Clear => clear(node, shard).await,
        }
    }
}

/// Waits until this node is no longer the shard's leader, or the map has replaced its group.
async fn leadership_lost(node: &LocalNode, replica: &Replica) {
    while node.leads(replica.id) && node.generation(replica.id) == replica.generation() {
        sleep(RECONCILE_INTERVAL).await;
    }
}
