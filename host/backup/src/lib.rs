//! Full and continuous backups of a cluster, stored as a directory of checksummed files.
//!
//! `create.rs` copies a live cluster, `follow.rs` appends subsequent changes, `check.rs` verifies
//! checksums, and `restore.rs` creates a new cluster from a backup.
//! `docs/reference/backup-format.md` specifies the format. Guarantees that a directory with a
//! manifest is complete, because the manifest is written last.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `error`, `files`: errors; checksummed, optionally encrypted files
//! - `metadata`, `manifest`, `part`, `hash`, `changes`, `components`: the contents of a backup
//! - `chain`, `restore_point`: continuous backups and the points in time that they cover
//! - `throttle`, `create`, `rebuilt_catalog`, `recovered`: creating backups
//! - `merge`, `restore`, `check`: restoring and verifying backups
//! - `follow`: running a continuous backup

// The simulator's runtime is a drop-in replacement for tokio.
#[cfg(madsim)]
extern crate madsim_tokio as tokio;

mod error;
mod files;
mod metadata;
mod manifest;
mod part;
mod hash;
mod changes;
mod components;
mod chain;
mod restore_point;
mod throttle;
mod create;
mod rebuilt_catalog;
mod recovered;
mod merge;
mod restore;
mod check;
mod follow;

pub use check::{CheckReport, check, latest};
pub use create::create;
pub use error::{BackupError, format_ranges};
pub use files::{Files, Keys};
pub use follow::{FollowEvent, FollowOptions, follow};
pub use hash::RecordsHash;
pub use manifest::{Manifest, Totals};
pub use recovered::save_recovered;
pub use restore::{Restorable, Restored};
pub use restore_point::ranges;
