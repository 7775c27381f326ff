//! Replica status, and quarantine of diverged replicas.
//!
//! Guarantees an immediate status, even for a replica that has failed.
//! Out of scope: divergence detection (`digest_check.rs`).

use aspen_core::ids::{CatalogVersion, LogIndex, NodeId};
use aspen_core::two_phase::Decision;
use aspen_protocol::ReplicaStatus;
use aspen_store::{Divergence, is_io_error};
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::replica::parts::Replica;

impl Replica {
    /// Returns the status of this replica.
    pub fn status(&self) -> ReplicaStatus {
        let replicas = self.members().into_iter().map(|(node, (_, votes))| (node, votes));
        let replicas = replicas.collect();
        let leader = self.live_leader();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let state = self.reader.status();
        // Raft's metrics may lag behind the applied entries.
        let last = metrics.last_log_index.max(self.log.last().map(|log_id| log_id.index));
        let applied = state.applied.map_or(0, |log_id| log_id.index);
        // A received snapshot is published before Raft purges the superseded log and updates its
        // metrics. During that window, report the log as purged if it ends before the snapshot.
        let replaced = state.snapshot.filter(|snapshot| self.log.last() < Some(*snapshot));
        let purged = self.log.purged().max(replaced);
        let failed = metrics.running_state.as_ref().err().map(|fatal| fatal.to_string());
        let catalog = state.header.installed_catalog(self.id);
        let installing_ms = match *self.installing.lock() {
            Some((outdated, since)) if outdated == catalog => since.elapsed().as_millis() as u64,
            _ => 0,
        };
        ReplicaStatus {
            shard: self.id,
            term: metrics.current_term,
            leader,
            first: LogIndex::new(purged.map_or(0, |log_id| log_id.index + 1)),
            last: LogIndex::new(last.unwrap_or(0).max(applied)),
            applied: LogIndex::new(applied),
            snapshot: LogIndex::new(state.snapshot.map_or(0, |log_id| log_id.index)),
            revision: state.header.revision,
            digest: state.header.digest,
            keys: state.header.keys,
            failed: state.failed.or(failed),
            warning: self.warning.lock().clone(),
            replicas,
            bytes: self.reader.bytes() + self.reader.unflushed_bytes(),
            resident_bytes: state.resident_bytes,
            rate: self.rate.per_second(Instant::now(), self.reader.applied_entries()),
            receiving: self.incoming.progress.get(),
            profile: state.header.profile,
            catalog,
            installing_ms,
            lost_up_to: self.log.acknowledged().map(|log_id| LogIndex::new(log_id.index)),
            time_ahead_ms: self.clock.ahead_ms(state.header.clock),
        }
    }

    /// Returns true if an I/O error has stopped the replica, in its state or while reading its log.
    pub fn has_io_error(&self) -> bool {
        if let Some(reason) = self.reader.failed() {
            return is_io_error(&reason);
        }
        match &self.raft.metrics().borrow_watched().running_state {
            Ok(()) => false,
            Err(fatal) => is_io_error(&fatal.to_string()),
        }
    }

    /// Records an attempt to replace the installed version of the catalog.
    pub fn note_installing(&self, outdated: CatalogVersion) {
        let mut installing = self.installing.lock();
        if installing.is_none_or(|(version, _)| version != outdated) {
            *installing = Some((outdated, Instant::now()));
        }
    }

    /// Returns each member's lag in entries. Call only on the leader.
    pub fn member_lag(&self) -> Vec<(NodeId, u64)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let members = metrics.replication.iter().flatten();
        members
            .map(|(id, has)| (NodeId::new(*id), last.saturating_sub(has.map_or(0, |it| it.index))))
            .collect()
    }

    /// Sets the warning that the status shows.
    pub fn warn(&self, text: Option<String>) {
        let mut warning = self.warning.lock();
        if let Some(text) = &text
            && warning.is_none()
        {
            tracing::warn!("{} {text}", self.id);
        }
        *warning = text;
    }

    /// Durably takes the replica out of service. It no longer leads, votes or serves requests.
    pub async fn quarantine(&self, divergence: Divergence) {
        self.warn(None);
        self.reader.quarantine(divergence).await;
        // This fails only if the Raft group has already stopped.
        let _ = self.raft.shutdown().await;
    }
}

/// Resources that a replica must eventually release.
///
/// Guarantees that all counts except views are taken atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldResources {
    /// Number of open sessions.
    pub sessions: usize,
    /// Number of leases, including those that implement a TTL.
    pub leases: usize,
    /// Number of cross-shard transactions that are prepared but unfinished.
    pub prepared: usize,
    /// Number of cross-shard commits that some shards have not applied yet.
    pub commits: usize,
    /// Number of open views for consistent scans.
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
