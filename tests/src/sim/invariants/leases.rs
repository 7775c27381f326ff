//! A key expires with its lease, based only on entry time.
//!
//! A read through the log also returns the entry's time. The key must exist if and only if that
//! time precedes the lease's expiry. After a shard outage the key may live longer, but not forever
//! (see `leaks.rs`).

use aspen_client::Timestamp;

/// Checks a read at `time` of a key whose lease expires at `due` unless renewed.
///
/// # Panics
/// Panics if the key expires early, or expires late on a shard that had no outage.
pub fn check(key: &str, is_there: bool, time: Timestamp, due: Timestamp, is_steady: bool) {
    let rest = due.get() as i64 - time.get() as i64;
    let is_right = is_there == (rest > 0) || (is_there && !is_steady);
    assert!(is_right, "leases: {key} with {rest} ms left: exists = {is_there}");
}
