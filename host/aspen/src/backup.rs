//! Backups: everything that a cluster holds, as of one moment or of every moment, in a folder of checked files.
//!
//! `make.rs` copies a cluster that serves, `follow.rs` adds every change after that, `check.rs` compares a backup with its
//! checksums, `restore.rs` makes a new cluster of it. `docs/backup-format.md` describes the folder for other programs.
//! Promises that a folder with a manifest is complete, for the manifest is written last.

mod error;
mod files;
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
mod check;
mod merge;
mod restore;

pub use check::{CheckReport, check};
pub use error::{BackupError, moments};
pub use files::{Files, Keys};
pub use follow::{FollowEvent, FollowOptions, follow};
pub use hash::RecordsHash;
pub use make::{make, make_of};
pub use manifest::{Manifest, Totals};
pub use moment::ranges;
pub use restore::Restorable;
