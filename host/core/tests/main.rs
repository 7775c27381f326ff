//! The integration tests of the state machine. `shard`, `cross_shard` and `catalog_changes` are
//! their helpers.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::unreachable,
    reason = "a test fails by a panic, also in its helper functions"
)]

mod catalog_changes;
mod cross_shard;
mod shard;

mod access;
mod apply;
mod catalog;
mod changes;
mod copies;
mod group_commit;
mod names;
mod placement;
mod profile;
mod reshard;
mod route;
mod space_alarm;
mod state_hash;
mod timers;
mod transact;
mod two_phase;
mod two_phase_outcomes;
mod uploads;
mod val;
