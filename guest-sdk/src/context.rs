//! Call context from the log entry: revision, timestamp, random seed and caller.
//!
//! Guarantees that every replica sees the same values. In native tests they come from
//! [`crate::testing::Harness`].

use aspen_tables::scalar::Timestamp;

use crate::imports;

/// Returns the revision that this call's writes will have. Faults in a cross-shard call, whose
/// revision is not known until it commits.
pub fn revision() -> u64 {
    imports::revision()
}

/// Returns the entry's timestamp in milliseconds since 1970-01-01 UTC. It is assigned by the leader
/// and never decreases.
pub fn time_ms() -> u64 {
    imports::time_ms()
}

/// Returns [`time_ms`] as a timestamp.
pub fn now() -> Timestamp {
    Timestamp::from_timestamp_millis(time_ms() as i64)
        .expect("an entry's time is before the year 10000")
}

/// Returns the random seed that the leader generated for this entry. Derive all randomness from it.
pub fn seed() -> u64 {
    imports::seed()
}

/// Returns the caller's ed25519 public key, or all zeros for an in-process call.
pub fn caller() -> [u8; 32] {
    imports::caller().try_into().expect("the host returns a 32-byte key")
}

/// Returns the caller's name from the access list, or `None` if the caller is not listed.
pub fn principal() -> Option<String> {
    imports::principal()
}

/// Returns the caller's roles, sorted by name.
pub fn roles() -> Vec<String> {
    imports::roles()
}

/// Writes a line to the node's call log. A node keeps the first 64 lines of a call, 256 bytes of
/// each. Log lines are not replicated and are not part of the result.
pub fn log(line: impl AsRef<str>) {
    imports::log(line.as_ref());
}
