//! This node's set of replicas, and the background tasks that keep their Raft groups healthy.
//!
//! [`LocalNode`] is the only state that all features share. `routing.rs` finds a shard's replica or
//! leader, and `system.rs` stores cluster-wide values. Out of scope: deciding which replicas this
//! node hosts (`placement`).

mod clock_sync;
mod compaction;
mod events;
mod freshness;
mod heartbeats;
mod local_node;
mod opener;
mod periodic;
mod round_trips;
mod routing;
mod space;
mod space_alarm;
pub mod system;
mod tasks;
mod verification;

pub use clock_sync::compare_clocks;
pub use compaction::{limit_log_sizes, vacuum_states};
pub use freshness::{confirmed_shards, track_freshness};
pub use heartbeats::send_heartbeats;
pub use local_node::{LeaderServer, LocalNode};
pub use opener::ReplicaOpener;
pub use periodic::PeriodicWork;
pub use round_trips::{measure_round_trips, replicate_round_trip};
pub use routing::{
    failure_of, local_leader, local_replica, send_routed, send_to_leader, synced_leader,
};
pub use space_alarm::{check_log_space, monitor_space, name_full_disks, shed_large_write};
pub use tasks::ShardJobs;
pub use verification::{check_digests, digests, start_verification, verification};
