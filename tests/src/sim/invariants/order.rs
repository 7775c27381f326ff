//! Revisions are assigned in log order, and the state is consistent with the log.
//!
//! An entry has the same revision on every replica, revisions never decrease, a replica applies
//! only entries in its log, and a snapshot contains only applied entries.

use std::collections::BTreeMap;

use aspen_core::ids::{LogIndex, NodeId, Revision, ShardId};
use aspen_protocol::ReplicaStatus;

/// The first revision observed for each applied entry.
#[derive(Default)]
pub struct Order {
    revisions: BTreeMap<ShardId, BTreeMap<LogIndex, Revision>>,
}

impl Order {
    /// Compares a replica with those seen before.
    pub fn look(&mut self, node: NodeId, status: &ReplicaStatus) {
        let ReplicaStatus { shard, term, last, applied, snapshot, revision, failed, .. } = status;
        // A replica that reports term 0 has not yet read its log.
        if failed.is_some() || *term == 0 {
            return;
        }
        let at = format_args!("order: {node} {shard} {applied}");
        assert!(applied <= last, "{at}: the log ends at {last}");
        assert!(snapshot <= applied, "{at}: there is a snapshot of {snapshot}");
        let revisions = self.revisions.entry(*shard).or_default();
        let before = revisions.range(..applied).next_back();
        assert!(before.is_none_or(|(_, r)| r <= revision), "{at}: {revision} after {before:?}");
        let after = revisions.range(applied..).next();
        assert!(after.is_none_or(|(_, r)| revision <= r), "{at}: {revision} before {after:?}");
        let same = *revisions.entry(*applied).or_insert(*revision);
        assert_eq!(same, *revision, "{at}: replicas disagree on the revision");
    }
}
