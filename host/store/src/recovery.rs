//! Recovers a usable state from a shard's directory, or fails with an error that suggests a remedy.
//!
//! Guarantees that a lost or corrupt state is either rebuilt from a valid snapshot and the log, or
//! rejected. Out of scope: the log itself. Start with `recover.rs`.

mod divergence;
mod examine;
mod install;
mod recover;

pub use divergence::{Divergence, DivergenceMarker, mark, recorded_divergence};
pub use examine::{ReplicaFiles, examine};
pub use install::{create, install};
pub use recover::{discard_corrupt_changes, mark_suspect, recover};
