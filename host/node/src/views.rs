//! Views of several shards at one moment, for scans that are consistent across shards.
//!
//! `open.rs` opens a view and says why it is of one moment; `steps.rs` takes the steps as the
//! leader of one shard; `past.rs` opens a view of one shard at a moment that is over.

mod open;
mod past;
mod steps;

pub use open::{open, too_many};
pub use past::{open_past, pass, past};
pub use steps::{close_all, take_step};
