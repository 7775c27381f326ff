//! The health of a running cluster: one list of checks, for `status`, `doctor`, `top` and metrics.
//!
//! Guarantees that a cluster passes only if every group has a leader and every replica is running,
//! voting and making progress. Such a cluster tolerates as many failures as its replication factor
//! allows. Out of scope: output, and checking a stopped node's directory.

mod diagnosis;
mod zones;
mod timing;
mod capacity;
mod observe;
mod checkup;
mod checks;
mod readiness;

pub use checkup::{Checkup, old_profiles};
pub use diagnosis::{Diagnosis, names};
pub use observe::{Observation, prefetch};
pub use readiness::unreadiness;
pub use timing::round_trip_summary;
