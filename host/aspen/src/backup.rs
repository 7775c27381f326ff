//! Full and continuous backups of a cluster, stored as a directory of checksummed files.
//!
//! `make.rs` copies a live cluster, `follow.rs` appends subsequent changes, `check.rs` verifies
//! checksums, and `restore.rs` creates a new cluster from a backup. `docs/backup-format.md`
//! specifies the format. Guarantees that a directory with a manifest is complete, because the
//! manifest is written last.

mod error;
mod files;
mod catalog;
mod manifest;
mod part;
mod hash;
mod changes;
mod functions;
mod chain;
mod restore_point;
mod throttle;
mod make;
mod follow;
mod recovered;
mod merge;
mod restore;
mod check;

pub use check::{CheckReport, check, latest};
pub use error::{BackupError, moments};
pub use files::{Files, Keys};
pub use follow::{FollowEvent, FollowOptions, follow};
pub use hash::RecordsHash;
pub use make::make;
pub use manifest::{Manifest, Totals};
pub use recovered::save_recovered;
pub use restore::Restorable;
pub use restore_point::ranges;
