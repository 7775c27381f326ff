//! Invariants that must hold under any fault, one per file.
//!
//! | file | invariant | checked |
//! |---|---|---|
//! | `replicas` | equal indexes have equal digests; stored data matches | every 20 ms; at the end |
//! | `terms` | leaders are totally ordered by term and node | every 20 ms |
//! | `elections` | no election without a fault | on each request of a wide-area scenario |
//! | `order` | revisions follow the log, log and state agree | every 20 ms |
//! | `acknowledged` | every acknowledged write is applied exactly once | at the end |
//! | `money` | transfers preserve the total balance | mid-run and at the end |
//! | `lists` | appends are totally ordered and applied once | mid-run and at the end |
//! | `leases` | keys expire with their leases, based on entry time | on each read of such a key |
//! | `clocks` | entry time is near true time, even if one clock is an hour off | likewise |
//! | `staleness` | a stale read is not older than its bound | on each read |
//! | `catalog` | every shard installs the latest catalog | at the end |
//! | `leaks` | no session or lease is leaked | at the end |
//! | `liveness` | every shard is available once all faults are healed | at the end |
//!
//! `crate::history` checks histories for strict serializability. A violated invariant ends the run
//! with a panic that identifies the invariant and the location.

pub mod acknowledged;
pub mod catalog;
pub mod clocks;
pub mod elections;
pub mod leaks;
pub mod leases;
pub mod lists;
pub mod liveness;
pub mod money;
mod order;
pub mod replicas;
pub mod staleness;
mod terms;

use aspen_core::ids::{LogIndex, NodeId, ShardId};
use aspen_protocol::ReplicaStatus;

use super::trace::Trace;

/// Monitors running replicas.
pub struct Watch {
    replicas: replicas::Replicas,
    terms: terms::Terms,
    order: order::Order,
}

impl Watch {
    /// Creates a monitor with no observations.
    pub fn new(trace: Trace) -> Watch {
        let (replicas, order) = Default::default();
        Watch { replicas, terms: terms::Terms::new(trace), order }
    }

    /// Checks one replica. Divergence is tolerated if it is `known` to be deliberate.
    pub fn look(&mut self, node: NodeId, status: &ReplicaStatus, known: bool) {
        self.terms.look(node, status);
        match known {
            true => self.replicas.note(node, status),
            false => {
                self.replicas.look(node, status);
                self.order.look(node, status);
            }
        }
    }

    /// See [`terms::Terms::forget`].
    pub fn forget_terms(&mut self, node: NodeId) {
        self.terms.forget(node);
    }

    /// See [`replicas::Replicas::parted`].
    pub fn parted(&self, shard: ShardId) -> (LogIndex, Option<LogIndex>) {
        self.replicas.parted(shard)
    }
}
