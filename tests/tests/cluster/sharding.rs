//! Routing keys to shards, placing replicas, and cross-shard transactions.

mod calls;
mod cross_shard;
mod layout;
mod placement;
mod shards;
