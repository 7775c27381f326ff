//! [`Timed`]: a client or node message carrying the latest entry time that its sender has seen.
//!
//! ```text
//! client  --- put a ---> s1: committed at 12:00:05     leaders' clocks differ by two seconds
//!         <-- 12:00:05 --
//!         --- put b, 12:00:05 ---> s2: committed at 12:00:05, not at 12:00:03
//! ```
//!
//! Guarantees that the timestamps of a client's commits reflect the order in which it made them,
//! even across shards. An as-of read therefore never sees a client's later write without its
//! earlier ones.

use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use aspen_core::ids::{LayoutId, Timestamp};

/// A timestamped message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed<T> {
    /// The latest entry time that the sender has seen, or 0.
    pub time: Timestamp,
    /// In a request, the shard layout by which it was routed. In a reply, the node's layout.
    pub layout: LayoutId,
    pub message: T,
}

/// Formats a timestamp as RFC 3339 in UTC with milliseconds, such as `2026-01-31T12:00:00.000Z`.
/// A timestamp after the year 9999 is formatted as milliseconds since 1970.
pub fn exact_time(time: Timestamp) -> String {
    const YEAR_10000_MS: u64 = 253_402_300_800_000;
    if time.get() >= YEAR_10000_MS {
        return format!("{} ms", time.get());
    }
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time.get())).to_string()
}
