//! An Aspen node, which hosts replicas, serves requests and participates in a cluster.
//!
//! Combines storage (`aspen-store`) and functions (`aspen-functions`) with Raft. It uses the
//! network only through the `aspen-net` traits, so the same code runs on iroh, in-process
//! ([`open`]) and in the simulator.
//!
//! Guarantees that a write is acknowledged only after a quorum has persisted it and the leader has
//! applied it, that reads are linearizable, and that a failed node only reports its failure.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `error`, `directory`, `limits`: errors, the data directory, bounds
//! - `config`: startup settings
//! - `clock`: entry timestamps, from a local clock kept close to the other nodes' clocks
//! - `peer`: messages between nodes, and the client that sends them
//! - `tasks`: one job per shard at a time, and tasks that stop with the node
//! - `admission`: admission control for long-running function calls
//! - `replica`: one replica of a shard, with its associated state
//! - `context`: the state that every part of a running node shares
//! - `ask`: requests to a shard's local or remote leader
//! - `system`: reading and updating values in the system group
//! - `protocol`: the protocol version that all nodes support
//! - `placement`: the placement map, and moving replicas to match it
//! - `authorization`: the access list and per-request permission checks
//! - `functions`: uploaded components, and functions that run in the background
//! - `cross_shard`: cross-shard transactions and calls
//! - `views`: point-in-time views of multiple shards
//! - `requests`: client request handlers
//! - `peer_requests`: peer request handlers
//! - `periodic`: heartbeats, leader balancing, due entries, digests, rates, clocks, log limits
//! - `node`: starting and stopping a node
//! - `local`, `embedded`: the in-process client and the embedded store
//! - `recovery`: quorum-loss recovery
//! - `examination`: offline checks of a data directory
//! - `replay`: re-executing one entry from a stopped node's log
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
mod directory;
mod limits;

mod config;
mod clock;
mod peer;
mod tasks;

mod admission;
mod replica;

mod context;

mod ask;
mod system;
mod protocol;
mod placement;
mod authorization;

mod functions;

mod cross_shard;
mod views;

mod requests;

mod peer_requests;
mod periodic;

mod node;

mod local;

mod embedded;
mod recovery;
mod examination;
mod replay;

#[cfg(test)]
mod tests;

pub use aspen_functions::WasmFunctions;
pub use config::{Clock, NodeConfig, Timing};
pub use context::removal_notice;
pub use directory::{Directory, Identity, SCHEMA, replace as replace_file, secret_file};
pub use embedded::{Embedded, open, open_sharded};
pub use error::{DirectoryError, NodeError};
pub use examination::{ReplicaReport, examine_directory};
pub use node::{NodeHandler, ShardedRaftNode};
pub use peer::PlacementMap;
pub use placement::{WAITS_FOR_SNAPSHOT, is_running};
pub use recovery::{
    DoubtKind, DoubtfulTransaction, LogEnd, Recovered, RecoveredShard, RecoverySource, recover,
};
pub use replay::{ReplayError, ReplayReport, replay};
pub use replica::HeldResources;
