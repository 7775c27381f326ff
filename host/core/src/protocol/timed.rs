//! [`Timed`]: a client or node message carrying the latest entry time that its sender has seen.
//!
//! ```text
//! client  --- put a ---> s1: committed at 12:00:05     leaders' clocks differ by two seconds
//!         <-- 12:00:05 --
//!         --- put b, 12:00:05 ---> s2: committed at 12:00:05, not at 12:00:03
//! ```
//!
//! Guarantees that a client's commit timestamps follow its commit order across all shards. An as-of
//! read therefore never sees a client's later write without its earlier ones.

use serde::{Deserialize, Serialize};

use crate::ids::Timestamp;

/// A timestamped message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed<T> {
    /// The latest entry time that the sender has seen, or 0.
    pub time: Timestamp,
    pub message: T,
}
