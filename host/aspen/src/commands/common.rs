//! What several commands share: connecting, parsing arguments, signals and progress output.

pub mod backup_bar;
pub mod connect;
pub mod deployment;
pub mod dry_run;
pub mod full_disk;
pub mod idempotency;
pub mod names;
pub mod rows;
pub mod schema_progress;
pub mod serving;
pub mod values;
