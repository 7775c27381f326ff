//! Counts a replica's temporary resources, for leak detection.
//!
//! Guarantees that all counts except views are taken atomically. Out of scope: replica status
//! (`status.rs`).

use aspen_core::two_phase::Decision;

use crate::replica::parts::Replica;

/// Resources that a replica must eventually release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldResources {
    /// Open sessions.
    pub sessions: usize,
    /// Leases, including those that implement a TTL.
    pub leases: usize,
    /// Cross-shard transactions that are prepared but unfinished.
    pub prepared: usize,
    /// Cross-shard commits that some shards have not applied yet.
    pub commits: usize,
    /// Views for consistent scans.
    pub views: usize,
}

impl Replica {
    /// Counts this replica's temporary resources.
    pub async fn held(&self) -> Option<HeldResources> {
        let views = self.views.count();
        let held = self.reader.inspect(move |_, resident, _| {
            let commits = resident.locks.all_decided();
            let commits = commits.filter(|(_, decision)| **decision != Decision::Abort).count();
            Ok(HeldResources {
                sessions: resident.sessions.len(),
                leases: resident.leases.len(),
                prepared: resident.locks.all_prepared().count(),
                commits,
                views,
            })
        });
        held.await.ok()
    }
}
