//! Backups: everything that a cluster holds, as of one moment or of every moment, in a folder of checked files.
//!
//! `make.rs` copies a cluster that serves, `follow.rs` adds every change after that, `check.rs` compares a backup with its
//! checksums, `restore.rs` makes a new cluster of it. `docs/backup-format.md` describes the folder for other programs.
//! Promises that a folder with a manifest is complete, for the manifest is written last.

mod error;
mod files;
mod catalog;
mod manifest;
mod part;
mod hash;
mod changes;
mod functions;
mod chain;
mod moment;
mod pace;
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
pub use moment::ranges;
pub use recovered::save_recovered;
pub use restore::Restorable;
