//! Snapshots of a shard's state, built locally or received from another replica.
//!
//! Guarantees that at most one snapshot is current, and that it is complete and durable. Out of
//! scope: openraft's snapshot policy, the network, and rebuilding lost state (`recovery`). Start
//! reading at `snapshots.rs`.

mod checksum;
mod confirmation;
mod due;
mod file;
mod manifest;
mod receiver;
mod snapshots;

pub use confirmation::Confirmation;
pub use due::SnapshotDue;
pub use file::{Snapshot, SnapshotFile};
pub use manifest::{SnapshotManifest, current, read};
pub use receiver::SnapshotReceiver;
pub use snapshots::Snapshots;
