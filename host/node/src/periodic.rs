//! Periodic background tasks.
//!
//! Each task stops when the node is dropped. Out of scope: tasks for the placement map
//! (`placement`) and cross-shard transactions (`cross_shard/sweep.rs`).

mod clocks;
mod digest_checks;
mod freshness;
mod heartbeats;
mod leader_balancing;
mod log_bounds;
mod rates;
mod ticks;
mod vacuum;

pub use clocks::compare_clocks;
pub use digest_checks::check_digests;
pub use freshness::note_freshness;
pub use heartbeats::send_heartbeats;
pub use leader_balancing::balance_leaders;
pub use log_bounds::bound_logs;
pub use rates::note_rates;
pub use ticks::tick;
pub use vacuum::vacuum_states;
