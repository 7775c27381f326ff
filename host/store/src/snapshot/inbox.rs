//! Receives a snapshot from a peer before Raft starts, for a replica that has no state.
//!
//! Guarantees that a fetched snapshot is used only once it is complete and durable. The state
//! machine then restores from it on open, as it would from a local snapshot. Out of scope: the
//! network, and the log, which is left unchanged (see [`crate::ShardLog::fit`]).

use std::path::Path;

use super::file::{Snapshot, SnapshotFile};
use super::receiver::SnapshotReceiver;
use super::snapshots::Snapshots;
use crate::error::StoreError;
use crate::types::SnapshotMeta;

/// The snapshots in the directory of a replica that is not open.
pub struct SnapshotInbox(Snapshots);

impl SnapshotInbox {
    /// Opens directory `dir`. The state machine of this directory must stay closed until the inbox
    /// is dropped.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        Snapshots::open(dir).map(Self)
    }

    /// Starts receiving a snapshot of this length and checksum.
    pub fn receive(&self, bytes: u64, checksum: [u8; 32]) -> Result<SnapshotReceiver, StoreError> {
        self.0.receive(bytes, checksum)
    }

    /// Durably adopts a received file as the replica's snapshot.
    pub fn adopt(&self, meta: SnapshotMeta, file: SnapshotFile) -> Result<(), StoreError> {
        self.0.adopt(Snapshot { meta, snapshot: file }).map(|_| ())
    }

    /// Discards an unusable snapshot.
    pub fn discard(&self) -> Result<(), StoreError> {
        self.0.discard()
    }
}
