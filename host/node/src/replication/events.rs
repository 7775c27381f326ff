//! Logs the changes in Raft groups and among peers that an operator needs to know about.
//!
//! Guarantees that an idle or steadily loaded group logs nothing. Changes in quick succession may
//! be reported as one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_store::{Raft, TypeConfig};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::time::Instant;
use tracing::{error, info, warn};

/// How long pings to a peer must fail before a warning is logged and its space alarm is ignored. A
/// restart is usually faster.
const OUTAGE_DELAY: Duration = Duration::from_secs(3);

/// Logs leader and membership changes until the replica stops, and then any error that stopped it.
pub fn log_events(shard: ShardId, raft: &Raft) {
    let changes = raft.server_metrics();
    let metrics = raft.metrics();
    aspen_store::spawn(async move {
        log_changes(shard, changes).await;
        match &metrics.borrow_watched().running_state {
            Ok(()) | Err(Fatal::Stopped) => {}
            Err(fatal) => error!("{shard}: Raft has stopped: {fatal}"),
        }
    });
}

async fn log_changes(
    shard: ShardId,
    mut changes: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
) {
    let mut logged_leader = None;
    let mut logged_members = None;
    loop {
        let group = changes.borrow_watched().clone();
        let term = group.vote.leader_id.term;
        let leader = group.current_leader.map(|id| (NodeId::new(id), term));
        if leader != logged_leader {
            logged_leader = leader;
            match leader {
                Some((leader, _)) => info!(term, "{shard}: the leader is {leader}"),
                None => info!(term, "{shard}: an election has started"),
            }
        }
        let members = group.membership_config.membership();
        let entry = *group.membership_config.log_id();
        // A joint configuration is only a step toward the next one.
        if entry != logged_members && members.get_joint_config().len() == 1 {
            logged_members = entry;
            let voters = names(members.voter_ids());
            let learners = names(members.non_write_voter_ids());
            info!("{shard}: the voters are [{voters}] and the learners are [{learners}]");
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Logs the start and the end of each peer's outage.
#[derive(Default)]
pub struct Outages {
    since: BTreeMap<NodeId, Instant>,
    logged: BTreeSet<NodeId>,
}

impl Outages {
    /// Returns true if the peer has not responded for [`OUTAGE_DELAY`].
    pub fn is_down(&self, peer: NodeId) -> bool {
        self.logged.contains(&peer)
    }

    /// Records the result of a ping.
    pub fn observe(&mut self, peer: NodeId, has_responded: bool) {
        if has_responded {
            self.since.remove(&peer);
            if self.logged.remove(&peer) {
                info!("node {peer} is responding again");
            }
        } else if self.since.entry(peer).or_insert_with(Instant::now).elapsed() >= OUTAGE_DELAY
            && self.logged.insert(peer)
        {
            warn!("node {peer} is not responding; `aspen status` shows the affected shards");
        }
    }
}

fn names(ids: impl Iterator<Item = u64>) -> String {
    Vec::from_iter(ids.map(|id| NodeId::new(id).to_string())).join(" ")
}
