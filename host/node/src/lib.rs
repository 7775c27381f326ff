//! An Aspen node, which hosts replicas, serves requests and participates in a cluster.
//!
//! Combines storage (`aspen-store`) and functions (`aspen-functions`) with Raft. It uses the
//! network only through the `aspen-net` traits, so the same code runs on iroh, in-process
//! ([`open`]) and in the simulator.
//!
//! Guarantees that a write is acknowledged only after a quorum has persisted it and the leader has
//! applied it, that reads are linearizable, and that a failed node does nothing but report its
//! failure.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `error`, `limits`, `config`: errors, bounds, startup settings and the data directory
//! - `if_blocked`: whether a request may wait
//! - `peer`: cluster members and the messages between them
//! - `replica`: one replica of one shard
//! - `replication`: this node's set of replicas, which the features below build on
//! - `placement`: the placement map, replica moves and leader balancing
//! - `cross_shard`: two-phase commit
//! - `reads`: gets, scans, watches and views
//! - `access`: RBAC, budgets and the audit log
//! - `reservations`: the keys that clients reserve for their transactions
//! - `functions`: compilation, scheduling and queries
//! - `group_commit`: cross-shard transactions and calls, from the request to its outcome
//! - `timers`: firing and listing timers
//! - `live`: live queries
//! - `catalog`: checking changes of the catalog, and installing it on every shard
//! - `jobs`: schema changes that run in the background
//! - `reshard`: changing the number of shards
//! - `monitoring`: status, metrics and request logs
//! - `writes`: validating and proposing client commands
//! - `idempotency`: the ownership of idempotency keys
//! - `expiry`: the entries that expire leases and idempotency keys
//! - `node`: startup, shutdown, request dispatch and the embedded store
//! - `offline`: checks, replay and quorum-loss recovery for stopped nodes
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let store = aspen_node::open("data").await?;
//! let client = store.client();
//! client.put("greeting", "hello").await?;
//! let record = client.get("greeting").await?.expect("just written");
//! assert_eq!(record.value.as_bytes(), b"hello");
//! store.close().await;
//! # Ok(()) }
//! ```

// The simulator's runtime is a drop-in replacement for tokio.
#[cfg(madsim)]
extern crate madsim_tokio as tokio;

mod error;
mod limits;
mod config;
mod if_blocked;
mod peer;
mod replica;
mod replication;
mod placement;
mod cross_shard;
mod reads;
mod access;
mod reservations;
mod functions;
mod group_commit;
mod timers;
mod live;
mod catalog;
mod jobs;
mod reshard;
mod monitoring;
mod writes;
mod idempotency;
mod expiry;
mod node;
mod offline;

#[cfg(test)]
mod tests;

pub use aspen_functions::WasmFunctions;
pub use config::directory::{Directory, Identity, replace as replace_file, secret_file};
pub use config::{Clock, NodeConfig, NodeOptions, Timing};
pub use error::{DirectoryError, NodeError};
pub use limits::ROUND_TRIP_MAX;
pub use node::{Embedded, open, open_sharded};
pub use node::{NodeHandler, ShardedRaftNode};
pub use offline::examination::{ReplicaReport, examine_directory};
pub use offline::recovery::{
    InDoubtKind, InDoubtTransaction, LogEnd, Recovered, RecoveredRecords, RecoveredShard,
    RecoverySource, Unapplied, recover,
};
pub use offline::replay::{ReplayError, ReplayReport, replay};
#[doc(hidden)]
pub use peer::PeerFormats;
pub use peer::PlacementMap;
pub use peer::removal_notice;
#[cfg(madsim)]
pub use peer::{contested_shard, proposed_command, replicated_shard};
pub use placement::{WAITS_FOR_SNAPSHOT, is_running};
pub use replica::HeldResources;
