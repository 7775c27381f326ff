//! Point-in-time views of multiple shards, for consistent cross-shard scans.
//!
//! `open.rs` opens a view and explains why it is consistent, `steps.rs` runs the steps on each
//! shard's leader, and `historical.rs` opens a view of one shard at a past point in time.

mod open;
mod historical;
mod steps;

pub use historical::{historical, open_historical, pass};
pub use open::{open, too_many};
pub use steps::{close_all, take_step};
