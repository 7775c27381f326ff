//! Live queries: long polls that return when the result of a read-only function changes.
//!
//! ```text
//! polls            series (series.rs)            follower of each shard (follower.rs)
//! A has r1 --+
//! B has r1 --+-->  r1, which read {a, c..f} <--  r42 changed x: one lookup (range_index.rs)
//!                  stale                    <--  r43 changed d
//! A runs the function; A and B receive r2
//! ```
//!
//! Everything here is a cache on the leader of the query's shard. Every poll carries the whole
//! call, and is authorized and charged like any other request (`queries.rs`).

mod range_index;
mod follower;
mod series;
mod queries;

pub use follower::changed_keys;
pub use queries::LiveQueries;
