//! Helpers for long-running and recurring tasks.
//!
//! [`ShardJobs`] runs at most one job per shard at a time; [`NodeTasks`] owns the tasks that stop
//! with the node. Out of scope: the tasks themselves (`placement`, `cross_shard`, `periodic`).

mod node_tasks;
mod shard_jobs;

pub use node_tasks::NodeTasks;
pub use shard_jobs::ShardJobs;
