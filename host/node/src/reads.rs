//! Reads: keys, ranges, leases, watches, snapshot views and historical views.
//!
//! `validation.rs` checks earlier reads and waits for locks. `views.rs` opens a view of several
//! shards and explains why it is consistent.

mod changes;
mod historical;
mod keys;
mod layout;
mod leases;
mod snapshot;
mod validation;
mod view_steps;
mod views;

pub use changes::{WatchLag, change_log, changes};
pub use historical::{historical, open_historical, reserve_view, watermark};
pub use keys::{get_batch, scan};
pub use layout::{await_switch, check_layout, check_shard, is_switching, outlives_layout};
pub use leases::{lease, lease_of_key, leases};
pub use snapshot::{Pinned, Snapshot, no_response, run_snapshot_step};
pub use view_steps::{close_view, run_view_step};
pub use views::open_view;
