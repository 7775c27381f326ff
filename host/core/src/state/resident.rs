//! [`Resident`]: the parts of a shard's state that are held entirely in memory.
//!
//! Each part tracks its changes. [`Resident::take_changes`] returns them to the storage layer,
//! which persists them with the batch.

use bytes::Bytes;

use crate::ids::{Revision, Timestamp};
use crate::state::change_log::ChangeLog;
use crate::state::lease::{LeaseChanges, Leases};
use crate::state::quota::{Quota, Quotas};
use crate::state::session::{SessionChange, Sessions};
use crate::state::tombstone::Tombstones;
use crate::state::upload::{UploadId, UploadParts, Uploads};
use crate::two_phase::{LockChange, Locks};

/// The parts of a shard's state that are held entirely in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resident {
    /// Requests and their outcomes.
    pub sessions: Sessions,
    /// Leases and the keys attached to them.
    pub leases: Leases,
    /// The horizon of the tombstones.
    pub tombstones: Tombstones,
    /// Keys locked by cross-shard transactions.
    pub locks: Locks,
    /// Component uploads in progress.
    pub uploads: Uploads,
    /// Metadata that tracks which change sets are retained.
    pub change_log: ChangeLog,
    /// Per-prefix storage limits.
    pub quotas: Quotas,
}

/// The pending changes to all in-memory parts, to be persisted with the batch.
#[derive(Clone, Debug, Default)]
pub struct ResidentChanges {
    pub sessions: Vec<SessionChange>,
    pub leases: LeaseChanges,
    /// The current value of [`Tombstones::horizon`].
    pub horizon: Revision,
    pub locks: Vec<LockChange>,
    pub uploads: Vec<(UploadId, Option<UploadParts>)>,
    /// The change log's metadata, or `None` if it has not changed.
    pub change_log: Option<ChangeLog>,
    pub quotas: Vec<(Bytes, Option<Quota>)>,
}

impl Resident {
    /// Takes the changes since the last call.
    pub fn take_changes(&mut self) -> ResidentChanges {
        ResidentChanges {
            sessions: self.sessions.take_changes(),
            leases: self.leases.take_changes(),
            horizon: self.tombstones.horizon(),
            locks: self.locks.take_changes(),
            uploads: self.uploads.take_changes(),
            change_log: self.change_log.take_change(),
            quotas: self.quotas.take_changes(),
        }
    }

    /// Estimates the memory that the parts use, in bytes, without their pending changes. Replicas
    /// with equal states have equal estimates. Uses running totals, because it runs for each batch.
    pub fn memory_bytes(&self) -> usize {
        let Resident { sessions, leases, tombstones: _, locks, uploads, change_log, quotas } = self;
        sessions.memory_bytes()
            + leases.memory_bytes()
            + locks.memory_bytes()
            + uploads.memory_bytes()
            + change_log.memory_bytes()
            + quotas.memory_bytes()
    }

    /// Estimates the memory that [`Self::take_changes`] would release, in bytes. The other parts
    /// have few changes.
    pub fn pending_bytes(&self) -> usize {
        self.sessions.pending_bytes() + self.leases.pending_bytes() + self.locks.pending_bytes()
    }

    /// Returns the entry time at which the next [`crate::entry::Command::Tick`] is due.
    pub fn next_due(&self) -> Option<Timestamp> {
        let Resident { leases, uploads, change_log, quotas, .. } = self;
        let count = quotas.first_uncounted().map(|_| Timestamp::default());
        [leases.next_due(), uploads.next_due(), change_log.next_due(), count]
            .into_iter()
            .flatten()
            .min()
    }
}
