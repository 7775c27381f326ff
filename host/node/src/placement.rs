//! Maintains the placement map, and opens, moves and deletes replicas to match it.
//!
//! `map.rs` caches and updates the map, `change.rs` applies operator changes, and `founding.rs`
//! bootstraps the cluster. `reconcile.rs` finds pending work for each shard: opening or deleting a
//! replica (`host.rs`), or changing membership (`steer.rs`) toward its target (`wanted.rs`).
//! `address.rs` handles address changes, `recover.rs` refetches lost state, and `members.rs`
//! discovers new members.

mod address;
mod change;
mod founding;
mod host;
mod map;
mod members;
mod reconcile;
mod recover;
mod steer;
mod wanted;

pub use address::{announce_address, is_running};
pub use change::{Joining, change, check_invitation, check_proof};
pub use founding::{create_group, found_map, is_served};
pub use host::{host, open_replica};
pub use map::{follow, look_at_map};
pub use members::learn;
pub use reconcile::carry_out;
pub use recover::WAITS_FOR_SNAPSHOT;
