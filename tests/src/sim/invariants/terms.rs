//! Leaders are totally ordered, and a former leader never follows a leader that precedes it in that
//! order, even after a crash.
//!
//! openraft orders leader ids by term, then by node. A term may therefore have several leaders,
//! each deposing the previous one, and safety relies on this order instead of Raft's one leader per
//! term (openraft, `leader_id_adv`). A non-leader may report a term before its vote is durable.

use std::collections::BTreeMap;

use aspen_core::ids::{NodeId, ShardId};
use aspen_protocol::ReplicaStatus;

use crate::sim::trace::Trace;

/// The terms and leaders observed so far.
pub struct Terms {
    trace: Trace,
    seen: BTreeMap<(NodeId, ShardId), (u64, Option<NodeId>)>,
    /// The last term in which each replica was leader.
    led: BTreeMap<(NodeId, ShardId), u64>,
}

impl Terms {
    /// Creates an empty tracker that logs leader changes to `trace`.
    pub fn new(trace: Trace) -> Terms {
        Terms { trace, seen: BTreeMap::new(), led: BTreeMap::new() }
    }

    /// Forgets the terms in which a node led, as happens when the node is restored from a copy.
    pub fn forget(&mut self, node: NodeId) {
        self.led.retain(|(of, _), _| *of != node);
    }

    /// Compares a replica with its earlier observations.
    pub fn look(&mut self, node: NodeId, status: &ReplicaStatus) {
        let ReplicaStatus { shard, term, leader, .. } = *status;
        let before = self.seen.insert((node, shard), (term, leader));
        if before == Some((term, leader)) {
            return;
        }
        // A node that reuses a departed node's id starts from scratch.
        if term == 0 {
            self.led.remove(&(node, shard));
        }
        let last = self.led.get(&(node, shard)).copied().unwrap_or(0);
        assert!(term >= last, "terms: {node} {shard} led in term {last} and is in term {term}");
        if let Some(leader) = leader {
            let follows = (term, leader) >= (last, node) || last == 0;
            assert!(follows, "terms: {node} {shard} led in term {last}, then followed {leader}");
            if leader == node {
                self.led.insert((node, shard), term);
            }
        }
        let leader = leader.map_or("nobody".into(), |leader| leader.to_string());
        self.trace.event(format_args!("  {node} {shard} term {term} led by {leader}"));
    }
}
