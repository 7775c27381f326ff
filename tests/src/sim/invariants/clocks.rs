//! Entry timestamps stay close to true time, even if one machine's clock is wrong.
//!
//! True time is the simulation's clock, which clients read exactly. Out of scope: lagging entry
//! times, which are allowed after an outage.

use std::time::SystemTime;

use aspen_client::Timestamp;

/// Checks the timestamp of an entry that was just acknowledged.
///
/// # Panics
/// If the entry is further ahead of true time than `ahead_ms_max`.
pub fn check(time: Timestamp, ahead_ms_max: i64) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let now = now.map_or(0, |now| now.as_millis() as i64);
    let ahead = time.get() as i64 - now;
    assert!(ahead <= ahead_ms_max, "clocks: an entry is {ahead} ms ahead of true time");
}
