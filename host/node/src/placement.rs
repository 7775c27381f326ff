//! Maintains the placement map, and opens, moves and deletes replicas to match it.
//!
//! `map.rs` caches and updates the map, `change.rs` applies operator changes, and `bootstrap.rs`
//! bootstraps the cluster. `reconcile.rs` finds pending work for each shard: opening or deleting a
//! replica (`host.rs`), or changing membership (`reconfigure.rs`) toward its target (`target.rs`).
//! `address.rs` handles address changes, `recover.rs` refetches lost state, and
//! `leader_balancing.rs` spreads leadership across nodes. `zones.rs` spreads replicas across zones.
//! `repair.rs` scrubs replicas and reopens corrupt ones. `catch_up.rs` slows clients for a learner.

mod address;
mod bootstrap;
mod catch_up;
mod change;
mod host;
mod leader_balancing;
mod map;
mod reconcile;
mod reconfigure;
mod recover;
mod repair;
mod target;
mod version_gate;
mod zones;

pub use address::{announce_address, handle_address_change, is_running, with_current_addresses};
pub use bootstrap::{bootstrap_map, create_system_group, is_served};
#[cfg(test)]
pub use change::{Joining, change, responds};
pub use change::{can_dial, check_invitation, check_proof, join, place};
pub use host::{host, open_at_startup, open_replica};
pub use leader_balancing::balance_leaders;
pub use map::{discover_members, follow, reload_map, update as update_map};
pub use reconcile::reconcile;
pub use recover::WAITS_FOR_SNAPSHOT;
pub use repair::{repair_replicas, scrub_replicas};
pub use target::responsive;
pub use version_gate::check_version;
#[cfg(test)]
pub use version_gate::{PROTOCOL_KEY, raise};
pub use zones::announce_zone;
